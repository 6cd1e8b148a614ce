// Collects one page of records from a source, and keeps that page true while records are appended and removed.
//
// The API reads only forward and has no filter. A page therefore grows backward through windows of numbers, and a
// search examines each record in the browser as it arrives. Only the previews of one page stay in memory.
/** @import {LogRecord} from "./types.js" */
/** @import {Source} from "./source.js" */
import {commitIndex} from "./cluster.js";
import {kShown} from "./format.js";
import {kPreviewBytes, toRow} from "./row.js";

/** The most records that one request returns for a plain list, and for a search. */
const kListBatch = 200, kSearchBatch = 8000;
/** Windows grow only while they take less time than this, so that a search of large records still shows progress. */
const kWindowMs = 400;

/** Invariant: `rows` has, in order, all matching records with numbers from `low` to `high`. */
export class Page {
  /** @type {import("./row.js").Row[]} */
  rows = [];
  #width = kShown + 1;
  #checks = 0;

  /**
   * Creates an empty page that ends at `high`, which is Infinity for the end of the source.
   * @param {Source} source @param {number} high @param {((record: LogRecord) => boolean) | null} matches
   */
  constructor(source, high, matches = null) {
    this.source = source;
    this.low = high + 1;
    this.high = high;
    this.matches = matches;
  }

  get hasOlder() {
    return this.low > this.source.first;
  }

  /**
   * Adds older records until the page has `wanted` rows or reaches `floor`. A call that has failed can be repeated,
   * and continues where it was. One more record than wanted is read, to learn where the next page starts.
   * @param {number} floor @param {number} wanted @param {AbortSignal} signal @param {() => void} [onProgress]
   */
  async extendDown(floor, wanted, signal, onProgress) {
    const {source} = this;
    const canCountBack = source.key !== null || (this.high === Infinity && source.canCountBack);
    if (canCountBack && !this.matches) await this.#readLast(wanted + 1, signal);
    if (this.high === Infinity) {
      // The status may lack the newest records. A plain list gets them with the next status, but a search does not.
      this.high = this.matches ? await source.readEnd(signal) : source.last;
      this.low = this.high + 1;
    }

    while (this.rows.length <= wanted && this.low > floor && this.hasOlder) {
      await this.#readWindow(floor, wanted + 1 - this.rows.length, signal);
      if (this.rows.length <= wanted) onProgress?.();
    }
    this.#keepNewest(wanted);
  }

  /**
   * Adds newer records until the page has kShown rows or reaches the end. A call that has failed can be repeated.
   * @param {AbortSignal} signal @param {() => void} [onProgress]
   */
  async extendUp(signal, onProgress) {
    for (let isFull = true; isFull && this.rows.length <= kShown;) {
      const missing = kShown + 1 - this.rows.length, count = this.matches ? kListBatch * 5 : missing;
      const found = await this.#collect({from: this.high + 1, count}, signal, (rows) => rows.splice(missing));
      this.rows.push(...found.rows);
      this.high = Math.max(this.high, found.end);
      isFull = found.count === count;
      if (this.rows.length <= kShown) onProgress?.();
    }
    for (const next of this.rows.splice(kShown)) this.high = next.number - 1;
  }

  /**
   * Moves the page to the end of the source. Returns the number of its rows that turned out to be removed.
   * @param {AbortSignal} signal
   */
  async follow(signal) {
    const newest = new Page(this.source, Infinity);
    newest.#width = this.#width;
    await newest.extendDown(this.high + 1, kShown, signal);
    this.#width = newest.#width;
    if (newest.high < this.high) return 0;

    const present = new Set(newest.rows.map((row) => row.number));
    const removed = this.#remove((row) => row.number >= newest.low && !present.has(row.number));
    const isAdjacent = newest.low <= this.high + 1;
    this.rows = this.rows.filter((row) => isAdjacent && row.number < newest.low).concat(newest.rows);
    this.low = isAdjacent ? Math.min(this.low, newest.low) : newest.low;
    this.high = newest.high;
    this.#keepNewest(kShown);
    return removed;
  }

  /** Removes the rows that precede the source, which needs no request. Returns their number. */
  dropTrimmed() {
    return this.#remove(() => false);
  }

