// Checks the arguments of the public API, and encodes an append as the query and the body of a request.
//
// Each function throws TypeError or RangeError for an invalid argument. A misspelled option is invalid too, because
// ignoring it could turn a conditional append into an unconditional one. The body is a copy, so the caller may reuse
// its buffers at once. appends.js sends the result.

/** @import * as api from "./raftd.js" */
/** @import { Document } from "./errors.js" */
import { LogRecord, concat } from "./packed.js";

/**
 * @typedef {object} EncodedAppend
 * @property {{format: string, topic?: string, id?: string, expect_lsn?: number}} query
 * @property {Uint8Array<ArrayBuffer>} body
 * @property {number} count the number of records
 * @property {string[]} subjects the topics or keys among whose other appends this one keeps its order
 * @property {string[]} namedTopics the topics of the records, except for those with a condition on their position
 * @property {boolean} canCombine whether the append may share a batch with others that have the same query
 *
 * @typedef {{topicId?: number, lines?: Uint8Array<ArrayBuffer>}} Pins topic IDs for the query or the end of the body
 */

const APPEND_OPTIONS = ["topic", "key", "headers", "id", "expectLsn", "expectPosition", "expectKeyLsn", "expect"];
// Without one of these fields, a call reads other records, writes elsewhere or loses a safeguard. A value that is
// missing by mistake, such as an unset setting, must therefore not count as an omission.
const NEVER_UNDEFINED = new Set(["topic", "key", "id", "expectLsn", "expectPosition", "expectKeyLsn", "expect"]);
const encoder = new TextEncoder();

/**
 * Checks that `object` has only the fields `names`, and that no topic, key, ID or condition among them is undefined.
 * Every object that a caller passes as options, as a record or as a condition goes through this function.
 * @param {string} what @param {unknown} object @param {string[]} names
 */
export function checkFields(what, object, names) {
  if (typeof object !== "object" || object === null) throw new TypeError(`${what} must be an object, got ${object}`);
  for (const name in object) {
    if (!names.includes(name)) throw new TypeError(`${what} cannot have ${name}, but only ${names.join(", ")}`);
  }
  for (const name of names) {
    if (name in object && NEVER_UNDEFINED.has(name) && Reflect.get(object, name) === undefined) {
      throw new TypeError(`${name} is undefined in ${what}; pass a value, or omit the property`);
    }
  }
}

/** @param {string} method @param {{signal?: AbortSignal}} options @param {string[]} names besides `signal` */
export function checkOptions(method, options, names) {
  checkFields(`the options of ${method}()`, options, [...names, "signal"]);
  if (options.signal != null && typeof options.signal.throwIfAborted !== "function") {
    throw new TypeError("signal must be an AbortSignal, such as controller.signal");
  }
}

/** @param {string} name @param {unknown} value */
export function checkNumber(name, value, minimum = 1) {
  if (typeof value !== "number") throw new TypeError(`${name} must be a number, got ${typeOf(value)}`);
  if (Number.isSafeInteger(value) && value >= minimum) return value;
  throw new RangeError(`${name} must be an integer from ${minimum} to 2 ** 53 - 1, got ${value}`);
}

/** @param {string} name @param {unknown} value */
export function checkText(name, value) {
  if (typeof value !== "string" || value === "") throw new TypeError(`${name} must be a string that is not empty`);
  return checkUnicode(value);
}

/** TextEncoder would silently replace half of a surrogate pair. @param {string} text */
function checkUnicode(text) {
  if (/\p{Surrogate}/u.test(text)) throw new TypeError("cannot encode a string with half of a surrogate pair as UTF-8");
  return text;
}

/** @param {unknown} value @returns {value is api.Data} */
const isData = (value) => typeof value === "string" || ArrayBuffer.isView(value) || value instanceof ArrayBuffer;

/** @param {unknown} value */
export const typeOf = (value) => (value === null ? "null" : typeof value);

