// Formats numbers and times.
export const number = (value) => value.toLocaleString("en-US", {maximumFractionDigits: value < 10 ? 1 : 0});
export const plural = (count, noun) => number(count) + " " + noun + (count === 1 ? "" : "s");
export const list = (names) => new Intl.ListFormat("en-GB").format([...new Set(names)].sort());
export function size(bytes) {
  let unit = 0;
  for (; bytes >= 1024 && unit < 5; ++unit) bytes /= 1024;
  return number(bytes) + " " + ["B", "KiB", "MiB", "GiB", "TiB", "PiB"][unit];
}
export function span(ms) {
  for (const [unit, length] of [["y", 31536e6], ["d", 864e5], ["h", 36e5], ["min", 6e4]])
    if (ms >= length) return number(ms / length) + " " + unit;
  return number(ms / 1000) + " s";
}
export function clock(ms) {
  const time = new Date(ms), two = (n) => String(n).padStart(2, "0");
  const day = time.toDateString() === new Date().toDateString() ? ""
    : two(time.getMonth() + 1) + "-" + two(time.getDate()) + " ";
  return day + two(time.getHours()) + ":" + two(time.getMinutes()) + (day ? "" : ":" + two(time.getSeconds()));
}
