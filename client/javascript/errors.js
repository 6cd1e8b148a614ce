// The errors of the public API, and the rule that decides what a failed attempt says about its request.
//
// A Failure never leaves the library. gateways.js either repeats the request or throws the Failure's refusal, and notes
// whether any attempt was lost. Only a refusal without a lost attempt proves that a change has not taken effect.

/** @typedef {{[field: string]: any}} Document A JSON object of the HTTP API. */

export class RaftdError extends Error {
  name = "RaftdError";

  /** @param {Document} error has the fields of an error response @param {unknown} [cause] */
  constructor({ code, message, hint, ...fields }, cause) {
    super(hint ? `${message} (${hint})` : message, cause ? { cause } : {});
    /** @type {string} */
    this.code = code;
    /** @type {Document} */
    this.details = {};
    for (const [name, value] of Object.entries(fields)) {
      this.details[name.replace(/_(.)/g, (_, letter) => letter.toUpperCase())] = value;
    }
  }
}

export class Refused extends RaftdError {
  name = "Refused";
}

export class Unknown extends RaftdError {
  name = "Unknown";

  /** @param {unknown} cause @param {string} hint */
  constructor(cause, hint) {
    const why = cause instanceof Error ? cause.message : cause;
    super({ code: "unknown_outcome", message: `the outcome is unknown: ${why}`, hint }, cause);
  }
}

/** @param {unknown} error @param {...string} codes @returns {error is Refused} */
export const isRefused = (error, ...codes) => error instanceof Refused && codes.includes(error.code);

/** One attempt that has failed. */
export class Failure extends Error {
  /**
   * A proxy may respond with 503 after it has forwarded the request, so only a gateway's own 503 or 507 is certain.
   * @param {number} status @param {Document} error
   * @param {{isFromGateway?: boolean, retryAfterS?: number}} [response]
   */
  constructor(status, error, { isFromGateway = false, retryAfterS = 0 } = {}) {
    super(error.message);
    this.status = status;
    this.retryAfterMs = 1000 * retryAfterS || 0;
    this.isTemporary = status >= 500 || status === 429;
    const hadNoEffect = isFromGateway && (status === 503 || status === 507);
    this.isLost = status === 424 || (status >= 500 && !hadNoEffect);
    this.refusal = new Refused({ ...error, ...translate(error) });
  }
}

/** Returns the fields of a gateway's `error` that would mislead a caller of this library. @param {Document} error */
function translate({ code, message, gap_lsn: gapLsn }) {
  if (code === "unknown_outcome") return { code: "unavailable" };
  if (gapLsn) return { hint: "pass allowGaps to tail() or consume() to skip deleted records" };
  if (code === "trimmed") return { hint: 'pass start: "first" to tail() or skipTrimmed to consume() to skip a loss' };

  // `not_found` would mean that a key has no value, or that a cursor does not exist.
  const isWrongUrl = code === "not_found" && message.startsWith("unknown path");
  return isWrongUrl ? { code: "bad_input", hint: "check the path in the gateway's URL" } : {};
}

/** Returns the Failure for a response that is missing, incomplete or invalid. @param {string} message */
export const lostResponse = (message) => new Failure(502, { code: "unavailable", message });

/** Returns the Failure for a request that has reached no gateway. @param {string} message */
export const notSent = (message) => new Failure(503, { code: "unavailable", message }, { isFromGateway: true });

/** Returns the Failure for an error status, which may come from a proxy. @param {Response} response */
export async function readFailure(response) {
  const { status, headers, url } = response;
  const retryAfterS = Number(headers.get("Retry-After"));
  const document = parseDocument(await response.text());
  if (document?.error) return new Failure(status, document.error, { isFromGateway: true, retryAfterS });

  const codes = { 401: "denied", 403: "denied", 407: "denied", 413: "too_large", 429: "busy" };
  const code = /** @type {Document} */ (codes)[status] ?? (status >= 500 ? "unavailable" : "proxy");
  const message = `HTTP status ${status} from ${url.split("?")[0]}, which is not a raftd gateway`;
  return new Failure(status, { code, message }, { retryAfterS });
}

/** Returns the Failure for an exception of fetch(). @param {string} url @param {any} error */
export function toFailure(url, error) {
  // Only Node.js reports a cause. In a browser, any request may have been sent.
  const { code = "", syscall, message } = error?.cause ?? error ?? {};
  const why = `no response from ${url}: ${message || code}`;
  if (/CERT|UNABLE_TO_VERIFY/.test(code)) {
    return new Failure(400, { code: "untrusted", message: why, hint: "set NODE_EXTRA_CA_CERTS to clients-ca.pem" });
  }
  if (code === "ERR_SSL_WRONG_VERSION_NUMBER") {
    return new Failure(400, { code: "bad_input", message: `${url} does not use TLS`, hint: "use http://" });
  }
  return code === "ECONNREFUSED" || ["connect", "getaddrinfo"].includes(syscall) ? notSent(why) : lostResponse(why);
}

/** Returns `number`, or throws RangeError if it may have been rounded. @param {number} number */
export function exact(number) {
  if (number <= Number.MAX_SAFE_INTEGER) return number;
  throw new RangeError(`the cluster has reported a number near ${number}, which JavaScript cannot hold exactly`);
}

/** Like JSON.parse(), but throws RangeError instead of rounding anything but a size or a time. @param {string} text */
export function parseExactly(text) {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  return JSON.parse(text, (name, value) => (Number.isInteger(value) && !/bytes|_ms/.test(name) ? exact(value) : value));
}

/** Returns the document in `text`, or null if it is not a gateway's. @param {string} text @returns {Document?} */
export function parseDocument(text) {
  try {
    const document = parseExactly(text);
    return document?.schema ? document : null;
  } catch (error) {
    if (error instanceof SyntaxError) return null;
    throw error;
  }
}