/** @param {unknown} data */
export function toBytes(data, name = "data") {
  if (!isData(data)) throw new TypeError(`${name} must be a string or bytes, got ${typeOf(data)}`);
  if (typeof data === "string") return encoder.encode(checkUnicode(data));
  if (data instanceof ArrayBuffer) return new Uint8Array(data);
  return new Uint8Array(data.buffer, data.byteOffset, data.byteLength);
}

/** @param {unknown} data @param {string} name */
function toBase64(data, name) {
  const bytes = toBytes(data, name), step = 8192; // The number of arguments of a call is limited.
  let text = "";
  for (let at = 0; at < bytes.length; at += step) {
    text += Reflect.apply(String.fromCharCode, null, bytes.subarray(at, at + step));
  }
  return btoa(text);
}

/** Returns the name that the cluster reports for `topic`, which may be `NAME@0`. @param {string} topic */
export const nameOf = (topic) => (topic.endsWith("@0") ? topic.slice(0, -2) : topic);

/** @param {unknown} input @param {api.AppendOptions} options @returns {api.NewRecord[]} */
function listRecords(input, { topic, key, headers }) {
  const items = Array.isArray(input) ? Array.from(input) : [input];
  if (items.length === 0) throw new TypeError("cannot append an empty array; pass at least one record");
  if (key !== undefined || headers !== undefined) {
    if (!isData(input)) throw new TypeError("key and headers apply to the data of one record; put them in each record");
    return [{ data: input, key, headers, topic }];
  }

  return items.map((item) => {
    if (isData(item)) return { data: item, topic };
    if (item instanceof LogRecord) {
      if (item.topic && !topic) throw new TypeError(`pass a topic to append a record that was read from ${item.topic}`);
      return { data: item.data, key: item.key, headers: item.headers, isTombstone: item.isTombstone, topic };
    }

    checkFields("a record object", item, ["data", "key", "headers", "isTombstone", "topic"]);
    if (item.isTombstone && (item.key == null || toBytes(item.data ?? "").length > 0)) {
      throw new TypeError("a tombstone must have a key and no data");
    }
    if (item.topic === undefined) return { ...item, topic };
    if (checkText("topic", item.topic) === (topic ?? item.topic)) return item;
    throw new TypeError(`a record belongs to topic ${item.topic}, not to ${topic}; omit the topic of the append`);
  });
}

/** Returns all conditions on topics and keys. @param {api.NewRecord[]} records @param {api.AppendOptions} options */
function listConditions(records, options) {
  const expect = options.expect === undefined ? [] : options.expect;
  if (!Array.isArray(expect)) throw new TypeError("expect must be an array, such as [{ topic, key, lsn }]");

  const conditions = [...expect];
  if (options.expectPosition !== undefined) {
    const position = checkNumber("expectPosition", options.expectPosition);
    conditions.push({ topic: checkText("the topic for expectPosition", options.topic), position });
  }

  if (options.expectKeyLsn !== undefined) {
    const [{ topic, key }] = records;
    const isOther = (/** @type {api.NewRecord} */ record) =>
      record.topic !== topic || record.key == null || toBase64(record.key, "key") !== toBase64(key, "key");
    if (!topic || key == null || records.some(isOther)) {
      throw new TypeError("expectKeyLsn requires records with one topic and one key; use expect for several");
    }
    conditions.push({ topic, key, lsn: checkNumber("expectKeyLsn", options.expectKeyLsn, 0) });
  }
  return conditions;
}

/** @param {api.NewRecord} record @returns {Document} */
function recordLine({ data, key, headers, isTombstone, topic }) {
  const pairs = headers && (Symbol.iterator in headers ? [...headers] : Object.entries(headers));
  if (pairs?.some((pair) => !Array.isArray(pair) || pair.length !== 2)) {
    throw new TypeError('headers must be an object or pairs, such as { source: "web" } or [["source", "web"]]');
  }

  return {
    topic,
    ...(isTombstone ? { tombstone: true } : { data_base64: toBase64(data, "data") }),
    key_base64: key == null ? undefined : toBase64(key, "key"),
    headers: pairs?.map(([name, value]) => ({
      name_base64: toBase64(name, "the name of a header"),
      ...(value === null ? { value } : { value_base64: toBase64(value, "the value of a header") }),
    })),
  };
}

