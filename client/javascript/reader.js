// Reads records in order and without duplicates, through as many requests as it takes.
//
// The first notice of a response fixes the topic, the start and the end of the range, and later requests continue
// within them. Numbers are positions in the read of one topic without a key, and otherwise LSNs. packed.js decodes the
// responses.

/** @import { Document } from "./errors.js" */
/** @import { Call, Gateways, Query } from "./gateways.js" */
/** @import { LogRecord } from "./packed.js" */
/** @import { Signals } from "./signals.js" */
import { nameOf } from "./encode.js";
import { Failure, lostResponse } from "./errors.js";
import { PACKED_TYPE, decodePacked } from "./packed.js";

/**
 * @typedef {object} Source The query parameters that select the records.
 * @property {string} [topic]
 * @property {Uint8Array} [record_key]
 * @property {boolean} [allow_gaps]
 * @property {number} [topic_id]
 * @property {number} [accepted_loss]
 * @property {number} [as_of]
 *
 * @typedef {{from?: number | string, last?: number, to?: number | string, follow: boolean}} Range
 */

// The request for one record has no parameters for losses, which its retry would otherwise take from a notice.
const ONE_RECORD = { accepted_loss: undefined, as_of: undefined };

/** @param {string} [topic] @returns {topic is string} */
export const isName = (topic) => topic !== undefined && !topic.endsWith("*");

/** @param {Source} source */
export const unitOf = (source) => (isName(source.topic) && !source.record_key ? "position" : "lsn");

/** Returns true if `range` follows from a start that depends on the time of the call. @param {Range} range */
export const needsStart = ({ from, follow }) =>
  follow && typeof from !== "number" && from !== "first" && !from?.startsWith("@");

/** @param {unknown} location */
const isTime = (location) => typeof location === "string" && location !== "first" && location !== "end";

/** Reports that a start reaches back to trimmed records. @param {Source} source @param {number} first */
function warnOfTrim(source, first) {
  const { topic } = source, unit = unitOf(source) === "lsn" ? "LSN" : "position";
  let scope = "the log";
  if (topic) scope = isName(topic) ? `topic ${topic}` : `the topics that match ${topic}`;
  const message = `records of ${scope} before ${unit} ${first} were trimmed, so the tail may lack some since its start`;
  const { process } = globalThis; // Bundlers define it for browsers, without emitWarning().
  const options = { type: "RaftdWarning", code: "RAFTD_TRIMMED" };
  if (typeof process?.emitWarning === "function") process.emitWarning(message, options);
  else console.warn(`raftd: ${message}`);
}

export class Reader {
  /** The first number that has not been yielded or skipped, or 0 until it is known. */
  next = 0;
  #gateways;
  #topicIds;
  #source;
  #stop = Infinity; // the last number of the range, once it is known
  #extendedFrom = 0; // the previous value of #stop
  /** @type {string | undefined} the time at which a read that follows ends, once a gateway has made it absolute */
  #stopTime;
  #hasGaps = false;
  #hasWarned = false;
  #count = 0; // the records that have been yielded before the first extension

  /** @param {Gateways} gateways @param {Map<string, number>} topicIds @param {Source} source */
  constructor(gateways, topicIds, source) {
    this.#gateways = gateways;
    this.#topicIds = topicIds;
    this.#source = { ...source };
  }

  /** Returns the record at the location `at`. @param {number | string} at @param {Call} call */
  async get(at, call) {
    for (;;) {
      try {
        let found;
        for await (const item of this.#request(call, `/v1/records/${encodeURIComponent(at)}`, ONE_RECORD)) {
          if (Array.isArray(item)) found = /** @type {LogRecord} */ (item[0]);
        }
        if (found) return found;
        throw lostResponse(`the response from ${call.url} has no record`);
      } catch (error) {
        await this.#gateways.prepareRetry(call, error);
      }
    }
  }

  /**
   * Sets `next` to the start of `range`. A stream that follows cannot do this, because it does not ask the leader.
   * @param {Range} range @param {Signals} signals
   */
  async findStart({ from, last, to, follow }, signals) {
    for (const call = this.#gateways.startCall(signals, follow ? Infinity : undefined); !this.next; ) {
      try {
        for await (const item of this.#request(call, "/v1/records", { from, last, to, count: 1 })) {
          if (Array.isArray(item) || item.last === undefined) continue;
          this.next = item.next ?? item.last + 1; // Without `next`, no record has reached the start.
          return;
        }
        throw lostResponse(`the response from ${call.url} has no range`);
      } catch (error) {
        // All records of a topic that does not exist yet will be newer than this read.
        const isMissing = error instanceof Failure && error.status === 404 && error.refusal.code === "no_topic";
        if (isMissing && follow) this.next = 1;
        else await this.#gateways.prepareRetry(call, error);
      }
    }
  }

