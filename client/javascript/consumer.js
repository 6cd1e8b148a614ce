// The at-least-once consumer loop. "Consumer" in docs/guides/concepts.md specifies its behavior.
//
// The cursor moves only past records whose handler has finished, and only with compare-and-set, so a second consumer
// of the same cursor fails. A consumer of a topic counts in positions, and any other consumer in LSNs.

/** @import * as api from "./raftd.js" */
/** @import { Call, Gateways, Query } from "./gateways.js" */
/** @import { Source } from "./reader.js" */
/** @import { Signals } from "./signals.js" */
import { Refused, Unknown, isRefused } from "./errors.js";
import { Reader, isName, unitOf } from "./reader.js";
import { sleep, throwIfAborted, waitFor } from "./signals.js";

// A busy consumer works for WORK_PER_SAVE times as long as its last save took, within these limits.
const SAVE_MS_MIN = 100, SAVE_MS_MAX = 1000, WORK_PER_SAVE = 10;
const TOPIC_POLL_MS = 500;

/**
 * Changes a cursor with a precondition, so that a delayed attempt cannot overwrite a newer change. Throws Refused or
 * Unknown by the rule of all clients (docs/internals/design.md#lost-attempts).
 * @param {Gateways} gateways @param {Call} call @param {string} path @param {Query} query
 */
export async function putCursor(gateways, call, path, query) {
  for (let precondition = "new"; ; ) {
    try {
      return await gateways.request(call, { method: "PUT", path, query: { ...query, precondition } });
    } catch (error) {
      throwIfAborted(call.signals);
      if (precondition === "new") call.isLost = false; // Such a request changes nothing.
      if (!(error instanceof Refused)) throw error;

      const canRepeat = error.details.precondition && performance.now() < call.deadline;
      if (call.isLost && (!canRepeat || error.code === "superseded")) throw new Unknown(error, "check the cursor");
      if (!canRepeat) throw error;
      precondition = error.details.precondition;
    }
  }
}

export class Consumer {
  #gateways;
  #topicIds;
  #name;
  #path;
  #source;
  #options;
  #signals;
  #next = 0; // the first unprocessed record
  #appendStart = 0; // with wholeAppends, the value of #next before an unfinished append
  #stored = 0; // the last value of the cursor that was read or written, or 0 if it does not exist
  #unconfirmed = new Set(); // values that may have been written since then
  #saveAt = 0;

  /**
   * @param {Gateways} gateways @param {Map<string, number>} topicIds @param {string} name @param {Source} source
   * @param {api.ConsumeOptions & {follow: boolean}} options @param {Signals} signals
   */
  constructor(gateways, topicIds, name, source, options, signals) {
    this.#gateways = gateways;
    this.#topicIds = topicIds;
    this.#name = name;
    this.#path = `/v1/cursors/${encodeURIComponent(name)}`;
    this.#source = source;
    this.#options = options;
    this.#signals = signals;
  }

