// Waits that several AbortSignals can end.
//
// Node.js 18 lacks AbortSignal.any(), and Node.js warns if a signal has more than ten listeners. Each signal therefore
// gets one listener, however many calls share it.

/** @typedef {(AbortSignal | undefined)[]} Signals */

const TIMER_MS_MAX = 2 ** 31 - 1; // A longer timer expires at once, and Node.js warns of a negative one.

/** @type {WeakMap<AbortSignal, Set<(reason: unknown) => void>>} */
const actions = new WeakMap();

/**
 * Calls `action` once when one of the `signals` is aborted from now on. Returns a function that cancels this.
 * @param {Signals} signals @param {(reason: unknown) => void} action
 */
export function onAbort(signals, action) {
  const release = () => signals.forEach((signal) => signal && actions.get(signal)?.delete(run));
  const run = (/** @type {unknown} */ reason) => {
    release();
    action(reason);
  };

  for (const signal of signals) {
    if (!signal) continue;
    if (!actions.has(signal)) {
      actions.set(signal, new Set());
      signal.addEventListener("abort", () => actions.get(signal)?.forEach((each) => each(signal.reason)));
    }
    actions.get(signal)?.add(run);
  }
  return release;
}

/** @param {Signals} signals */
export function throwIfAborted(signals) {
  for (const signal of signals) signal?.throwIfAborted();
}

/**
 * Returns the result of `promise`, or undefined after `limitMs`. Throws the reason of a signal that is aborted first.
 * @template T @param {Promise<T> | null} promise @param {number} limitMs @param {Signals} signals
 * @returns {Promise<T | undefined>}
 */
export function waitFor(promise, limitMs, signals) {
  let timer = /** @type {any} */ (0), release = () => {};
  return new Promise((resolve, reject) => {
    promise?.then(resolve, reject);
    throwIfAborted(signals);
    release = onAbort(signals, reject);
    if (limitMs < Infinity) timer = setTimeout(resolve, Math.min(Math.max(limitMs, 0), TIMER_MS_MAX));
  }).finally(() => {
    clearTimeout(timer);
    release();
  });
}

/** @param {number} durationMs @param {Signals} signals */
export const sleep = (durationMs, signals) => waitFor(null, durationMs, signals);

/** Lets the callers that are ready run first. A timer would take a millisecond, and a second in a hidden page. */
export const nextTurn = () => new Promise((resolve) => (globalThis.setImmediate ?? queueMicrotask)(() => resolve(0)));
