// Draws the rate of records and each member's lag. The charts start with the gateway's history and gain one sample
// with each status update. All sample times use the browser's clock, which may differ from the gateway's.
/** @import {Progress} from "./types.js" */
import {requestJson} from "./api.js";
import {cluster} from "./cluster.js";
import {$, element, select, setText, shape} from "./dom.js";
import {clock, number, span} from "./format.js";

const kHistoryMs = 15 * 60000, kRateWindowMs = 4500, kSampleGapMaxMs = 15000;

/**
 * @typedef {{at: number, leader: string | null, term: number | null, lsn: number | null, rate: number | null,
 *   isElection: boolean, lags: Map<string, number | null>}} Sample
 */

/** @type {Sample[]} */
let samples = [];

export function clearSamples() {
  samples = [];
}

/** @param {number} at @param {Progress} progress */
export function addSample(at, {leader, term, commit_lsn: lsn, members}) {
  const base = samples.findLast((item) => item.lsn !== null && item.at <= at - kRateWindowMs);
  const baseLsn = base?.lsn ?? 0, hasRate = base && lsn !== null && lsn >= baseLsn && at - base.at < kSampleGapMaxMs;
  const rate = hasRate ? (lsn - baseLsn) / (at - base.at) * 1000 : null;

  const previousTerm = samples.findLast((item) => item.term !== null)?.term ?? Infinity;
  samples.push({at, leader, term, lsn, rate, isElection: (term ?? 0) > previousTerm,
    lags: new Map(members.map((member) => [member.name, member.lag_records]))});
  while (samples[0].at < at - kHistoryMs) samples.shift();
}

/** @param {AbortSignal} signal */
export async function loadSamples(signal) {
  const past = await requestJson("v1/history", signal), offsetMs = Date.now() - past.time_ms;
  clearSamples();
  for (const item of past.samples) addSample(item.time_ms + offsetMs, item);
  if (cluster.status) addSample(Date.now(), cluster.status);
  showCharts();
}

/**
 * Draws one line for each function in `series`, which maps a sample to a value. The vertical axis reaches at least
 * `peakMin`. The time axis covers 1, 5 or 15 minutes, depending on the age of the oldest sample.
 * @param {SVGElement} svg @param {((sample: Sample) => number | null)[]} series @param {number} peakMin
 */
function drawChart(svg, series, peakMin) {
  const now = Date.now(), left = 38, right = svg.clientWidth - 2, top = 16, bottom = svg.clientHeight - 18;
  const minutes = [1, 5].find((length) => now - samples[0].at < length * 66000) ?? 15, start = now - minutes * 60000;
  const shown = samples.filter((item) => item.at >= start);

  const peak = Math.max(peakMin, ...series.map((value) => Math.max(...shown.map((item) => value(item) ?? 0))));
  const unit = 10 ** Math.floor(Math.log10(peak));
  const limit = unit * ([1, 2, 3, 4, 6, 8].find((factor) => factor * unit >= peak) ?? 10);
  const x = (/** @type {number} */ at) => +(left + (at - start) / (now - start) * (right - left)).toFixed(1);
  const y = (/** @type {number} */ value) => +(bottom - value / limit * (bottom - top)).toFixed(1);

  // Draw the horizontal grid lines, and then the ticks of the time axis.
  const parts = [];
  for (const value of [0, limit / 2, limit]) {
    const label = value.toLocaleString("en-US", {notation: "compact"});
    parts.push(shape("path", {class: "grid", d: `M${left} ${y(value)}H${right}`}),
      shape("text", {x: left - 6, y: y(value) + 4, "text-anchor": "end"}, label));
  }

  const steps = minutes === 5 ? 5 : 3;
  for (let i = 0; i <= steps; ++i) {
    const agoMs = (now - start) * i / steps;
    const label = i ? "−" + span(agoMs) : "now";
    parts.push(shape("path", {class: "grid", d: `M${x(now - agoMs)} ${bottom}v4`}),
      shape("text", {x: x(now - agoMs), y: bottom + 16, "text-anchor": i ? "middle" : "end"}, label));
  }

  let labelLimit = Infinity;  // labels are placed from right to left, and skipped if they would overlap
  for (const item of shown.filter((sample) => sample.isElection).reverse()) {
    const at = x(item.at), text = item.leader + " elected", width = text.length * 6.5;
    const center = Math.max(width / 2, Math.min(at, right - width / 2)), fits = center + width / 2 < labelLimit;
    if (fits) labelLimit = center - width / 2;
    parts.push(shape("g", {class: "election"}, shape("title", {}, `${clock(item.at)}: ${text} (term ${item.term})`),
      shape("line", {x1: at, x2: at, y1: top - 3, y2: bottom}),
      shape("text", {x: center, y: 9, "text-anchor": "middle"}, fits ? text : "")));
  }

  series.forEach((value, i) => {
    /** A missing value or a pause in sampling interrupts the line. @type {number[][][]} */
    const runs = [];
    shown.forEach((item, j) => {
      const level = value(item);
      if (level === null) return;
      if (j === 0 || value(shown[j - 1]) === null || item.at - shown[j - 1].at > kSampleGapMaxMs) runs.push([]);
      runs[runs.length - 1].push([x(item.at), y(level)]);
    });
    const areas = runs.map((run) => `M${run[0][0]} ${bottom}L${run.join("L")}V${bottom}`);
    if (svg.id === "rate") parts.push(shape("path", {class: "area", d: areas.join("")}));
    parts.push(shape("g", {class: "s" + i % 5}, shape("path", {d: runs.map((run) => "M" + run.join("L")).join("")})));
  });

  svg.replaceChildren(...parts);
}

export function showCharts() {
  const {status} = cluster;
  if (!status || samples.length === 0 || $("#content").hidden) return;
  const rates = samples.flatMap((item) => item.rate ?? []), {rate} = samples[samples.length - 1];
  setText($("#rate-now"), rate === null ? "–" : number(rate));
  setText($("#rate-peak"), rates.length ? "now, peak " + number(Math.max(...rates)) : "");
  drawChart(select("#rate", SVGElement), [(item) => item.rate], 2);
  drawChart(select("#lag", SVGElement), status.members.map(({name}) => (item) => item.lags.get(name) ?? null), 10);
  $("#legend").replaceChildren(...status.members.map(({name}, i) =>
    element("li", {}, shape("svg", {class: "s" + i % 5}, shape("path", {d: "M0 4H18"})), name)));
}

// A scroll bar changes the width without resizing the window.
new ResizeObserver(showCharts).observe(select("#rate", SVGElement));