/** @param {api.Condition} condition @param {Map<string, number>} topicIds @returns {Document} */
function conditionLine(condition, topicIds) {
  checkFields("a condition", condition, "key" in condition ? ["topic", "key", "lsn"] : ["topic", "position"]);
  const topic = checkText("the topic of a condition", condition.topic);
  if ("key" in condition) {
    const key = toBase64(condition.key, "the key of a condition");
    return { topic, key_base64: key, expect_key_lsn: checkNumber("lsn", condition.lsn, 0) };
  }

  // A position comes from the topic that this Log has seen, and must not match in a newer one with the same name.
  const position = checkNumber("position", condition.position);
  return { topic, expect_position: position, topic_id: position > 1 ? topicIds.get(nameOf(topic)) : undefined };
}

/** @param {Document[]} lines */
const encodeLines = (lines) => encoder.encode(lines.map((line) => JSON.stringify(line) + "\n").join(""));

/** Returns the body in the format `length`. @param {api.NewRecord[]} records */
function encodePlain(records) {
  return concat(records.flatMap(({ data }) => {
    const bytes = toBytes(data), { length } = bytes;
    return [Uint8Array.of(length >>> 24, length >>> 16, length >>> 8, length), bytes];
  }));
}

/**
 * @param {unknown} input @param {api.AppendOptions} options
 * @param {Map<string, number>} topicIds the ID that the Log has last seen for each name
 * @returns {EncodedAppend}
 */
export function encodeAppend(input, options, topicIds) {
  checkOptions("append", options, APPEND_OPTIONS);
  if (options.topic !== undefined) checkText("topic", options.topic);
  const id = options.id === undefined ? undefined : checkText("id", options.id);
  const lsn = options.expectLsn === undefined ? undefined : checkNumber("expectLsn", options.expectLsn);

  const records = listRecords(input, options);
  const conditions = listConditions(records, options).map((condition) => conditionLine(condition, topicIds));
  const topics = [...new Set([...records, ...conditions].map(({ topic }) => topic))];
  const isSimple = topics.length === 1 && conditions.length === 0;
  const isPlain = isSimple && records.every((record) => record.key == null && !record.headers && !record.isTombstone);

  // The conditions follow the records, so that the line number in an error is the record's number.
  const lines = isPlain ? [] : [...records.map(recordLine), ...conditions];
  const body = isPlain ? encodePlain(records) : encodeLines(lines);

  // An append with key conditions waits only for those with a condition on the same key, as in the other clients.
  const subjects = conditions.some((line) => "key_base64" in line)
    ? conditions.map((line) => nameOf(line.topic) + ("key_base64" in line ? ` ${line.key_base64}` : ""))
    : topics.map((topic) => nameOf(topic ?? ""));

  const topic = topics.length === 1 ? topics[0] : undefined;
  const query = { format: isPlain ? "length" : "jsonl", topic, id, expect_lsn: lsn };
  const namedTopics = topics.filter((name) => name && records.some((record) => record.topic === name) &&
    !conditions.some((line) => line.expect_position && nameOf(line.topic) === nameOf(name)));
  return { query, body, count: records.length, subjects, namedTopics, canCombine: isSimple && !id && !lsn };
}

/** @param {EncodedAppend} append @param {Map<string, number>} topicIds @returns {Pins} */
export function pinTopics({ query, namedTopics }, topicIds) {
  const lines = namedTopics.flatMap((topic) => {
    const id = topicIds.get(nameOf(topic));
    return id ? [{ topic, topic_id: id }] : [];
  });
  if (lines.length === 0) return {};
  return query.topic ? { topicId: lines[0].topic_id } : { lines: encodeLines(lines) };
}
