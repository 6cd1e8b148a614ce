// Decodes `format=packed`, in which a gateway sends records and notices about the state of a read.
//
// gateway/backend/packed_records.h specifies the format. The loop over the records determines the speed of a replay, so
// a record's bytes are views of the block in which they have arrived. reader.js makes the requests.

/** @import * as api from "./raftd.js" */
/** @import { Document } from "./errors.js" */
import { exact, parseExactly } from "./errors.js";

export const PACKED_TYPE = "application/x-raftd-packed";

const HEADER_BYTES = 40;
const NOTICE = 1, HAS_KEY = 2, TOMBSTONE = 4, CONTINUED = 8;
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const strictDecoder = new TextDecoder("utf-8", { ignoreBOM: true, fatal: true });

/** @param {DataView} view @param {number} at */
const readNumber = (view, at) => exact(view.getUint32(at, true) + view.getUint32(at + 4, true) * 2 ** 32);

/** @param {Uint8Array[]} parts */
export function concat(parts) {
  const joined = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let at = 0;
  for (const part of parts) {
    joined.set(part, at);
    at += part.length;
  }
  return joined;
}

/** @implements {api.LogRecord} */
export class LogRecord {
  #headers;

  /**
   * Decodes the item at the offset `at` of `bytes`, of which `view` is another view.
   * @param {Uint8Array} bytes @param {DataView} view @param {number} at @param {string?} topic if the item omits it
   */
  constructor(bytes, view, at, topic) {
    const flags = view.getUint16(at, true), topicAt = at + HEADER_BYTES;
    const keyAt = topicAt + view.getUint16(at + 2, true);
    const headersAt = keyAt + view.getUint32(at + 4, true);
    const dataAt = headersAt + view.getUint32(at + 8, true);

    this.lsn = readNumber(view, at + 16);
    this.timestampMs = readNumber(view, at + 32);
    this.topic = keyAt > topicAt ? decoder.decode(bytes.subarray(topicAt, keyAt)) : topic;
    this.position = readNumber(view, at + 24) || null;
    this.key = flags & HAS_KEY ? bytes.subarray(keyAt, headersAt) : null;
    this.data = bytes.subarray(dataAt, dataAt + view.getUint32(at + 12, true));
    this.isTombstone = (flags & TOMBSTONE) !== 0;
    this.isContinued = (flags & CONTINUED) !== 0;
    this.#headers = dataAt > headersAt ? bytes.subarray(headersAt, dataAt) : null;
  }

  /** Decodes the headers on demand, because a Kafka client can append millions of them. */
  get headers() {
    const bytes = this.#headers ?? new Uint8Array();
    let at = 0;

    // A name or a value follows its length as a zigzag varint, which is -1 for null.
    const readField = () => {
      let number = 0;
      for (let scale = 1, byte = 0x80; byte & 0x80; scale *= 0x80, at++) {
        byte = bytes[at];
        number += (byte & 0x7f) * scale;
      }
      if (number % 2) return null;
      at += number / 2;
      return bytes.subarray(at - number / 2, at);
    };

    /** @type {[string, Uint8Array | null][]} */
    const headers = [];
    while (at < bytes.length) headers.push([decoder.decode(readField() ?? undefined), readField()]);
    return headers;
  }

  text() {
    return strictDecoder.decode(this.data);
  }

  json() {
    return JSON.parse(this.text());
  }
}

/**
 * Yields the notices in `blocks`, and arrays of the records that have arrived together. Drops an incomplete last item.
 * @param {AsyncIterable<Uint8Array>} blocks @param {string?} topic the name of the only topic, if there is one
 * @returns {AsyncGenerator<LogRecord[] | Document>}
 */
export async function* decodePacked(blocks, topic) {
  /** @type {Uint8Array[]} */
  let pending = [];
  let missingBytes = HEADER_BYTES; // The first item in `pending` needs at least this many more bytes.

  for await (const block of blocks) {
    pending.push(block);
    missingBytes -= block.length;
    if (missingBytes > 0) continue; // A large record must not be copied again for each of its blocks.

    const bytes = pending.length > 1 ? concat(pending) : block;
    const { items, at, end } = decodeItems(bytes, topic);
    pending = at < bytes.length ? [bytes.subarray(at)] : [];
    missingBytes = end - bytes.length;
    yield* items;
  }
}

/**
 * Returns the complete items, the offset after them, and how long `bytes` must be to have another one.
 * @param {Uint8Array} bytes @param {string?} topic
 */
function decodeItems(bytes, topic) {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  /** @type {(LogRecord[] | Document)[]} */
  const items = [];
  let records = null;

  for (let at = 0, end; ; at = end) {
    end = at + HEADER_BYTES;
    if (end > bytes.length) return { items, at, end };
    end += view.getUint16(at + 2, true) + view.getUint32(at + 4, true) + view.getUint32(at + 8, true);
    end += view.getUint32(at + 12, true);
    if (end > bytes.length) return { items, at, end };

    const record = new LogRecord(bytes, view, at, topic);
    if (view.getUint16(at, true) & NOTICE) {
      items.push(parseExactly(record.text()));
      records = null;
    } else if (records) {
      records.push(record);
    } else {
      records = [record];
      items.push(records);
    }
  }
}
