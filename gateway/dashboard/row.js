// Reduces a record to what its row in the list shows, and builds that row.
/** @import {LogRecord} from "./types.js" */
import {fieldBytes, fieldText, percentEncode, readable} from "./bytes.js";
import {element, fieldNode, note} from "./dom.js";
import {clock, size} from "./format.js";
import {kEntireLog, topicLink, topicName, view, viewLink} from "./route.js";

export const kPreviewBytes = 200;
/** A longer key might not fit into the 8 KiB of a request's headers once it is percent-encoded. */
const kLinkedKeyBytesMax = 2048;

/** @typedef {ReturnType<typeof toRow>} Row */

/**
 * @param {LogRecord} record @param {number} number the record's LSN or position
 * @param {number} checkedIndex the commit index at which the record was known to exist
 */
export function toRow(record, number, checkedIndex) {
  const {lsn, topic, position, timestamp_ms: timeMs, tombstone} = record;
  const data = fieldBytes(record.data, record.data_base64) ?? new Uint8Array(), bytes = record.size ?? data.length;
  const key = fieldBytes(record.key, record.key_base64);
  return {
    number, checkedIndex, lsn, topic, position, timeMs, bytes, isTombstone: Boolean(tombstone),
    preview: readable(data.subarray(0, kPreviewBytes), {isTruncated: bytes > kPreviewBytes}),
    keyText: fieldText(key, kPreviewBytes, record.key_size),
    encodedKey: key && !record.key_size && key.length <= kLinkedKeyBytesMax ? percentEncode(key) : null,
  };
}

/**
 * Returns the record's LSN if the list counts in positions, and otherwise its topic and position, if it has any.
 * @param {Row} row
 */
function place({lsn, topic, position}) {
  if (topicName() !== null && view.key === null) return String(lsn);
  if (!position) return "";
  return element("span", {class: "place"}, topic ? topicLink(topic) : note("deleted"),
    element("span", {title: "Position"}, String(position)));
}

/**
 * Returns the key as a link to its history, in the view's pattern or else in the record's topic.
 * @param {Row} row
 */
function keyNode({topic, keyText, encodedKey}) {
  if (keyText === null) return "";
  const content = fieldNode(keyText);
  if (!topic || encodedKey === null) return element("span", {class: "key", title: "Key: " + keyText}, content);

  const scope = view.topic?.endsWith("*") || view.key !== null ? view.topic : topic;
  return viewLink({...kEntireLog, topic: scope, key: encodedKey}, {class: "key", title: "History of " + keyText},
    content);
}

/** @param {Row} row */
export function buildRow(row) {
  const record = String(row.number);
  return element("tr", {},
    element("td", {}, viewLink({record}, {class: "lsn", "aria-label": "Record " + record}, record)),
    element("td", {class: "dim"}, place(row)),
    element("td", {class: "dim", title: new Date(row.timeMs).toISOString()}, clock(row.timeMs)),
    element("td", {class: "dim"}, size(row.bytes)),
    element("td", {class: "bytes"}, keyNode(row), row.preview || note(row.isTombstone ? "tombstone" : "empty")));
}
