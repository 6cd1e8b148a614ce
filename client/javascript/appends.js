// Orders and combines appends, and gives each of them one outcome (docs/internals/design.md#lanes).
//
// A batch waits for the earlier batches of its topics or keys, and absorbs further appends meanwhile. It then takes a
// lane, which is an anonymous producer with one batch in flight, so all of its attempts have the same sequence number.
// A producer whose batch has no outcome is never used again, and is fenced before any later batch is sent.
// append_list.js lets the first attempts of several lanes share a request.

/** @import * as api from "./raftd.js" */
/** @import { EncodedAppend, Pins } from "./encode.js" */
/** @import { Document } from "./errors.js" */
/** @import { Call, Gateways } from "./gateways.js" */
import { AppendList } from "./append_list.js";
import { nameOf, pinTopics } from "./encode.js";
import { Refused, Unknown, exact, isRefused } from "./errors.js";
import { concat } from "./packed.js";
import { nextTurn, onAbort, waitFor } from "./signals.js";

/**
 * @typedef {object} Waiter One call of append().
 * @property {EncodedAppend} append
 * @property {AbortSignal | undefined} signal
 * @property {(committed: api.Committed) => void} resolve
 * @property {(error: unknown) => void} reject
 * @property {boolean} isSent
 *
 * @typedef {{waiters: Waiter[], bytes: number, joinedAt: number, isOpen: boolean, done?: Promise<void>}} Batch
 * @typedef {{producer?: Document}} Lane `producer` is the response to the opening, with `last_sequence` kept current.
 * @typedef {{producer: Document, sequence: number, outcome?: Document | "aborted" | "forgotten"}} Doubt a lost batch
 */

const LANES_MAX = 32;
const COMBINED_BYTES_MAX = 256 << 10; // more than in the other clients, because fetch() makes a request expensive
const CLOSE_MS = 1000; // how long close() waits for the cluster

/** @param {unknown} [cause] */
const aborted = (cause) =>
  new Refused({ code: "aborted", message: "the append was not committed and never will be" }, cause);

/**
 * Returns true if the gateway rejects a producer's key, as it does once its signing secret has changed.
 * @param {unknown} error @returns {error is Refused}
 */
const isKeyInvalid = (error) => isRefused(error, "denied") && error.details.parameter === "key";

/**
 * Returns `error` with the record or the condition of `append` in place of a line of the body, which no caller sees.
 * @param {unknown} error @param {EncodedAppend} append
 */
function withoutLineNumber(error, { count }) {
  if (!(error instanceof Refused)) return error;
  const message = error.message.replace(/^line (\d+):/, (_, line) =>
    (line > count ? `condition ${line - count}:` : `record ${line}:`));
  return message === error.message ? error : new Refused({ ...error.details, code: error.code, message });
}

/**
 * Returns the result for `count` records that follow `offset` others in the batch that `document` describes.
 * @param {Document} document @param {number} offset @param {number} count @returns {api.Committed}
 */
function selectRecords({ first_lsn: lsn, first_position: position, repeated }, offset, count) {
  const add = (/** @type {number?} */ first, /** @type {number} */ index) => (first ? exact(first + index) : null);
  const last = offset + count - 1;
  return {
    firstLsn: add(lsn, offset), lastLsn: add(lsn, last), count,
    firstPosition: add(position, offset), lastPosition: add(position, last), isRepeated: repeated === true,
  };
}

export class Appender {
  #gateways;
  #topicIds;
  #list;
  /** @type {Map<string, Batch>} the last unfinished batch of each subject since the barrier */
  #last = new Map();
  /** @type {Promise<void> | undefined} the end of the last batch with `expect_lsn`, which keeps its order with all */
  #barrier;
  /** @type {Lane[]} */
  #idleLanes = Array.from({ length: LANES_MAX }, () => ({}));
  /** @type {((lane: Lane) => void)[]} */
  #laneWaiters = [];
  /** @type {Set<Doubt>} the batches that may still be committed */
  #doubts = new Set();
  /** @type {WeakMap<Unknown, (signal?: AbortSignal) => Promise<api.Committed>>} */
  #resolvers = new WeakMap();
  /** @type {Set<Promise<unknown>>} the tails that are determining their start */
  #starts = new Set();
  #progressAt = 0; // when the cluster last decided on a batch