  /** @param {(record: api.LogRecord) => unknown} handler */
  async run(handler) {
    try {
      await this.#load();
      while (!(await this.#consume(handler)));
    } catch (error) {
      // The last save ignores the signals. Its failure must not hide the error of a handler.
      const isStopped = this.#isStop(error);
      try {
        if (this.#stored) await this.#save(this.#gateways.startCall());
      } catch (failure) {
        if (isStopped) throw failure;
      }
      throw error;
    }
  }

  /** The reason of a signal can be any error, such as the refusal of another call. @param {unknown} error */
  #isStop(error) {
    return this.#signals.some((signal) => signal?.aborted && signal.reason === error);
  }

  /** A consumer that follows waits through outages of any length. */
  #startCall() {
    return this.#gateways.startCall(this.#signals, this.#options.follow ? Infinity : undefined);
  }

  /** Binds the consumer to the current topic of its name, and continues at the cursor. */
  async #load() {
    const source = this.#source;
    while (isName(source.topic) && !source.topic_id) {
      try {
        const path = `/v1/topics/${encodeURIComponent(source.topic)}`;
        source.topic_id = (await this.#gateways.request(this.#startCall(), { path })).id;
      } catch (error) {
        if (!isRefused(error, "no_topic") || !this.#options.follow) throw error;
        await sleep(TOPIC_POLL_MS, this.#signals);
      }
    }

    const cursor = await this.#readCursor(this.#startCall());
    if (cursor?.topic && !source.topic) {
      const message = `cursor ${this.#name} belongs to ${cursor.topic}`;
      throw new Refused({ code: "conflict", message, hint: "pass it as topic" });
    }
    Object.assign(source, { accepted_loss: cursor?.accepted_loss, as_of: cursor?.as_of });
    this.#stored = cursor?.[unitOf(source)] ?? 0;
    this.#next = this.#stored || 1;
  }

  /**
   * Processes the records from #next on. Returns false if it has to be called again, because it has accepted a loss.
   * @param {(record: api.LogRecord) => unknown} handler
   */
  async #consume(handler) {
    const source = this.#source, unit = unitOf(source), isPattern = source.topic && unit === "lsn";
    const reading = new AbortController();
    let isInHandler = false;
    try {
      // The first save creates a missing cursor, which a deletion may overtake before the read begins.
      await this.#save(this.#startCall());
      if (isPattern) source.as_of ||= (await this.#readCursor(this.#startCall()))?.as_of;

      const reader = new Reader(this.#gateways, this.#topicIds, source);
      const range = { from: this.#next, follow: this.#options.follow };
      const batches = reader.read(range, [...this.#signals, reading.signal]);
      for (let records; (records = await this.#receive(batches.next())); this.#next = reader.next) {
        for (const record of records) {
          throwIfAborted(this.#signals);
          isInHandler = true;
          await handler(record);
          isInHandler = false;

          this.#appendStart = this.#options.wholeAppends && record.isContinued ? this.#appendStart || this.#next : 0;
          this.#next = Number(record[unit]) + 1;
          if (performance.now() >= this.#saveAt) await this.#saveProgress();
        }
      }

      await this.#save(this.#startCall());
      return true;
    } catch (error) {
      // A new cursor of the log starts at the oldest available record. A jump in a pattern would skip other topics.
      const maySkip = !isInHandler && !this.#isStop(error) && (this.#options.skipTrimmed || !this.#stored);
      if (!maySkip || !isRefused(error, "trimmed") || error.details.gapLsn) throw error;
      const { acceptedLoss, firstLsn, firstPosition } = error.details;
      if (isPattern) source.accepted_loss = acceptedLoss;
      else [this.#next, this.#appendStart] = [Math.max(this.#next, firstPosition ?? firstLsn), 0];
      return false;
    } finally {
      reading.abort();
    }
  }

  /**
   * Returns the next records, and saves the cursor if they are late.
   * @param {Promise<IteratorResult<api.LogRecord[], void>>} pending
   */
  async #receive(pending) {
    const isLate = this.#next > this.#stored && !(await waitFor(pending, this.#saveAt - performance.now(), []));
    if (isLate) await this.#saveProgress();
    return (await pending).value;
  }

  /** Saves the cursor, and schedules the next save. */
  async #saveProgress() {
    const start = performance.now();
    try {
      await this.#save(this.#startCall());
    } catch (error) {
      // The reader may already have received the trimmed records, and reports the loss otherwise.
      if (!isRefused(error, "trimmed")) throw error;
    }
    const now = performance.now();
    this.#saveAt = now + Math.min(Math.max(WORK_PER_SAVE * (now - start), SAVE_MS_MIN), SAVE_MS_MAX);
  }

  /** Advances the cursor to where the next run is to start. @param {Call} call */
  async #save(call) {
    const unit = unitOf(this.#source), target = this.#appendStart || this.#next;
    while (this.#stored < target) {
      const query = { ...this.#source, allow_gaps: undefined, [unit]: target, [`expect_${unit}`]: this.#stored };
      this.#stored = await putCursor(this.#gateways, { ...call }, this.#path, { ...query, advance: true })
        .then(() => target, (error) => this.#findOwnValue(error, target, call));
      this.#unconfirmed.clear();
    }
  }

  /**
   * Returns the cursor's value if an attempt that was aborted or lost has written it, and otherwise throws.
   * @param {unknown} error of the attempt to write `target` @param {number} target @param {Call} call
   */
  async #findOwnValue(error, target, call) {
    const isStopped = this.#isStop(error);
    if (isStopped || !(error instanceof Refused)) this.#unconfirmed.add(target);
    if (isStopped || !(error instanceof Unknown || isRefused(error, "condition_failed"))) throw error;

    const cursor = this.#unconfirmed.size > 0 && (await this.#readCursor(call).catch(() => Promise.reject(error)));
    const value = cursor && cursor[unitOf(this.#source)];
    if (this.#unconfirmed.has(value)) return value;
    if (error instanceof Unknown) throw error;
    const message = `another process moved cursor ${this.#name} from ${this.#stored}`;
    throw new Refused({ code: "condition_failed", message, hint: "run only one consumer per cursor" }, error);
  }

  /** Returns the cursor's document, or null if there is no such cursor. @param {Call} call */
  #readCursor(call) {
    const { topic, topic_id } = this.#source;
    return this.#gateways.request(call, { path: this.#path, query: { topic, topic_id } })
      .catch((error) => (isRefused(error, "not_found") ? null : Promise.reject(error)));
  }
}
