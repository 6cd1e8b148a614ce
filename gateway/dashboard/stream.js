// Receives the updates of `GET /v1/watch`, and finds out why they have stopped. EventSource cannot send a token, so
// this module parses the stream itself.
/** @import {ApiError} from "./api.js" */
import {Task, readParts, request} from "./api.js";

const kProbeAfterMs = 2000, kProbeTimeoutMs = 2000;
const kStaleMs = 3500;  // the gateway sends an update every second unless no member responds
const kStreamIdleMs = 20000;  // reopen a silent stream; its heartbeat interval is 15 s
const kHiddenMs = 60000;

/**
 * @typedef {object} Listener
 * @property {() => void} onOpen
 * @property {(name: string, update: any) => void} onUpdate
 * @property {(error: ApiError) => void} onDenied
 */

/** What the last probe has found. */
export const connection = {isReachable: true, problem: ""};

const stream = new Task(), probe = new Task();
let updatedAt = performance.now(), heardAt = 0, hasBegun = false, refusal = "";

/** Returns for how long the page has had no evidence that its data is current. */
export const idleMs = () => performance.now() - updatedAt;
export const isStale = () => idleMs() > kStaleMs;

/** @param {Listener} listener */
function open(listener) {
  heardAt = performance.now();
  hasBegun = false;
  stream.start(async (signal) => {
    const response = await request("v1/watch", signal);
    hasBegun = true;
    refusal = "";
    listener.onOpen();
    await readParts(response, "\n\n", (frame) => {
      heardAt = performance.now();
      updatedAt = heardAt;
      const [name, data] = frame.split("\n");
      if (name.startsWith("event: ")) listener.onUpdate(name.slice(7), JSON.parse(data.slice(6)));
    });
  }, (error) => {
    refusal = error.status === 0 ? "" : error.message;
    if (error.status === 401 || error.status === 403) listener.onDenied(error);
  });
}

/**
 * Opens the stream, and gives it the usual time for its first update.
 * @param {Listener} listener
 */
export function connect(listener) {
  updatedAt = performance.now();
  open(listener);
}

async function probeGateway() {
  await request("healthz", AbortSignal.timeout(kProbeTimeoutMs));

  if (stream.isRunning && hasBegun) updatedAt = performance.now();
  connection.isReachable = true;
  connection.problem = `The gateway is reachable, but sends no updates${refusal ? ": " + refusal : " yet"}.`;
}

/**
 * Checks a stream that has been silent. The stream is also silent when the cluster does not change, so /healthz shows
 * whether the gateway is alive. The stream can still be dead because of a proxy or a lost connection.
 * @param {Listener} listener
 */
export async function checkStream(listener) {
  if (idleMs() <= kProbeAfterMs || probe.isRunning) return;
  if (!stream.isRunning || performance.now() - heardAt > kStreamIdleMs) open(listener);
  await probe.start(probeGateway, () => {
    connection.isReachable = false;
    connection.problem = `The gateway at ${location.host} is not responding.`;
  });
}

/**
 * Makes a hidden tab release its connection after a minute, because all tabs share the browser's six connections.
 * @param {Listener} listener
 */
export function releaseWhileHidden(listener) {
  let timer = 0;
  document.onvisibilitychange = () => {
    clearTimeout(timer);
    if (document.hidden) timer = window.setTimeout(() => stream.stop(), kHiddenMs);
    else if (!stream.isRunning) connect(listener);
  };
}
