// Sends requests to the gateway's HTTP API, which is the dashboard's only source of data.
//
// A browser opens at most six connections to a host, and a request waits for many seconds during an outage. Every
// request therefore belongs to a Task, which has one request open at a time. The page has six tasks: the stream, its
// probe, the history, the side lists, the list of records and the open record.
/** @import {Failure} from "./types.js" */

/** A refresh that has run for this long is assumed to have lost its connection. */
const kStuckMs = 30000;

/** A request has failed. `status` is 0 if the response is missing or incomplete. */
export class ApiError extends Error {
  /** @param {number} status @param {Failure} failure */
  constructor(status, failure) {
    super(failure.message + (failure.hint ? ` (${failure.hint})` : ""));
    this.status = status;
    this.failure = failure;
  }
}

/** @returns {never} */
function failConnection() {
  throw new ApiError(0, {code: "", message: "the connection to the gateway has failed"});
}

/**
 * Returns a successful response, or throws an ApiError. With TLS, the gateway requires a token or a client certificate,
 * which the browser presents automatically.
 * @param {string} path @param {AbortSignal} signal
 */
export async function request(path, signal) {
  const token = sessionStorage.getItem("token");
  const headers = token ? {Authorization: "Bearer " + token} : undefined;
  const response = await fetch(path, {cache: "no-store", headers, signal}).catch(failConnection);
  if (response.ok) return response;

  const body = await response.json().catch(() => null);  // a proxy's error is not JSON
  throw new ApiError(response.status, body?.error ?? {code: "", message: `the status is ${response.status}`});
}

/** @param {string} path @param {AbortSignal} signal */
export const requestJson = async (path, signal) => (await request(path, signal)).json().catch(failConnection);

/** @param {Response} response */
export const readBytes = async (response) => new Uint8Array(await response.arrayBuffer().catch(failConnection));

/**
 * Calls `onPart` for each part of the body that ends with `separator`, as soon as that part has arrived.
 * @param {Response} response @param {string} separator @param {(part: string) => void} onPart
 */
export async function readParts(response, separator, onPart) {
  const reader = response.body?.getReader() ?? failConnection(), decoder = new TextDecoder();
  for (let rest = "";;) {
    const {value, done} = await reader.read().catch(failConnection);
    if (done) return;
    const parts = (rest + decoder.decode(value, {stream: true})).split(separator);
    rest = parts.pop() ?? "";
    for (const part of parts) onPart(part);
  }
}

/**
 * Rethrows `error` unless it is an ApiError, which a caller can ignore if it tries again later.
 * @param {unknown} error
 */
export function ignoreFailure(error) {
  if (!(error instanceof ApiError)) throw error;
}

/** Runs one sequence of requests at a time. */
export class Task {
  /** @type {AbortController | null} */
  #controller = null;
  #startedAt = 0;

  get isRunning() {
    return this.#controller !== null;
  }

  /** True if a periodic refresh may start, because the previous one has ended or is stuck. */
  get canRefresh() {
    return !this.isRunning || performance.now() - this.#startedAt > kStuckMs;
  }

  stop() {
    this.#controller?.abort();
    this.#controller = null;
  }

  /**
   * Aborts the current work, and starts `work`. Calls `onFailure` if a request fails before the work is aborted.
   * @param {(signal: AbortSignal) => Promise<void>} work @param {(error: ApiError) => void} [onFailure]
   */
  async start(work, onFailure) {
    this.stop();
    const controller = new AbortController();
    this.#controller = controller;
    this.#startedAt = performance.now();

    try {
      await work(controller.signal);
    } catch (error) {
      if (controller.signal.aborted) return;
      if (!(error instanceof ApiError)) throw error;
      onFailure?.(error);
    } finally {
      if (this.#controller === controller) this.stop();
    }
  }
}
