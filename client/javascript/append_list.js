// Sends the batches of several lanes in one POST /v1/appends.
//
// That request is only the first attempt of each batch. A batch that needs more continues with ordinary requests. Even
// a single batch uses the list, because a browser makes a preflight request for each new URL.

/** @import { Document } from "./errors.js" */
/** @import { Call, Gateways, Query, Request } from "./gateways.js" */
import { toBytes } from "./encode.js";
import { Failure, lostResponse, notSent } from "./errors.js";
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
// Batches accumulate while this many requests are in flight. That also keeps a slow link from being divided among so
// many uploads that all of them time out.
const REQUESTS_MAX = 2;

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
    return this.#gateways.request(call, request, new Promise((resolve, reject) => {
      this.#queue.push({ call, request, parts: [line, body], bytes, resolve, reject });
      if (this.#requestCount < REQUESTS_MAX) this.#drain();
    }));
  }

  async #drain() {
    this.#requestCount++;
    for (await nextTurn(); this.#queue.length > 0; await nextTurn()) {
      const items = this.#popItems();
      if (items.length === 0) continue;
      try {
        const [{ call, request, bytes, resolve }] = items;
        if (bytes > BODY_BYTES_MAX) resolve(await this.#gateways.attempt(call, request));
        else await this.#sendList(items);
        for (const waiting of this.#queue) waiting.call.deadline = performance.now() + this.#gateways.timeoutMs;
      } catch (error) {
        for (const { reject } of items) reject(error);
      }
    }
    this.#requestCount--;
  }

  /** Removes the items for one request, and fails those that have no time left, which keeps their outcome certain. */
  #popItems() {
    const items = [];
    for (let room = BODY_BYTES_MAX; this.#queue.length > 0; this.#queue.shift()) {
      const [item] = this.#queue;
      if (items.length > 0 && item.bytes > room) break;
      room -= item.bytes;
      if (performance.now() < item.call.deadline) items.push(item);
      else item.reject(notSent("timed out waiting for earlier appends"));
    }
    return items;
  }

  /** @param {Item[]} items */
  async #sendList(items) {
    const call = this.#gateways.startCall([], Math.min(...items.map((item) => item.call.deadline)));
    const body = concat(items.flatMap(({ parts }) => parts));
    /** @type {Document[] | undefined} */
    let results;
    try {
      ({ results } = await this.#gateways.attempt(call, { method: "POST", path: "/v1/appends", body }));
    } catch (error) {
      // A final refusal of the entire request, such as a proxy's limit on its size, need not apply to any one batch.
      if (!(error instanceof Failure) || error.isTemporary || error.isLost) throw error;
      for (const item of items) item.resolve(this.#gateways.attempt(item.call, item.request));
      return;
    } finally {
      for (const item of items) item.call.url ??= call.url; // for failover
    }

    const isValid = results?.length === items.length &&
      results.every(({ item, status, error }, index) => item === index + 1 && (status === 200) === !error);
    if (!results || !isValid) throw lostResponse(`the response from ${call.url} is invalid`);
    for (const [index, result] of results.entries()) {
      const { status, error, retry_after_s: retryAfterS } = result;
      if (error) items[index].reject(new Failure(status, error, { isFromGateway: true, retryAfterS }));
      else items[index].resolve(result);
    }
  }
}