  /** @param {Gateways} gateways @param {Map<string, number>} topicIds */
  constructor(gateways, topicIds) {
    this.#gateways = gateways;
    this.#topicIds = topicIds;
    this.#list = new AppendList(gateways);
  }

  /** @param {EncodedAppend} append @param {AbortSignal} [signal] @returns {Promise<api.Committed>} */
  append(append, signal) {
    if (signal?.aborted) throw aborted(signal.reason);
    let waiter = /** @type {Waiter} */ ({});
    /** @type {Promise<api.Committed>} */
    const outcome = new Promise((resolve, reject) => {
      waiter = { append, signal, resolve, reject, isSent: false };
    });
    this.#enqueue(waiter);
    if (!signal) return outcome;

    // A batch that has been sent continues without this caller, because it may have the records of others.
    return new Promise((resolve, reject) => {
      const release = onAbort([signal], (reason) => {
        if (!waiter.isSent) return reject(aborted(reason));
        const unknown = new Unknown(reason, "call resolve()");
        const resolveLater = (/** @type {AbortSignal=} */ later) =>
          outcome.catch((error) => (error instanceof Unknown ? this.resolve(error, later) : Promise.reject(error)));
        this.#resolvers.set(unknown, resolveLater);
        reject(unknown);
      });
      outcome.then(resolve, reject).finally(release);
    });
  }

  /** Holds back appends until a tail has found its start, or has failed to. @param {Promise<void>} started */
  sendAfter(started) {
    const remove = () => this.#starts.delete(settled);
    /** @type {Promise<unknown>} */
    const settled = started.then(remove, remove);
    this.#starts.add(settled);
  }

  /** @param {Unknown} unknown @param {AbortSignal} [signal] */
  async resolve(unknown, signal) {
    const resolver = this.#resolvers.get(unknown);
    try {
      const committed = resolver && (await waitFor(resolver(signal), Infinity, [signal]));
      if (committed) return committed;
    } catch (error) {
      if (!signal?.aborted) throw error;
    }
    throw unknown;
  }

