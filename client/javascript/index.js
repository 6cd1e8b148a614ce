// The JavaScript client of raftd, for Node.js 18 and later and for browsers. It needs nothing but fetch().
//
// raftd.d.ts documents the API, and docs/guides/javascript.md shows its use. This file checks the arguments, and leaves
// the work to appends.js, reader.js and consumer.js.

/** @import * as api from "./raftd.js" */
/** @import { Range, Source } from "./reader.js" */
/** @import { Signals } from "./signals.js" */
import { Appender } from "./appends.js";
import { Consumer } from "./consumer.js";
import { checkFields, checkNumber, checkOptions, checkText, encodeAppend, toBytes, typeOf } from "./encode.js";
import { Refused, Unknown, isRefused } from "./errors.js";
import { Gateways, encodeQuery } from "./gateways.js";
import { Reader, needsStart } from "./reader.js";
import { throwIfAborted } from "./signals.js";

export { RaftdError, Refused, Unknown } from "./errors.js";

const TOPIC_IDS_MAX = 100_000; // A cluster has at most this many topics at a time.
const URL_KEY_BYTES_MAX = 6 << 10; // A gateway accepts 8 KiB for the URL and all headers.

/** The ID that was last seen for each name. @extends {Map<string, number>} */
class TopicIds extends Map {
  /** @param {string} name @param {number} id */
  set(name, id) {
    if (this.size >= TOPIC_IDS_MAX && !this.has(name)) this.delete(String(this.keys().next().value));
    return super.set(name, id);
  }
}

