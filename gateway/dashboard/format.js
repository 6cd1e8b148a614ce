// Formats numbers, sizes and times for display.

/** The number of rows in a list. */
export const kShown = 50;

/** @type {[string, number][]} */
const kTimeUnits = [["y", 31536e6], ["d", 864e5], ["h", 36e5], ["min", 6e4]];

/** @param {number} value */
export const number = (value) => value.toLocaleString("en-US", {maximumFractionDigits: value < 10 ? 1 : 0});

/** @param {number} count @param {string} noun */
export const plural = (count, noun) => number(count) + " " + noun + (count === 1 ? "" : "s");

/** @param {string[]} names */
export const list = (names) => new Intl.ListFormat("en-GB").format([...new Set(names)].sort());

/** @param {string} text */
export const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** @param {number} bytes */
export function size(bytes) {
  let unit = 0;
  for (; bytes >= 1024 && unit < 5; ++unit) bytes /= 1024;
  return number(bytes) + " " + ["B", "KiB", "MiB", "GiB", "TiB", "PiB"][unit];
}

/** @param {number} ms */
export function span(ms) {
  for (const [unit, length] of kTimeUnits)
    if (ms >= length) return number(ms / length) + " " + unit;
  return number(ms / 1000) + " s";
}

/**
 * Returns a local time, without the day or the year if it is the current one. location.js parses each of these forms.
 * @param {number} ms
 */
export function clock(ms) {
  const time = new Date(ms), now = new Date();
  const [month, day, hours, minutes, seconds] =
    [time.getMonth() + 1, time.getDate(), time.getHours(), time.getMinutes(), time.getSeconds()]
      .map((part) => String(part).padStart(2, "0"));
  if (time.toDateString() === now.toDateString()) return `${hours}:${minutes}:${seconds}`;
  const year = time.getFullYear() === now.getFullYear() ? "" : time.getFullYear() + "-";
  return `${year}${month}-${day} ${hours}:${minutes}`;
}

/**
 * Returns the end of the title of a list that shows the kShown items with the most lag.
 * @param {number} count @param {boolean} hasMore whether the gateway has more than `count` items
 */
export function describeLimit(count, hasMore) {
  if (count <= kShown) return hasMore ? " (incomplete)" : "";
  return ` (the ${kShown} of ${hasMore ? "the first " : ""}${number(count)} with the most lag)`;
}
