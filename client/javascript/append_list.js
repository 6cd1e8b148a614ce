// Sends the batches of several lanes in one POST /v1/appends.
//
// That request is only the first attempt of each batch. A batch that needs more continues with ordinary requests. Even
// a single batch uses the list, because a browser makes a preflight request for each new URL.

/** @import { Document } from "./errors.js" */
/** @import { Call, Gateways, Query, Request } from "./gateways.js" */
import { toBytes } from "./encode.js";
import { Failure, lostResponse } from "./errors.js";
import { encodeQuery } from "./gateways.js";
import { concat } from "./packed.js";
import { nextTurn } from "./signals.js";

/**
 * @typedef {object} Item
 * @property {Call} call
 * @property {Request} request the ordinary request for the batch
 * @property {Uint8Array[]} parts
 * @property {number} bytes
 * @property {(document: Document | Promise<Document>) => void} resolve
 * @property {(error: unknown) => void} reject
 */

const BODY_BYTES_MAX = 64 << 10; // the gateway's limit
const REQUESTS_MAX = 2; // Batches accumulate while this many requests are in flight.

export class AppendList {
  #gateways;
  /** @type {Item[]} */
  #queue = [];
  #requestCount = 0;

  /** @param {Gateways} gateways */
  constructor(gateways) {
    this.#gateways = gateways;
  }

  /**
   * Like Gateways.request() for POST /v1/records.
   * @param {Call} call @param {Query} query @param {Uint8Array<ArrayBuffer>} body
   */
  send(call, query, body) {
    const request = { method: "POST", path: "/v1/records", query, body };
    const line = toBytes(`${body.length} ${encodeQuery(query)}\n`), bytes = line.length + body.length;
    if (bytes > BODY_BYTES_MAX) return this.#gateways.request(call, request);

    return this.#gateways.request(call, request, new Promise((resolve, reject) => {
      this.#queue.push({ call, request, parts: [line, body], bytes, resolve, reject });
      if (this.#requestCount < REQUESTS_MAX) this.#drain();
    }));
  }

  async #drain() {
    this.#requestCount++;
    for (await nextTurn(); this.#queue.length > 0; await nextTurn()) {
      let count = 0;
      for (let room = BODY_BYTES_MAX; this.#queue[count]?.bytes <= room; count++) room -= this.#queue[count].bytes;
      await this.#exchange(this.#queue.splice(0, count));
    }
    this.#requestCount--;
  }

  /** @param {Item[]} items */
  async #exchange(items) {
    const shared = this.#gateways.startCall([], Math.min(...items.map(({ call }) => call.deadline)));
    const body = concat(items.flatMap(({ parts }) => parts));
    try {
      /** @type {{results?: Document[]}} */
      const { results } = await this.#gateways.attempt(shared, { method: "POST", path: "/v1/appends", body });
      const isValid = results?.length === items.length &&
        results.every(({ item, status, error }, index) => item === index + 1 && (status === 200) === !error);
      if (!isValid) throw lostResponse(`the response from ${shared.url} is invalid`);

      for (const [index, result] of results.entries()) {
        const { status, error, retry_after_s: retryAfterS } = result;
        if (error) items[index].reject(new Failure(status, error, { isFromGateway: true, retryAfterS }));
        else items[index].resolve(result);
      }
    } catch (error) {
      // A final refusal of the entire request, such as a proxy's limit on its size, need not apply to any one batch.
      const isFinal = error instanceof Failure && !error.isTemporary && !error.isLost;
      for (const { call, request, resolve, reject } of items) {
        if (isFinal) resolve(this.#gateways.attempt(call, request));
        else reject(error);
      }
      if (isFinal) return;
    }
    for (const { call } of items) Object.assign(call, { url: shared.url, attemptMs: shared.attemptMs });
  }
}
