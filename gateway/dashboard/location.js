// Parses the target of a jump: a number, or a time in any form that the page prints. A time without a zone is in the
// browser's time zone, not in the gateway's. The gateway parses a Unix time, and any other form that has a zone.

const kDate = /^(?:(\d{4})-)?(\d\d?)-(\d\d?)(?:[T ]\s*|$)/i;
const kTime = /^(\d\d?):(\d\d)(?::(\d\d)(\.\d+)?)? ?(Z|[+-](?:[01]\d|2[0-3]):?[0-5]\d)?$/i;
const kGatewayTime = /^@\d+(\.\d+)?$|(\d:\d\d|T\d{6}).*(UTC|GMT|Z$|[+-]\d\d)/;
const kDuration = /(\d+(?:\.\d+)?) ?(ms|s|min|m|h|d|w|y)/g;
/** @type {Record<string, number>} */
const kUnitMs = {ms: 1, s: 1e3, m: 6e4, min: 6e4, h: 36e5, d: 864e5, w: 6048e5, y: 31536e6};

/** @param {number} ms */
const offsetAt = (ms) => new Date(ms).getTimezoneOffset() * kUnitMs.m;

/**
 * Returns the moment at which the browser's time zone shows what UTC shows at `utc`. Throws unless it is unique.
 * @param {number} utc
 */
function fromLocalTime(utc) {
  const offsets = new Set([offsetAt(utc - kUnitMs.d), offsetAt(utc + kUnitMs.d)]);
  const moments = [...offsets].map((offset) => utc + offset).filter((ms) => ms - offsetAt(ms) === utc);
  if (moments.length === 1) return moments[0];
  if (moments.length === 0) throw new RangeError("This time does not exist in your time zone.");
  const [one, other] = moments.map((ms) => new Date(ms).toISOString());
  throw new RangeError(`This time occurs twice in your time zone. Enter ${one} or ${other}.`);
}

/**
 * Returns the Unix milliseconds of a date, a time of day or both, or NaN if the text has another form.
 * @param {string} text
 */
function parseTime(text) {
  const now = new Date(), date = kDate.exec(text), time = kTime.exec(text.slice(date?.[0].length) || "0:00");
  if (!time) return NaN;

  const month = date ? +date[2] : now.getMonth() + 1, day = date ? +date[3] : now.getDate();
  const year = date?.[1] ? +date[1] : now.getFullYear();
  const [hours, minutes, seconds, fraction] = time.slice(1, 5).map((part) => Number(part ?? 0));
  const utc = Date.UTC(year, month - 1, day, hours, minutes, seconds, Math.round(fraction * 1000));

  // Date.UTC() carries a part that is too large into the next one.
  const isDate = new Date(Date.UTC(year, month - 1, day)).getUTCMonth() === month - 1;
  const isTime = hours < 24 && minutes < 60 && seconds < 60;
  if (!isDate || !isTime) throw new RangeError(`${text} is not a valid ${isDate ? "time" : "date"}.`);
  if (!time[5]) return fromLocalTime(utc);
  const zone = time[5].toUpperCase().replace(/(\d\d):?(\d\d)/, "$1:$2");
  return Date.parse(new Date(utc).toISOString().replace("Z", zone));
}

/**
 * Returns the value for the view's field `at`, or null for the newest records. A relative time becomes an absolute one,
 * so that a link keeps its meaning. Throws a RangeError with a message for the user.
 * @param {string} text
 */
export function parseLocation(text) {
  if (text === "end") return null;
  if (text === "first") return new Date(0).toISOString();
  const digits = text.replaceAll(",", "");
  if (/^[1-9]\d{0,14}$/.test(digits)) return digits;

  const parts = [...text.matchAll(kDuration)];
  const time = text.replace(/^@/, "");
  let ms = parseTime(time);
  if (Number.isNaN(ms) && kGatewayTime.test(text)) return "@" + time;
  if (parts.length > 0 && /^[-−]?\s*$/.test(text.replace(kDuration, "")))
    ms = parts.reduce((rest, [, count, unit]) => rest - +count * kUnitMs[unit], Date.now());

  if (ms < Date.UTC(10000, 0)) return new Date(Math.max(ms, 0)).toISOString();
  throw new RangeError(`Cannot jump to ${text}. Enter a number from 1, or a time like 14:30, 2027-01-08 14:30 or -2h.`);
}
