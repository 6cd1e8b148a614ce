// Chooses the gateway for each request, binds a Log to one cluster, and retries and fails over.
//
// Once the cluster's ID is known, each request states it, so a gateway of another cluster refuses the request before
// any effect. Timers and connections are in use only while a request waits, so an idle Log lets Node.js exit.
// errors.js interprets the failures.

/** @import { Document } from "./errors.js" */
/** @import { Signals } from "./signals.js" */
import { Failure, Refused, lostResponse, notSent, parseDocument, readFailure, toFailure } from "./errors.js";
import { ReadQueue } from "./read_queue.js";
import { onAbort, sleep, throwIfAborted, waitFor } from "./signals.js";

/**
 * @typedef {{[name: string]: string | number | boolean | Uint8Array | undefined}} Query
 * @typedef {{method?: string, path: string, query?: Query, body?: Uint8Array<ArrayBuffer>, type?: string}} Request
 *
 * @typedef {object} Call The state of a request across its attempts.
 * @property {number} deadline by performance.now()
 * @property {Signals} signals
 * @property {number} attemptMs how long a gateway may be silent before the next one is tried
 * @property {number} pauseMs before the next attempt
 * @property {boolean} isLost whether an attempt may have taken effect without reporting it
 * @property {Set<string | undefined>} foreign the gateways that have named another cluster since the last success
 * @property {string} [url] the gateway of the last attempt
 */

const ATTEMPT_MS_MIN = 100;
const ATTEMPT_MS_MAX = 12_000; // A gateway gives up after 10 s without progress.
const STREAM_IDLE_MS = 40_000; // A stream has a heartbeat every 15 s.
const CHECK_MS_MIN = 1000, CHECK_MS_MAX = 4000; // the silence before each health check
const PAUSE_MS_MIN = 50, PAUSE_MS_MAX = 1000;
const SMALL_BODY_BYTES_MAX = 64 << 10;
const BYTES_PER_MS_MIN = 8.192; // A slower transfer counts as stopped.
// The progress of a commit may be another client's, so it must not keep a lost request waiting forever. The limit is
// two copies of a full batch.
const COMMIT_BYTES_MAX = 8 << 20;
const CLUSTER_HEADER = "Raftd-Cluster";

/** @param {Query} query */
export function encodeQuery(query) {
  const escape = (/** @type {number} */ byte) => {
    const character = String.fromCharCode(byte);
    return /[\w.~-]/.test(character) ? character : "%" + byte.toString(16).padStart(2, "0");
  };
  const pairs = [];
  for (const [name, value] of Object.entries(query)) {
    if (value === undefined) continue;
    pairs.push(`${name}=${typeof value === "object" ? Array.from(value, escape).join("") : encodeURIComponent(value)}`);
  }
  return pairs.join("&");
}

export class Gateways {
  #urls;
  #headers;
  #reads;
  #current = 0; // the index of the gateway that gets the next request
  #patienceMs = CHECK_MS_MIN; // how long a health check may take
  #needsComparison;
  /** @type {Promise<void> | null} */
  #comparison = null;
  #lifetime = new AbortController();

  /** @param {string[]} urls @param {{[name: string]: string}} headers @param {number} timeoutMs */
  constructor(urls, headers, timeoutMs) {
    this.#urls = urls;
    this.#headers = headers;
    this.#reads = new ReadQueue(timeoutMs);
    this.#needsComparison = urls.length > 1 && !headers[CLUSTER_HEADER];
    this.timeoutMs = timeoutMs;
  }

  /** @returns {string | undefined} */
  get cluster() {
    return this.#headers[CLUSTER_HEADER];
  }