/** @param {unknown} url */
function parseUrl(url) {
  const text = url instanceof URL ? url.href : checkText("a URL", url);
  if (!/^https?:\/\//i.test(text)) throw new TypeError("expected the URL of a gateway, like http://127.0.0.1:7301");
  const { origin, pathname, username, password } = new URL(text);
  if (username || password) throw new TypeError("a URL cannot have a password; pass an Authorization header");
  return origin + pathname.replace(/\/$/, "");
}

/** Returns the form in which gateways report the cluster ID `id`. @param {unknown} id */
function checkCluster(id) {
  const short = checkText("cluster", id).slice(0, 8).toLowerCase();
  if (!/^[0-9a-f]{8}$/.test(short)) throw new TypeError(`cluster must be an ID of hexadecimal digits, got ${id}`);
  return short;
}

/** A URL cannot have a path segment of one or two dots. @param {string} name @param {unknown} value */
function checkSegment(name, value) {
  if (value === "." || value === "..") throw new TypeError(`${name} cannot be ${value}`);
  return checkText(name, value);
}

/** The gateway parses a string. @param {string} name @param {unknown} value */
function checkLocation(name, value) {
  if (typeof value === "string") return checkSegment(name, value);
  if (typeof value === "number") return checkNumber(name, value);
  throw new TypeError(`${name} must be a number, "first", "end", "@TIME" or "-2h", got ${typeOf(value)}`);
}

/** Returns a copy of the bytes of the key of a read. @param {unknown} key */
function checkReadKey(key) {
  const bytes = toBytes(key, "key").slice(), size = encodeQuery({ key: bytes }).length - "key=".length;
  if (size <= URL_KEY_BYTES_MAX) return bytes;
  throw new RangeError(`the key takes ${size} bytes in a URL, but a read over HTTP allows ${URL_KEY_BYTES_MAX}; ` +
    "use a shorter key, or raftctl or the C++ client, which read keys of up to 64 KiB");
}

/** @param {{topic?: string, key?: api.Data, allowGaps?: boolean}} options @returns {Source} */
function selectSource({ topic, key, allowGaps }) {
  if (topic === undefined) {
    if (key !== undefined) throw new TypeError('key requires a topic; pass topic: "*" to read the key in all topics');
    return { allow_gaps: Boolean(allowGaps) };
  }

  if (allowGaps) throw new TypeError("allowGaps applies only to the entire log; omit it or topic");
  return { topic: checkSegment("topic", topic), record_key: key === undefined ? undefined : checkReadKey(key) };
}

/** @param {api.TailOptions} options @returns {Range} */
function selectRange({ topic, start, last, to, follow = false }) {
  if (last !== undefined && start !== undefined) throw new TypeError("last and start cannot be combined");
  const end = { to: to === undefined || (to === "end" && !follow) ? undefined : checkLocation("to", to), follow };

  if (last !== undefined) return checkNumber("last", last, 0) > 0 ? { last, ...end } : { from: "end", ...end };
  if (start !== undefined) return { from: checkLocation("start", start), ...end };
  return { from: topic ? 1 : "first", ...end };
}

/** @implements {api.Log} */
export class Log {
  #gateways;
  #topicIds = new TopicIds();
  #appender;
  #lifetime = new AbortController();
  /** @type {Promise<void> | undefined} */
  #closing;

  /** @param {string | URL | (string | URL)[]} urls @param {api.LogOptions} options */
  constructor(urls, options = {}) {
    checkFields("the options of a Log", options, ["token", "cluster", "timeoutMs", "headers"]);
    const { token, cluster, timeoutMs = 10_000 } = options;
    const targets = [...new Set([urls].flat().map(parseUrl))];
    if (targets.length === 0) throw new TypeError("expected the URL of a gateway, like http://127.0.0.1:7301");

    const headers = new Headers(options.headers);
    if (token !== undefined) {
      if (targets.some((url) => url.startsWith("http:"))) throw new TypeError("a token requires https://");
      if (headers.has("Authorization")) throw new TypeError("a token cannot be combined with an Authorization header");
      // A token from a file ends with a newline. The error of Headers would reveal an invalid token.
      if (!/^[!-~]+$/.test(checkText("token", token).trim())) throw new TypeError("the token has invalid characters");
      headers.set("Authorization", `Bearer ${token.trim()}`);
    }

    /** @type {{[name: string]: string}} */
    const common = Object.fromEntries(headers);
    if (cluster !== undefined) common["Raftd-Cluster"] = checkCluster(cluster);
    this.#gateways = new Gateways(targets, common, checkNumber("timeoutMs", timeoutMs));
    this.#appender = new Appender(this.#gateways, this.#topicIds);
  }

  get cluster() {
    return this.#gateways.cluster;
  }

  /** @type {api.Log["append"]} */
  append(records, options = {}) {
    // An async function would add two turns of the microtask queue to each append.
    try {
      this.#lifetime.signal.throwIfAborted();
      return this.#appender.append(encodeAppend(records, options, this.#topicIds), options.signal);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** @type {api.Log["resolve"]} */
  async resolve(unknown, options = {}) {
    checkOptions("resolve", options, []);
    if (!(unknown instanceof Unknown)) throw new TypeError("expected the Unknown with which append() has failed");
    return this.#appender.resolve(unknown, options.signal);
  }

  /** @type {api.Log["createTopic"]} */
  async createTopic(name, options = {}) {
    checkOptions("createTopic", options, ["partitions"]);
    const path = `/v1/topics/${encodeURIComponent(checkSegment("the topic name", name))}`;
    const partitions = options.partitions === undefined ? undefined : checkNumber("partitions", options.partitions);
    const call = this.#gateways.startCall([options.signal, this.#lifetime.signal]);
    try {
      const { id } = await this.#gateways.request(call, { method: "PUT", path, query: { partitions } });
      this.#topicIds.set(name, id);
    } catch (error) {
      throw call.isLost && error instanceof Refused ? new Unknown(error, "repeat the call") : error;
    }
  }

  /** @type {api.Log["get"]} */
  async get(at, options = {}) {
    checkOptions("get", options, ["topic", "key"]);
    const source = { ...selectSource(options), allow_gaps: undefined };
    const call = this.#gateways.startCall([options.signal, this.#lifetime.signal]);
    try {
      return await new Reader(this.#gateways, this.#topicIds, source).get(checkLocation("at", at), call);
    } catch (error) {
      if (isRefused(error, "not_found") || (source.record_key && isRefused(error, "no_topic"))) return null;
      throw error;
    }
  }

  /** @type {api.Log["tail"]} */
  tail(options = {}) {
    checkOptions("tail", options, ["topic", "key", "start", "last", "to", "follow", "allowGaps"]);
    const source = selectSource(options), range = selectRange(options);
    const signals = [options.signal, this.#lifetime.signal];
    const reader = new Reader(this.#gateways, this.#topicIds, source);

    // A generator runs only once it is iterated, so a start that it determined would omit the appends until then.
    const started = needsStart(range) ? reader.findStart(range, signals) : null;
    if (started) this.#appender.sendAfter(started);
    return this.#flatten(started, reader.read(range, signals), range.follow, signals);
  }

  /**
   * @param {Promise<void>?} started @param {AsyncIterable<api.LogRecord[]>} batches @param {boolean} follow
   * @param {Signals} signals
   */
  async *#flatten(started, batches, follow, signals) {
    try {
      await started;
      for await (const records of batches) {
        for (const record of records) {
          throwIfAborted(signals);
          yield record;
        }
      }
    } catch (error) {
      this.#throwUnlessClosed(error, follow);
    }
  }

  /** @type {api.Log["consume"]} */
  async consume(cursor, handler, options = {}) {
    checkOptions("consume", options, ["topic", "follow", "skipTrimmed", "allowGaps", "wholeAppends"]);
    if (typeof handler !== "function") throw new TypeError(`handler must be a function, got ${typeof handler}`);
    if (handler.constructor.name.endsWith("GeneratorFunction")) {
      throw new TypeError("handler cannot be a generator, because its body would not run");
    }

    const { follow = true, signal } = options;
    const consumer = new Consumer(this.#gateways, this.#topicIds, checkSegment("the cursor name", cursor),
      selectSource(options), { ...options, follow }, [signal, this.#lifetime.signal]);
    await consumer.run(handler).catch((error) => this.#throwUnlessClosed(error, follow));
  }

  /** close() is the normal end of a read that follows. @param {unknown} error @param {boolean} follow */
  #throwUnlessClosed(error, follow) {
    const { aborted, reason } = this.#lifetime.signal;
    if (!(follow && aborted && error === reason)) throw error;
  }

  close() {
    this.#lifetime.abort(new Error("the Log is closed"));
    this.#closing ??= this.#appender.close().then(() => this.#gateways.close());
    return this.#closing;
  }
}