  /**
   * Yields the records that arrive together, or an empty array if only `next` has advanced. If needsStart() is
   * true, findStart() must have finished.
   * @param {Range} range @param {Signals} signals @returns {AsyncGenerator<LogRecord[], void>}
   */
  async *read(range, signals) {
    const startCall = () => this.#gateways.startCall(signals, range.follow ? Infinity : undefined);
    if (typeof range.to === "number") this.#stop = range.to;
    if (typeof range.from === "number") {
      // An end before the start selects nothing, but the topic and the start must still exist.
      if (range.from > this.#stop && !range.follow) return await this.findStart(range, signals);
      this.next = range.from;
    }

    for (let call = startCall(); this.next <= this.#stop || (await this.#extend(range, call)); ) {
      const query = this.#makeQuery(range);
      try {
        let isComplete = false;
        for await (const item of this.#request(call, "/v1/records", query)) {
          const before = this.next;
          if (Array.isArray(item)) this.next = item[item.length - 1][unitOf(this.#source)] + 1;
          else isComplete = this.#acceptNotice(item, query);
          if (this.next === before) continue;

          const records = Array.isArray(item) ? item : [];
          if (!this.#extendedFrom) this.#count += records.length;
          yield records;
          Object.assign(call, startCall());
        }
        if (isComplete) return;
      } catch (error) {
        if (this.next <= this.#stop) await this.#gateways.prepareRetry(call, error);
      }
    }
  }

  /** @param {Range} range @returns {Query} */
  #makeQuery({ from, last, to, follow }) {
    const end = { to: this.#stop < Infinity ? this.#stop : this.#stopTime ?? to, follow: follow || undefined };
    return this.next ? { from: this.next, ...end } : { from, last, ...end };
  }

  /** Returns true if `notice` ends a range that needs no extension. @param {Document} notice @param {Query} query */
  #acceptNotice(notice, query) {
    this.#hasGaps ||= notice.has_gaps === true;
    if (notice.to_ms !== undefined) this.#stopTime ??= `@${new Date(notice.to_ms).toISOString()}`;
    if (notice.last !== undefined && !query.follow) {
      this.next ||= notice.next ?? notice.last + 1; // Without `next`, no record has reached the start.
      this.#stop = Math.min(this.#stop, notice.last);
    }

    const next = notice.end ? Infinity : notice.next ?? 0;
    this.next = Math.max(this.next, Math.min(next, this.#stop + 1));
    return notice.complete === true || (notice.end === true && Boolean(query.follow));
  }

  /**
   * Moves the end of a finished range forward and returns true if compaction may have replaced an unread record
   * with a later one. The read would otherwise lack that key.
   * @param {Range} range @param {Call} call
   */
  async #extend(range, call) {
    // The last records of a key end with its value, which compaction cannot have removed if all of them have arrived.
    const mayLackKey = range.last === undefined || (this.#source.record_key && this.#count < range.last);
    const isOpenEnded = this.#source.topic && range.to === undefined;
    if (!isOpenEnded || !mayLackKey || !this.#hasGaps || this.#stop === this.#extendedFrom) return false;
    if (unitOf(this.#source) === "lsn") {
      const log = await this.#gateways.request(call, { path: "/v1/retention" });
      if (log.gapless_lsn <= this.#stop + 1) return false;
    }

    this.#extendedFrom = this.#stop;
    this.next = this.#stop + 1;
    this.#stop = Infinity;
    return true;
  }

  /**
   * Makes one attempt, and yields its items. Throws Failure unless the response is complete, because a proxy may turn
   * an abort into a normal end.
   * @param {Call} call @param {string} path @param {Query} range
   */
  async *#request(call, path, range) {
    const source = this.#source, name = isName(source.topic) ? nameOf(source.topic) : null;
    const query = { format: "packed", ...source, ...range };
    let hasEnded = false;

    for await (const item of decodePacked(this.#gateways.stream(call, { path, query, type: PACKED_TYPE }), name)) {
      if (!Array.isArray(item)) {
        this.#gateways.checkCluster(item.cluster); // A proxy may have removed the header.
        if (name && item.topic_id && !source.topic_id) this.#topicIds.set(name, item.topic_id);
        source.topic_id ||= item.topic_id || undefined;
        source.accepted_loss ||= item.accepted_loss || undefined;
        source.as_of ||= item.as_of || undefined;
        if (item.trimmed_before && isTime(range.from) && !this.#hasWarned) {
          this.#hasWarned = true;
          warnOfTrim(source, item.trimmed_before);
        }
        hasEnded = item.end === true;
      }
      yield item;
    }
    if (!hasEnded) throw lostResponse(`the response from ${call.url} is incomplete`);
  }
}
