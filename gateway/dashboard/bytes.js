// Converts between bytes and text, for display and for URLs.
import {size} from "./format.js";

// eslint-disable-next-line no-control-regex -- These characters are the ones that must be escaped.
const kInvisible = /[\u0000-\u001f\u007f-\u009f\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff]/g;

/** @param {string} text */
export const utf8 = (text) => new TextEncoder().encode(text);
/** @param {string} text has one character for each byte */
const latin1 = (text) => Uint8Array.from(text, (character) => character.charCodeAt(0));
/** @param {number} byte */
const hexByte = (byte) => byte.toString(16).padStart(2, "0");
/** @param {number} byte */
const isPrintableAscii = (byte) => byte >= 32 && byte < 127;

/** @param {string} character */
function escapeCharacter(character) {
  const named = {"\n": "\\n", "\r": "\\r", "\t": "\\t"}[character];
  if (named) return named;
  const code = character.charCodeAt(0);
  return code < 0x100 ? "\\x" + hexByte(code) : "\\u" + code.toString(16);
}

/**
 * Decodes bytes for display. Escapes invisible characters and those that change the text direction. If the bytes are
 * truncated, omits an incomplete character at their end.
 * @param {Uint8Array} bytes
 */
export function readable(bytes, {hasLines = false, isTruncated = false} = {}) {
  try {
    const text = new TextDecoder("utf-8", {fatal: true, ignoreBOM: true}).decode(bytes, {stream: isTruncated});
    return text.replace(kInvisible, (c) => (hasLines && (c === "\n" || c === "\t") ? c : escapeCharacter(c)));
  } catch {
    return Array.from(bytes, (b) => isPrintableAscii(b) ? String.fromCharCode(b) : "\\x" + hexByte(b)).join("");
  }
}

/** @param {string} text */
export const printable = (text) => readable(utf8(text));

/**
 * Returns the bytes of a field that the API sends either as text or in Base64, or null if the field is absent.
 * @param {string | null | undefined} text @param {string | undefined} base64
 */
export function fieldBytes(text, base64) {
  if (base64 !== undefined) return latin1(atob(base64));
  return typeof text === "string" ? utf8(text) : null;
}

/**
 * Returns at most `limit` bytes of a field for display, followed by the field's size if it is longer.
 * @param {Uint8Array | null} bytes @param {number} limit @param {number} length the size before any truncation
 */
export function fieldText(bytes, limit, length = bytes?.length ?? 0) {
  const isTruncated = length > limit;
  return bytes && readable(bytes.subarray(0, limit), {isTruncated}) + (isTruncated ? `… (${size(length)})` : "");
}

/** @param {Uint8Array} bytes */
export const percentEncode = (bytes) => Array.from(bytes, (byte) => {
  const character = String.fromCharCode(byte);
  return /[\w.~:@*/-]/.test(character) ? character : "%" + hexByte(byte).toUpperCase();
}).join("");

/** @param {string} text */
export const percentDecode = (text) =>
  latin1(text.replace(/%([\da-f]{2})/gi, (_, digits) => String.fromCharCode(parseInt(digits, 16))));

/**
 * Returns the bytes as indented JSON, or null if they are not a JSON object or array. Copies the tokens unchanged,
 * because JSON.stringify() would round large integers and drop duplicate keys.
 * @param {Uint8Array} bytes
 */
export function formatJson(bytes) {
  let text, depth = 0;
  try {
    text = new TextDecoder("utf-8", {fatal: true}).decode(bytes);
    JSON.parse(text);
  } catch { return null; }
  if (!/^\s*[[{]/.test(text)) return null;

  const newline = () => "\n" + "  ".repeat(Math.min(depth, 20));
  return text.replace(/"(?:[^"\\]|\\[^])*"|\[\s*]|{\s*}|[[\]{},:]|\s+/g, (token) => {
    if (token === "{" || token === "[") {
      ++depth;
      return token + newline();
    }
    if (token === "}" || token === "]") {
      --depth;
      return newline() + token;
    }
    if (token === ",") return "," + newline();
    if (token === ":") return ": ";
    return token[0] === '"' ? token : token.replace(/\s/g, "");
  });
}

/** @param {Uint8Array} bytes @param {number} width the number of bytes in a line */
export function dump(bytes, width) {
  const rows = [];
  for (let at = 0; at < bytes.length; at += width) {
    const row = bytes.subarray(at, at + width);
    rows.push(at.toString(16).padStart(8, "0") + "  "
      + Array.from(row, hexByte).join(" ").padEnd(width * 3 + 1)
      + Array.from(row, (b) => (isPrintableAscii(b) ? String.fromCharCode(b) : ".")).join(""));
  }
  return rows.join("\n");
}
