// Limits the number of reads that wait for the start of their response.
//
// fetch() opens a connection for each concurrent request, so a few thousand calls of get() would exhaust a gateway's
// connections and evict each other. A response that has begun does not count, because its reader may be waiting for
// another read. gateways.js makes the requests.

/** @import { Call } from "./gateways.js" */
import { notSent } from "./errors.js";
import { waitFor } from "./signals.js";

/** @typedef {{admit?: (isAdmitted: true) => void, isAdmitted?: boolean, next?: Waiter}} Waiter */

const READS_MAX = 64;

export class ReadQueue {
  #timeoutMs;
  #count = 0;
  #progressAt = -Infinity; // when a read last got a response
  /** @type {Waiter} precedes the first waiter in a linked list, because shift() is slow for a large array */
  #head = {};
  #tail = this.#head;

  /** @param {number} timeoutMs */
  constructor(timeoutMs) {
    this.#timeoutMs = timeoutMs;
  }

  /**
   * Waits until `call` may send its request, and returns a function that ends its turn and may be called again.
   * @param {Call} call
   */
  async enter(call) {
    if (this.#count < READS_MAX) this.#count++;
    else await this.#wait(call);

    let hasLeft = false;
    return (hasProgress = false) => {
      if (hasProgress) this.#progressAt = performance.now();
      if (!hasLeft) this.#admitNext();
      hasLeft = true;
    };
  }

  /** The progress of other reads extends the deadline, so a long queue fails only in an outage. @param {Call} call */
  async #wait(call) {
    /** @type {Waiter} */
    const waiter = {};
    const admission = new Promise((resolve) => {
      waiter.admit = resolve;
    });
    this.#tail.next = waiter;
    this.#tail = waiter;

    try {
      do {
        await waitFor(admission, call.deadline - performance.now(), call.signals);
        call.deadline = Math.max(call.deadline, this.#progressAt + this.#timeoutMs);
        if (performance.now() >= call.deadline) throw notSent("timed out waiting for earlier reads");
      } while (!waiter.isAdmitted);
    } catch (error) {
      waiter.admit = undefined;
      if (waiter.isAdmitted) this.#admitNext();
      throw error;
    }
  }

  #admitNext() {
    while (this.#head.next) {
      this.#head = this.#head.next;
      if (!this.#head.admit) continue;
      this.#head.isAdmitted = true;
      this.#head.admit(true);
      return;
    }
    this.#count--;
  }
}