  /** Returns the rows that may have been removed from the cluster since they were last read. */
  uncheckedRows() {
    const index = commitIndex();
    return this.rows.filter((row) => index !== null && row.checkedIndex < index);
  }

  /**
   * Reads some unchecked rows again, and returns the number of those that were removed. One request covers a plain
   * page, but the results of a search may be far apart. Every other call prefers the row with the number `opened`, or
   * else the oldest row of a topic, which any trim or deletion removes first.
   * @param {AbortSignal} signal @param {number} [opened]
   */
  async check(signal, opened) {
    const index = commitIndex() ?? 0, unchecked = this.uncheckedRows().sort((a, b) => a.checkedIndex - b.checkedIndex);
    if (unchecked.length === 0) return 0;
    ++this.#checks;
    const preferred = unchecked.find((row) => row.number === opened)
      ?? unchecked.find((row) => row === this.rows.find((other) => other.topic === row.topic));
    const from = (preferred && this.#checks % 2 ? preferred : unchecked[0]).number, to = this.high;

    const present = new Set();
    const {count, end} = await this.source.read({from, to, count: kShown, bytes: 1}, signal,
      (record) => present.add(this.source.numberOf(record)));
    const covered = this.rows.filter((row) => row.number >= from && (count < kShown || row.number <= end));
    for (const row of covered) row.checkedIndex = index;
    return this.#remove((row) => covered.includes(row) && !present.has(row.number));
  }

  /** @param {(row: import("./row.js").Row) => boolean} isRemoved */
  #remove(isRemoved) {
    const before = this.rows.length;
    this.rows = this.rows.filter((row) => row.number >= this.source.first && !isRemoved(row));
    return before - this.rows.length;
  }

  /** @param {number} wanted */
  #keepNewest(wanted) {
    for (const previous of this.rows.splice(0, this.rows.length - wanted)) this.low = previous.number + 1;
  }

  /**
   * Reads `range`, and returns the rows of the matching records. `limit` removes the rows that are not needed.
   * @param {import("./source.js").Range} range @param {AbortSignal} signal
   * @param {(rows: import("./row.js").Row[]) => void} [limit]
   */
  async #collect(range, signal, limit) {
    const {source, matches} = this, index = commitIndex() ?? 0;
    /** @type {import("./row.js").Row[]} */
    const rows = [];
    const result = await source.read({...range, bytes: matches ? undefined : kPreviewBytes}, signal, (record) => {
      if (matches && !matches(record)) return;
      rows.push(toRow(record, source.numberOf(record), index));
      limit?.(rows);
    });
    return {...result, rows};
  }

  /**
   * Lets the member count back, which it does through the index for a key. Otherwise it counts numbers, not records.
   * @param {number} last @param {AbortSignal} signal
   */
  async #readLast(last, signal) {
    if (this.low <= 1) return;
    const to = this.high === Infinity ? undefined : this.low - 1;
    const {rows, end} = await this.#collect({last, to}, signal);
    this.rows.unshift(...rows);
    this.high = Math.min(this.high, end);

    if (this.source.key === null) this.low = Math.max(1, Math.min(end - last + 1, rows[0]?.number ?? Infinity));
    else this.low = rows.length < last ? 1 : rows[0].number;
  }

  /**
   * Reads the window before the page, and adapts the width of the next one to the density of the records.
   * @param {number} floor @param {number} missing @param {AbortSignal} signal
   */
  async #readWindow(floor, missing, signal) {
    const to = this.low - 1, from = Math.max(floor, 1, to - this.#width + 1), width = to - from + 1;
    const batch = this.matches ? kSearchBatch : kListBatch, startedAt = performance.now();
    const {rows, count, end} = await this.#collect({from, to, count: batch}, signal,
      (found) => found.splice(0, found.length - missing));

    // The newest records of the window did not fit into the response.
    if (count === batch && end < to) {
      this.#width = Math.ceil(width / 4);
      return;
    }

    if (to === this.high) this.high = Math.min(to, end);
    this.rows.unshift(...rows);
    this.low = Math.min(from, end + 1);
    const canGrow = count < batch / 4 && rows.length < missing && performance.now() - startedAt < kWindowMs;
    if (canGrow) this.#width = Math.max(this.#width, width * 4);
  }
}