  /** Waits for all appends, and then frees the producers' slots in the cluster. */
  async close() {
    await Promise.all(this.#listUnfinished());
    await Promise.allSettled(this.#idleLanes.splice(0).map(({ producer }) => {
      if (!producer) return null;
      const call = this.#gateways.startCall([], performance.now() + CLOSE_MS);
      const query = { key: producer.key, epoch: producer.epoch };
      return this.#gateways.request(call, { method: "DELETE", path: `/v1/producers/${producer.id}`, query });
    }));
  }

  #listUnfinished(subjects = [...this.#last.keys()]) {
    return [this.#barrier, ...subjects.map((subject) => this.#last.get(subject)?.done)];
  }

  /** @param {Waiter} waiter */
  #enqueue(waiter) {
    const { query, body, subjects, canCombine } = waiter.append;
    const last = this.#last.get(subjects[0]), first = last?.waiters[0].append;
    const isAlike = canCombine && first?.query.format === query.format && first.query.topic === query.topic;
    if (isAlike && last?.isOpen && last.bytes + body.length <= COMBINED_BYTES_MAX) {
      last.waiters.push(waiter);
      last.bytes += body.length;
      last.joinedAt = performance.now();
      return;
    }

    /** @type {Batch} */
    const batch = { waiters: [waiter], bytes: body.length, joinedAt: performance.now(), isOpen: canCombine };
    batch.done = this.#run(batch, query.expect_lsn ? this.#listUnfinished() : this.#listUnfinished(subjects));
    if (query.expect_lsn) {
      this.#barrier = batch.done;
      this.#last.clear();
    } else {
      for (const subject of subjects) this.#last.set(subject, batch);
    }
  }

  /** @param {Batch} batch @param {unknown[]} earlier the promises of the batches that must end first */
  async #run(batch, earlier) {
    // The timeout starts once the caller yields, which a loop over a large input may not do for a long time.
    await nextTurn();
    batch.joinedAt = performance.now();
    if (earlier.some(Boolean)) await Promise.all(earlier).then(nextTurn);

    /** @type {Lane} */
    const lane = this.#idleLanes.pop() ?? (await new Promise((resolve) => this.#laneWaiters.push(resolve)));

    batch.isOpen = false;
    await this.#send(batch.waiters, lane, batch.joinedAt);

    const next = this.#laneWaiters.shift();
    if (next) next(lane);
    else this.#idleLanes.push(lane);
    for (const subject of batch.waiters[0].append.subjects) {
      if (this.#last.get(subject) === batch) this.#last.delete(subject);
    }
  }

  /**
   * Gives each of the `waiters` its outcome. Their timeout counts from `calledAt` or from the cluster's last progress,
   * so a long queue fails only in an outage, and then all at once.
   *
   * The batch states the known IDs of its topics, so that a retry cannot create a topic again after its deletion.
   * @param {Waiter[]} waiters @param {Lane} lane @param {number} calledAt
   */
  async #send(waiters, lane, calledAt, topicIds = this.#topicIds) {
    const deadline = Math.max(calledAt, this.#progressAt) + this.#gateways.timeoutMs;
    const pins = pinTopics(waiters[0].append, topicIds);
    const shared = waiters.every(({ signal }) => signal === waiters[0].signal) ? waiters[0].signal : undefined;
    const hasOldKey = Boolean(lane.producer); // Gateways with different secrets can reject every new key too.
    try {
      await this.#prepare(lane, !waiters[0].append.query.id, deadline, shared).catch((error) => {
        if (!shared?.aborted) throw error;
      });
      for (const { signal, reject } of waiters) if (signal?.aborted) reject(aborted(signal.reason));
      waiters = waiters.filter(({ signal }) => !signal?.aborted);
      if (waiters.length === 0) return;

      await this.#commit(waiters, lane, deadline, pins);
      this.#progressAt = performance.now();
    } catch (error) {
      if (isRefused(error, "expired", "fenced", "out_of_order") || (hasOldKey && isKeyInvalid(error))) {
        lane.producer = undefined;
        await this.#send(waiters, lane, calledAt);
      } else if (isRefused(error, "no_topic") && (pins.topicId || pins.lines)) {
        await this.#send(waiters, lane, calledAt, new Map());
      } else if (isRefused(error, "bad_input", "too_large") && waiters.length > 1 && waiters[0].isSent) {
        // One record must not fail the appends of other callers.
        await this.#send(waiters.slice(0, waiters.length >> 1), lane, performance.now());
        await this.#send(waiters.slice(waiters.length >> 1), lane, performance.now());
      } else {
        if (isRefused(error, "condition_failed", "key_changed", "id_reused")) this.#progressAt = performance.now();
        for (const { append, reject } of waiters) reject(withoutLineNumber(error, append));
      }
    }
  }

  /**
   * Ensures that no earlier batch can be committed after the next one, and opens the lane's producer if necessary.
   * @param {Lane} lane @param {boolean} needsProducer @param {number} deadline @param {AbortSignal} [signal]
   */
  async #prepare(lane, needsProducer, deadline, signal) {
    if (performance.now() >= deadline) {
      throw new Refused({ code: "unavailable", message: "timed out waiting for earlier appends" });
    }

    if (this.#starts.size > 0 && !(await waitFor(Promise.all(this.#starts), deadline - performance.now(), [signal]))) {
      throw new Refused({ code: "unavailable", message: "timed out waiting for a tail to find its start" });
    }

    // Moving a batch to the end of the set makes concurrent lanes fence different ones.
    while (this.#doubts.size > 0) {
      const [doubt] = this.#doubts;
      this.#doubts.delete(doubt);
      this.#doubts.add(doubt);
      await this.#fence(doubt, this.#gateways.startCall([signal], deadline));
    }

    if (!needsProducer || lane.producer) return;
    const call = this.#gateways.startCall([signal], deadline);
    lane.producer = await this.#gateways.request(call, { method: "POST", path: "/v1/producers" });
  }

  /**
   * Sends one batch, and resolves its `waiters` or rejects them with Unknown. Throws only if nothing was appended.
   * @param {Waiter[]} waiters @param {Lane} lane @param {number} deadline @param {Pins} pins
   */
  async #commit(waiters, lane, deadline, { topicId, lines }) {
    const query = { ...waiters[0].append.query, topic_id: topicId };
    const parts = waiters.map(({ append }) => append.body).concat(lines ?? []);
    const producer = query.id ? undefined : lane.producer, sequence = producer && producer.last_sequence + 1;
    const call = this.#gateways.startCall([], deadline);
    for (const waiter of waiters) waiter.isSent = true;

    try {
      const document = await this.#list.send(
        call, { ...query, producer: producer?.id, key: producer?.key, epoch: producer?.epoch, sequence },
        parts.length > 1 ? concat(parts) : parts[0]);
      if (producer) producer.last_sequence = sequence;
      this.#report(waiters, { ...document, repeated: !producer && document.repeated });
    } catch (error) {
      // A browser or a proxy can repeat a request unnoticed. If the topic was deleted in between, the repetition counts
      // as another batch, so nothing can tell which batch has the number.
      const isReused = isRefused(error, "sequence_reused");
      if ((error instanceof Refused && !call.isLost && !isReused) || isRefused(error, "id_reused")) throw error;

      if (producer) lane.producer = undefined;
      if (producer && !isReused) return this.#settle(waiters, { producer, sequence }, call, error);
      const hint = `resolve() cannot find out; ${producer ? "read the log" : "repeat the append with the same ID"}`;
      for (const { reject } of waiters) reject(new Unknown(error, hint));
    }
  }

  /**
   * Like #commit(), for a batch that has failed with `error` after a lost attempt.
   * @param {Waiter[]} waiters @param {Doubt} doubt @param {Call} call @param {unknown} error
   */
  async #settle(waiters, doubt, call, error) {
    this.#doubts.add(doubt);
    await this.#fence(doubt, call).catch(() => {});
    if (doubt.outcome === "aborted") throw error;
    if (typeof doubt.outcome === "object") return this.#report(waiters, doubt.outcome);

    let next = 0;
    for (const { append, reject } of waiters) {
      const unknown = new Unknown(error, "call resolve()"), offset = next;
      next += append.count;
      this.#resolvers.set(unknown, async (signal) => {
        // A refusal of this request says nothing about the append.
        if (!doubt.outcome) await this.#fence(doubt, this.#gateways.startCall([signal])).catch(() => {});
        if (doubt.outcome === "aborted") throw aborted();
        if (typeof doubt.outcome !== "object") throw unknown;
        return selectRecords(doubt.outcome, offset, append.count);
      });
      reject(unknown);
    }
  }

  /** Ends the producer's epoch, which makes the outcome of its batch final. @param {Doubt} doubt @param {Call} call */
  async #fence(doubt, call) {
    const { producer: { id, key, epoch }, sequence } = doubt;
    let lastSequence;
    try {
      const request = { method: "POST", path: "/v1/producers", query: { id, key, epoch } };
      lastSequence = (await this.#gateways.request(call, request)).last_sequence;
    } catch (error) {
      // Nobody else appends as an anonymous producer, so any newer epoch will do. Without a valid key, the outcome
      // stays unknown, and waiting for it would stop all appends forever.
      if (!isRefused(error, "fenced", "not_found") && !isKeyInvalid(error)) throw error;
      lastSequence = error.details.lastSequence;
    }

    if (lastSequence >= sequence) {
      doubt.outcome = await this.#gateways.request(call, { path: `/v1/producers/${id}`, query: { sequence } });
    }
    doubt.outcome ??= lastSequence === undefined ? "forgotten" : "aborted";
    this.#doubts.delete(doubt);
  }

  /** @param {Waiter[]} waiters @param {Document} document describes their committed batch */
  #report(waiters, document) {
    if (document.topic_id) this.#topicIds.set(nameOf(document.topic), document.topic_id);
    for (const { name, id } of document.topics ?? []) this.#topicIds.set(nameOf(name), id);

    let offset = 0;
    for (const { append, resolve } of waiters) {
      resolve(selectRecords(document, offset, append.count));
      offset += append.count;
    }
  }
}
