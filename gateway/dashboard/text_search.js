// Decides whether a record contains the text of a search, in its data, its key or its headers.
/** @import {LogRecord} from "./types.js" */
import {fieldBytes} from "./bytes.js";

const decoder = new TextDecoder();

/** @param {string | null | undefined} field @param {string | undefined} base64 */
const decode = (field, base64) => (base64 ? decoder.decode(fieldBytes(null, base64) ?? undefined) : field ?? "");

/**
 * Replaces the escape sequences of JSON strings with their characters.
 * @param {string} text
 */
const unescapeJson = (text) => text.replace(/\\(u[\da-fA-F]{4}|["\\/bfnrt])/g, (escape) => JSON.parse(`"${escape}"`));

/**
 * Returns a function that tells whether a record contains `text`. Case does not matter. Neither does the amount of
 * white space around words and JSON's punctuation, so text that was copied from formatted JSON matches too. A header
 * matches both as `name: value` and as `name=value`.
 * @param {string} text
 */
export function textMatcher(text) {
  const tokens = text.normalize().match(/[:,{}[\]]|[^\s:,{}[\]]+/g) ?? [];
  const pattern = new RegExp(tokens.map((token) => token.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")).join("\\s*"), "iu");

  /** @param {string} value */
  const contains = (value) =>
    pattern.test(value.normalize()) || (value.includes("\\") && pattern.test(unescapeJson(value).normalize()));

  /** @param {import("./types.js").Header} header */
  function isInHeader(header) {
    const parts = [decode(header.name, header.name_base64), decode(header.value, header.value_base64)];
    return contains(parts.join(": ")) || contains(parts.join("="));
  }

  /** @param {LogRecord} record */
  return (record) => contains(decode(record.data, record.data_base64))
    || contains(decode(record.key, record.key_base64)) || (record.headers ?? []).some(isInHeader);
}
