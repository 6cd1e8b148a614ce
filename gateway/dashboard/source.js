// Reads the records that a view selects: those of the entire log, a topic, a pattern or a key. Hides how these differ
// in their numbers, their bounds and their reports of trimmed records. Read next: page.js.
/** @import {LogRecord} from "./types.js" */
import {ApiError, readParts, request} from "./api.js";
import {commitIndex, firstLsn, lastLsn} from "./cluster.js";
import {navigate, onChange, topicName, view} from "./route.js";

/**
 * The parameters of a read. `from` is a number, `first`, `end`, or `@` and a time. `bytes` truncates each record.
 * @typedef {{from?: number | string, to?: number, last?: number, count?: number, bytes?: number}} Range
 */

/**
 * Replaces the bare name of a topic in the URL, because the cluster refuses that name once the topic has partitions.
 * The view then covers all partitions, unless its numbers are positions, which belong to partition 0.
 */
function qualifyName() {
  const hasNumbers = [view.from, view.to, view.at, view.record].some((field) => Number(field) > 0);
  navigate({topic: view.topic + (hasNumbers && view.key === null ? "@0" : "@*")}, {replaces: true});
}

export class Source {
  topic = view.topic;
  key = view.key;
  isLog = view.topic === null;
  hasPositions = topicName() !== null && view.key === null;
  /** False for a pattern without a key, whose reads cannot have the parameter `last`. */
  canCountBack = this.isLog || this.hasPositions || this.key !== null;
  unit = this.hasPositions ? "position" : "LSN";

  /** Keeps the reads from continuing in a later topic of the same name. @type {string | null} */
  topicId = null;
  /** Records before this number were trimmed. In a pattern, other topics may still have earlier records. */
  trimmedBefore = 0;
  lastPosition = 0;
  /** The LSN after the last gap that a read of the entire log has passed. */
  gapEnd = 0;

  /** No record has a lower number than this. */
  get first() {
    if (this.isLog) return Math.max(this.trimmedBefore, firstLsn());
    return this.hasPositions ? Math.max(this.trimmedBefore, 1) : 1;
  }

  /** Records with a lower number than this may have been removed. */
  get lossEnd() {
    return Math.max(this.first, this.trimmedBefore, this.gapEnd);
  }

  /** The highest number that is known to be assigned. */
  get last() {
    return this.hasPositions ? this.lastPosition : lastLsn();
  }

  /** @param {LogRecord} record */
  numberOf(record) {
    return this.hasPositions ? Number(record.position) : record.lsn;
  }

  /**
   * Calls `onRecord` for each record of `range` as it arrives, and skips the numbers that were trimmed. Returns the
   * number of records, and as `end` the number up to which the read has seen all records.
   * @param {Range} range @param {AbortSignal} signal @param {(record: LogRecord) => void} onRecord
   * @returns {Promise<{count: number, end: number}>}
   */
  async read(range, signal, onRecord) {
    if (typeof range.from === "number") {
      range = {...range, from: Math.max(range.from, this.first)};
      if (range.to !== undefined && Number(range.from) > range.to) return {count: 0, end: range.to};
    }

    // Other requests can raise trimmedBefore while this one is open.
    const knownFirst = this.trimmedBefore;
    try {
      return await this.#receive(range, await request("v1/records?" + this.#query(range), signal), onRecord);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      const {code, first_lsn, first_position, last_lsn, last_position} = error.failure;
      const first = first_position ?? first_lsn ?? 0;
      if (code === "beyond_end") return {count: 0, end: last_position ?? last_lsn ?? 0};

      if (code === "bad_input" && /^[\w.-]+$/.test(this.topic ?? "")) qualifyName();
      if (code !== "trimmed" || first <= knownFirst) throw error;
      this.trimmedBefore = Math.max(this.trimmedBefore, first);
      return this.read(range, signal, onRecord);
    }
  }

  /**
   * Returns the first record of `range`, or null if there is none.
   * @param {Range} range @param {AbortSignal} signal @returns {Promise<LogRecord | null>}
   */
  async readFirst(range, signal) {
    let first = null;
    await this.read({...range, count: 1}, signal, (record) => { first = record; });
    return first;
  }

  /**
   * Returns the highest number that the cluster has assigned.
   * @param {AbortSignal} signal
   */
  async readEnd(signal) {
    const range = this.isLog || this.hasPositions ? {last: 1} : {from: "end"};
    return (await this.read({...range, bytes: 1}, signal, () => {})).end;
  }

  /**
   * Updates `lossEnd` for a pattern or a key, whose reads from an LSN skip trimmed records without reporting them.
   * @param {AbortSignal} signal
   */
  async readLossEnd(signal) {
    if (!this.isLog && !this.hasPositions) await this.readFirst({from: "first", to: 1, bytes: 1}, signal);
  }

  /**
   * Returns the response that has the bytes and the term of `record`.
   * @param {LogRecord} record @param {AbortSignal} signal
   */
  requestData(record, signal) {
    // The records of a topic can outlive their LSNs in the log.
    const path = this.isLog ? `${record.lsn}?` : `${record.position}?topic=${encodeURIComponent(record.topic + "@0")}&`;
    return request(`v1/records/${path}stale=${commitIndex() === null}`, signal);
  }

  /** @param {Range} range */
  #query(range) {
    // A read that the leader confirms never returns a deleted record. Without a leader, any member has to do.
    const query = new URLSearchParams({stale: String(commitIndex() === null)});
    for (const [name, value] of Object.entries(range)) if (value !== undefined) query.set(name, String(value));
    if (this.topic) query.set("topic", this.topic);
    if (this.topicId) query.set("topic_id", this.topicId);

    const needsLoss = !this.isLog && !this.hasPositions && typeof range.from === "number";
    if (needsLoss) query.set("accepted_loss", String(Number.MAX_SAFE_INTEGER));
    return query + (this.key === null ? "" : "&record_key=" + this.key);
  }

  /** @param {Range} range @param {Response} response @param {(record: LogRecord) => void} onRecord */
  async #receive(range, response, onRecord) {
    const {headers} = response, trimmedBefore = Number(headers.get("Raftd-Trimmed-Before"));
    this.topicId ??= headers.get("Raftd-Topic-Id");
    this.trimmedBefore = Math.max(this.trimmedBefore, trimmedBefore);

    let count = 0, end = Math.max(typeof range.from === "number" ? range.from : trimmedBefore, 1) - 1;
    await readParts(response, "\n", (line) => {
      const record = JSON.parse(line);
      if (record.gap && this.isLog) this.gapEnd = Math.max(this.gapEnd, record.gap.last_lsn + 1);
      if (record.gap) return;
      ++count;
      end = this.numberOf(record);
      onRecord(record);
    });

    // A range with gaps can end after its last record.
    const last = headers.get("Raftd-Last-Position") ?? headers.get("Raftd-Last-Lsn");
    if (last !== null && count !== range.count) end = Number(last);
    if (this.hasPositions && count > 0) this.lastPosition = Math.max(this.lastPosition, end);
    return {count, end};
  }
}

let source = new Source();

/** Returns the source of the current view. */
export const currentSource = () => source;

/** Forgets what is known about the records of the view. */
export function resetSource() {
  source = new Source();
}
onChange(["topic", "key"], resetSource);