  /** @param {Signals} signals @returns {Call} */
  startCall(signals = [], deadline = performance.now() + this.timeoutMs) {
    // A gateway that hangs must leave time for others.
    const attemptMs = Math.min(this.timeoutMs / Math.min(this.#urls.length, 3), ATTEMPT_MS_MAX);
    return { deadline, signals, attemptMs, pauseMs: PAUSE_MS_MIN, isLost: false, foreign: new Set() };
  }

  /**
   * Repeats `request` until it gets a final response, and returns its document. Throws Refused for an error or at the
   * deadline. The caller of a change must then consult `call.isLost`.
   * @param {Call} call @param {Request} request @param {Promise<Document>} first the first attempt
   */
  async request(call, request, first = this.attempt(call, request)) {
    for (let attempt = first; ; attempt = this.attempt(call, request)) {
      try {
        return await attempt;
      } catch (error) {
        await this.prepareRetry(call, error);
      }
    }
  }

  /** Makes one attempt, and returns its document or throws Failure. @param {Call} call @param {Request} request */
  async attempt(call, request) {
    const decoder = new TextDecoder();
    let text = "";
    for await (const block of this.stream(call, request)) text += decoder.decode(block, { stream: true });

    /** @type {Document?} */
    const document = text === "" && /PUT|DELETE/.test(request.method ?? "") ? {} : parseDocument(text);
    if (!document || document.error) throw lostResponse(`the response from ${call.url} is invalid`);
    return document;
  }

  /** Waits until `call` may be repeated after `error`, or throws. @param {Call} call @param {unknown} error */
  async prepareRetry(call, error) {
    if (!(error instanceof Failure)) throw error;
    call.isLost ||= error.isLost;
    throwIfAborted(call.signals);

    const isForeign = error.refusal.code === "wrong_cluster" && call.foreign.add(call.url).size < this.#urls.length;
    if ((isForeign || error.status >= 500) && call.url === this.#urls[this.#current]) {
      this.#current = (this.#current + 1) % this.#urls.length;
    }

    const pauseMs = Math.max(call.pauseMs, error.retryAfterMs);
    if (!(error.isTemporary || isForeign) || performance.now() + pauseMs >= call.deadline) throw error.refusal;
    call.pauseMs = Math.min(2 * call.pauseMs, PAUSE_MS_MAX);
    await sleep(pauseMs, call.signals);
  }

  /** Like attempt(), but yields the blocks of the body. @param {Call} call @param {Request} request */
  async *stream(call, { method = "GET", path, query = {}, body, type = "application/json" }) {
    throwIfAborted(call.signals);
    if (this.#needsComparison) await this.#awaitComparison(call);
    const leave = query.format === "packed" ? await this.#reads.enter(call) : () => {};
    const url = (call.url = this.#urls[this.#current]);

    // Some versions of Node.js stop watching a request's signal once its response has begun, so the reader is canceled
    // too. A signal must also free the connection while this generator is suspended.
    const link = new AbortController();
    /** @type {ReadableStreamDefaultReader<Uint8Array> | undefined} */
    let reader;
    const disconnect = () => (reader ? reader.cancel().catch(() => {}) : link.abort());
    const release = onAbort(call.signals, disconnect);

    try {
      throwIfAborted(call.signals);

      // A large upload gets all of the remaining time, because another attempt would start it again.
      const uploadBytes = body && body.length > SMALL_BODY_BYTES_MAX ? body.length : 0;
      const attemptMs = uploadBytes > 0 ? Infinity : call.attemptMs;
      const limitMs = Math.max(Math.min(attemptMs, call.deadline - performance.now()), ATTEMPT_MS_MIN);
      const sent = this.#fetch(`${url}${path}?${encodeQuery(query)}`, link.signal, method, body);
      const response = await this.#watch(sent, call, limitMs, method === "GET" ? undefined : { uploadBytes });
      leave(response.status < 500);

      // An error also tells the caller something about this cluster, such as a key's version.
      if (!this.cluster) this.checkCluster(response.headers.get(CLUSTER_HEADER));
      if (!response.ok) throw await this.#watch(readFailure(response), call, limitMs);

      reader = response.body?.getReader();
      this.checkCluster(response.headers.get(CLUSTER_HEADER));
      if (response.status !== 204 && !response.headers.get("Content-Type")?.startsWith(type)) {
        throw new Failure(502, { code: "proxy", message: `${url} is not a raftd gateway` });
      }
      call.foreign.clear();

      while (reader) {
        const { value } = await this.#watch(reader.read(), call, query.follow ? STREAM_IDLE_MS : call.attemptMs);
        if (!value) break;
        yield value;
      }
    } catch (error) {
      if (error instanceof Failure || error instanceof RangeError) throw error;
      throw toFailure(url, error);
    } finally {
      leave();
      release();
      disconnect();
    }
  }

  /** Ends a comparison that no call waits for any longer. */
  close() {
    this.#lifetime.abort();
  }

  /** Binds the Log to the cluster `id`, or throws Failure if it belongs to another one. @param {string?} id */
  checkCluster(id) {
    if (!id) return;
    const expected = (this.#headers[CLUSTER_HEADER] ??= id);
    if (id === expected) return;

    // A proxy has removed the header from the request, which may therefore have been executed.
    const message = `the gateway serves cluster ${id} instead of ${expected}`;
    throw new Failure(424, { code: "wrong_cluster", message });
  }

  /** @param {string} url @param {AbortSignal} signal @param {Uint8Array<ArrayBuffer>} [body] */
  #fetch(url, signal, method = "GET", body) {
    return fetch(url, { method, body, signal, headers: this.#headers, cache: "no-store", redirect: "error" });
  }

  /**
   * Returns the result of `promise`, or throws if the gateway hangs. Only a second request can tell that from a slow
   * request or an idle stream, because the kernel keeps the connections of a paused process open.
   *
   * For a `change`, the limit starts again whenever the gateway is healthy and a slow commit advances. fetch() hides
   * the progress of an upload, so that counts as advancing for as long as it would take at the minimum rate.
   * @template T @param {Promise<T>} promise @param {Call} call @param {number} limitMs
   * @param {{uploadBytes: number}} [change]
   */
  async #watch(promise, call, limitMs, change) {
    const start = performance.now(), canFailOver = this.#urls.length > 1;
    const result = promise.then((value) => ({ value }));
    let end = start + limitMs, checkMs = canFailOver || change ? CHECK_MS_MIN : Infinity;

    for (;;) {
      let found = await waitFor(result, Math.min(checkMs, end - performance.now()), call.signals);
      if (found) return found.value;
      if (checkMs === Infinity || end - performance.now() < ATTEMPT_MS_MIN) break;

      checkMs = Math.min(2 * checkMs, CHECK_MS_MAX);
      const check = new AbortController();
      // The check's own failure, such as an untrusted certificate, would wrongly say that the request had no effect.
      const health = this.#checkHealth(String(call.url), check.signal).catch(() => null).then((headers) => {
        if (canFailOver && !headers) throw new Error("the gateway has stopped responding");
        if (canFailOver && headers?.has("Raftd-Isolated")) throw new Error("the gateway is cut off from the cluster");
        if (!change || !headers) return undefined;

        const bytes = change.uploadBytes + (headers.has("Raftd-Advancing") ? COMMIT_BYTES_MAX : 0);
        if (performance.now() - start < bytes / BYTES_PER_MS_MIN) {
          end = performance.now() + limitMs;
          checkMs = CHECK_MS_MIN;
        }
        return undefined;
      });
      const first = Promise.race([result, health]);
      found = await waitFor(first, end - performance.now(), call.signals).finally(() => check.abort());
      if (found) return found.value;
    }

    call.attemptMs = Math.min(2 * call.attemptMs, STREAM_IDLE_MS); // The link may only be slow.
    throw new Error("timed out; the gateway may be down, or the cluster may have no quorum");
  }

  /**
   * Returns the headers of a gateway's response, or null if there is none. The patience follows the latest response and
   * doubles with each timeout, so that a slow link does not make all gateways unusable.
   * @param {string} url @param {AbortSignal} signal
   */
  async #checkHealth(url, signal) {
    const start = performance.now(), link = new AbortController();
    try {
      const response = await waitFor(this.#fetch(`${url}/healthz`, link.signal), this.#patienceMs, [signal]);
      const wantedMs = Math.max(2 * (performance.now() - start), CHECK_MS_MIN);
      this.#patienceMs = Math.min(wantedMs, ATTEMPT_MS_MAX);

      // Any other status will do, because a proxy may deny the path.
      return response && response.status < 500 ? response.headers : null;
    } catch (error) {
      const failure = toFailure(url, error);
      if (failure.isTemporary) return null;
      throw failure;
    } finally {
      link.abort();
    }
  }

  /** @param {Call} call */
  async #awaitComparison(call) {
    this.#comparison ??= this.#compareClusters();
    await waitFor(this.#comparison, call.deadline - performance.now(), call.signals);
    if (this.#needsComparison) throw notSent(`timed out waiting for ${this.#urls.join(" and ")}`);
  }

  /** Asks all gateways for their cluster. A majority does not decide, because the right cluster may be mostly down. */
  async #compareClusters() {
    const results = await Promise.allSettled(this.#urls.map((url) => this.#checkHealth(url, this.#lifetime.signal)));
    const answers = results.map((result) => (result.status === "fulfilled" ? result.value : null));
    const clusters = answers.map((headers) => headers?.get(CLUSTER_HEADER));

    // The rejected promise stays, so every later request fails in the same way.
    if (new Set(clusters.filter(Boolean)).size > 1) {
      const list = this.#urls.flatMap((url, index) => (clusters[index] ? `${url} serves ${clusters[index]}` : []));
      const message = `the URLs belong to different clusters: ${list.join(", ")}`;
      throw new Refused({ code: "wrong_cluster", message, hint: "remove the wrong URLs, or pass cluster" });
    }

    this.#comparison = null;
    if (!answers.some(Boolean)) {
      throw results.find((result) => result.status === "rejected")?.reason ??
        notSent(`no response from ${this.#urls.join(" or ")}`);
    }
    this.#needsComparison = false;
    this.#current = answers.findIndex(Boolean);
    this.checkCluster(clusters.find(Boolean) ?? null);
  }
}
