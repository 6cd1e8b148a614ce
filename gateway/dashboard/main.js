// Starts the dashboard, and keeps its views current.
import {$, element, shape, fill, setText, reconcile} from "./dom.js";
import {number, plural, list, size, span, clock} from "./format.js";
import {readable, printable, formatJson, dump} from "./bytes.js";

const kShown = 50, kPreview = 200, kRecordBytesMax = 64 << 10, kEventsMax = 500;
const kHistoryMs = 15 * 60000, kRateWindowMs = 4500, kSampleGapMaxMs = 15000;
const kSearchBytes = 1024, kSearchBatch = 1000, kSearchRecordsMax = 10000;  // bound the download for one filtered page
const kFieldBytesMax = 1024, kPartitionsMax = 1024;
const kStaleMs = 3500;  // the gateway sends an update every second unless no member responds
const kStreamIdleMs = 20000;  // reopen a silent stream; its heartbeat interval is 15 s
// Extracts the command from a hint such as `raftctl start n3 on its machine`.
function commandIn(hint, names) {
  // lint: allow message-text. Only shell syntax is matched.
  const begin = hint.indexOf("raftctl ");
  if (begin < 0) return null;
  const words = hint.slice(begin).split(" "), accepted = [words[0]];
  const groups = ["member", "tls", "snapshot", "cursor", "fault", "retention", "wait", "topic", "feature", "group"];
  for (let i = 1; i < words.length; ++i) {
    const word = words[i].replace(/[,;:]+$/, "");
    const fits = i === 1 || (i === 2 && groups.includes(words[1])) || names.includes(word)
      || /^-|^[A-Z_:]+$|^[^a-z]*\d|\+/.test(word) || words[i - 1] === "-n";
    if (fits) accepted.push(word);
    if (!fits || word !== words[i]) break;
  }
  const command = accepted.join(" ");
  return {before: hint.slice(0, begin), command, after: hint.slice(begin + command.length)};
}
function renderHint(hint, names) {
  const part = commandIn(hint, names);
  if (!part) return element("p", {}, hint);

  const command = element("code", {}, part.command);
  const copy = element("button", {class: "copy", "aria-label": "Copy " + part.command}, "Copy");
  copy.onclick = async () => {
    try {
      await navigator.clipboard.writeText(part.command);
      setText(copy, "Copied");
    } catch {  // the clipboard is unavailable over plain HTTP from another machine
      getSelection().selectAllChildren(command);
      setText(copy, "Selected");
    }
    setTimeout(() => setText(copy, "Copy"), 2000);
  };

  const verb = part.before === "" && part.after === "" ? "Run " : "";
  const before = verb + part.before.charAt(0).toUpperCase() + part.before.slice(1);
  return element("p", {}, before, command, part.after, copy);
}

// Application state.
let status = null, why = {findings: []}, events = [], samples = [], cluster = null;
let lastUpdateAt = performance.now(), stream = null, reason = "", hasHistory = false;

const kTones = {healthy: ["good", "✓"], degraded: ["warn", "!"], unavailable: ["bad", "✕"], unknown: ["bad", "?"]};

function showState() {
  if (!$("login").hidden) return;
  const idleMs = performance.now() - lastUpdateAt;
  const isStale = idleMs > kStaleMs;
  for (const id of ["content", "summary"]) $(id).classList.toggle("old", isStale);
  if (!status && !isStale) return;

  const [tone, sign] = isStale ? ["warn", "!"] : kTones[status.state] || kTones.unknown;
  $("icon").className = tone;
  setText($("icon"), sign);

  if (isStale) {
    setText($("state"), "No updates for " + Math.floor(idleMs / 1000) + " s");
    $("state").className = "warn";
    const lastState = status ? ` At the last update, ${status.cluster} was ${status.state}: ${status.details}.` : "";
    setText($("details"), reason + lastState);
    document.title = "No updates – " + (status ? status.cluster : "raftd");
  } else {
    const begin = status.cluster + " is " + status.state;
    if ($("state").className || $("state").textContent !== begin)
      $("state").replaceChildren(status.cluster + " is ", element("span", {class: tone}, status.state));
    $("state").className = "";
    setText($("details"), status.details);
    document.title = (status.state === "healthy" ? "" : sign + " ") + begin;
  }

  showFindings(isStale);
}

function showFindings(isStale) {
  const names = status ? status.members.map((member) => member.name) : [];
  const findings = isStale
    ? [{message: "The data on this page is stale. Updates resume automatically when the gateway responds.",
      hint: "raftctl start restarts the gateway"}]
    : why.findings.concat(why.notes || []);

  const box = $("findings"), key = JSON.stringify(findings);
  box.hidden = findings.length === 0;
  if (box.dataset.key === key || box.hidden) return;
  box.dataset.key = key;
  box.className = "card" + (findings[0].blocks ? " blocks" : "");

  const open = box.querySelector("details[open]") !== null;
  box.replaceChildren(element("p", {}, findings[0].message), renderHint(findings[0].hint, names));
  if (findings.length === 1) return;
  const others = findings.slice(1).map((item) => element("li", {}, item.message, renderHint(item.hint, names)));
  const summary = element("summary", {}, "and " + others.length + " more");
  box.append(element("details", open ? {open: ""} : {}, summary, element("ol", {}, ...others)));
}

function lagCell(cell, lag, lagMs) {
  if (!cell.firstChild)
    cell.append(element("span", {class: "bar", "aria-hidden": "true"}, element("i")), element("span"));
  cell.classList.toggle("none", lag === null);
  cell.firstChild.hidden = lag === null;
  // A logarithmic scale keeps one record visible and still fits a million.
  cell.firstChild.firstChild.style.width = Math.min(100, Math.log10(1 + (lag || 0)) / 6 * 100) + "%";
  const time = lagMs >= 1000 ? ` (${span(lagMs)})` : "";
  setText(cell.lastChild, lag === null ? "–" : number(lag) + time);
}

function showGateways() {
  const gateways = status.gateways || [], hasKafka = gateways.some((gateway) => gateway.kafka);
  const heads = [...$("gateways").querySelectorAll("th")], body = $("gateways").querySelector("tbody");
  $("gateways").hidden = gateways.length === 0;
  $("gateways-stale").hidden = !status.gateways_stale;
  heads[3].hidden = !hasKafka;

  const buildRow = () => element("tr", {}, ...heads.map(() => element("td")));
  reconcile(body, gateways, (item) => gateways.indexOf(item), buildRow);
  gateways.forEach((gateway, row) => {
    const [name, state, url, kafka, problems] = body.children[row].children;
    setText(name, gateway.standalone ? "standalone" : gateway.member);
    setText(state, (gateway.state === "down" ? "✕ " : "") + gateway.state);
    state.className = gateway.state === "down" ? "bad" : "";
    setText(url, gateway.url);

    const {listeners = [], coordinator = false} = gateway.kafka || {};
    const addresses = listeners.map((item) => (item.name === "default" ? "" : item.name + "=") + item.address);
    setText(kafka, (addresses.join(", ") || "–") + (coordinator ? " (coordinator)" : ""));
    kafka.hidden = !hasKafka;

    const notices = [gateway.error, ...gateway.alarms].filter(Boolean);
    setText(problems, notices.join("; ") || "none");
    problems.className = notices.length === 0 ? "dim none" : "warn";
  });
}

function roleClass(member) {
  if (member.role === "leader") return "leads";
  return member.state === "up" ? "" : "none";
}
function showMembers() {
  showGateways();
  const {members, config} = status;

  const body = $("members").querySelector("tbody");
  const titles = [...$("members").querySelectorAll("th")].map((head) => head.textContent);
  const buildRow = () => element("tr", {}, ...titles.map((of) => element("td", {"data-of": of})));
  reconcile(body, members, (member) => member.id, buildRow);

  members.forEach((member, row) => {
    const [name, role, state, lag, sync, data, disk, version, alarms] = body.children[row].children;
    const up = member.state === "up";
    setText(name, member.name);
    setText(role, member.role || (config.learners.includes(member.name) ? "learner" : "–"));
    role.className = roleClass(member);
    setText(state, (up ? "" : "✕ ") + member.state);
    state.className = up ? "" : "bad";
    lagCell(lag, member.lag_records, member.lag_ms);

    const facts = [[sync, member.sync_p99_ms, (ms) => number(ms) + " ms"], [data, member.data_bytes, size],
      [disk, member.disk_free_bytes, size], [version, member.version, String]];
    for (const [cell, value, text] of facts) {
      setText(cell, value === null ? "–" : text(value));
      cell.className = value === null ? "none" : "";
    }

    const notices = [...member.alarms];
    if (member.install) notices.push("fetching a snapshot, " + member.install.percent + "%");
    if (member.error) notices.unshift(member.error);
    setText(alarms, notices.join("; ") || "none");
    alarms.className = notices.length === 0 ? "dim none" : "warn";
  });

  const joint = $("joint");
  joint.hidden = config.phase !== "joint";
  if (!joint.hidden)
    joint.replaceChildren(
      element("dt", {class: "dim"}, "Membership changing from"), element("dd", {}, config.voters.join(", ")),
      element("dt", {class: "dim"}, "to"), element("dd", {}, config.next_voters.join(", ")));
}

function diagramHeight(count) {
  if (count < 3) return 44;
  return count < 5 ? 116 : 34 * count;
}
function memberShape({member: {name, role, state}, x, y}) {
  return shape("g", {class: role ?? "absent", transform: `translate(${x} ${y})`},
    shape("rect", {x: -33, y: -17, width: 66, height: 34, rx: 8}),
    shape("text", {class: "name", y: -2}, name.length > 8 ? name.slice(0, 3) + "…" + name.slice(-4) : name),
    shape("text", {y: 11}, role ?? state));
}
// Draws the members on an ellipse, with one line for each pair of members.
function showDiagram() {
  const {members} = status, count = members.length, width = 230, height = diagramHeight(count);
  const nodes = members.map((member, i) => {
    const angle = 2 * Math.PI * (i / count - (count === 2 ? .25 : 0));
    return {member, x: width / 2 + Math.sin(angle) * 80, y: -Math.cos(angle)};
  });
  const top = Math.min(...nodes.map((node) => node.y)), bottom = Math.max(...nodes.map((node) => node.y));
  for (const node of nodes) node.y = count < 3 ? height / 2 : 18 + (node.y - top) / (bottom - top) * (height - 36);

  const lines = [], broken = [];
  // A connection counts as up if one end reports it, and the other end does not contradict that.
  nodes.forEach((a, i) => nodes.slice(i + 1).forEach((b) => {
    const reports = [a.member.connected_to?.includes(b.member.name), b.member.connected_to?.includes(a.member.name)];
    const isUp = reports.includes(true) && !reports.includes(false);
    if (!isUp) broken.push(a.member.name + "–" + b.member.name);
    const kind = [a.member.name, b.member.name].includes(status.leader) ? "replicates" : null;
    lines.push(shape("line", {x1: a.x, y1: a.y, x2: b.x, y2: b.y, class: isUp ? kind : "broken"}));
  }));

  const connections = broken.length ? "Not connected: " + list(broken) + "." : "All are connected.";
  const label = "Members and their connections. " + connections;
  fill($("diagram"), {height, "aria-label": label});
  $("diagram").replaceChildren(shape("title", {}, label), ...lines, ...nodes.map(memberShape));
}

// The charts start with the gateway's history and gain one sample with each status update. All sample times use the
// browser's clock, which may differ from the gateway's.
function addSample(at, {leader, term, commit_lsn: lsn, members}) {
  const base = samples.findLast((item) => item.lsn !== null && item.at <= at - kRateWindowMs);
  const hasRate = base && lsn !== null && lsn >= base.lsn && at - base.at < kSampleGapMaxMs;
  const rate = hasRate ? (lsn - base.lsn) / (at - base.at) * 1000 : null;

  const previousTerm = samples.findLast((item) => item.term !== null)?.term ?? Infinity;
  samples.push({at, leader, term, lsn, rate, isElection: term > previousTerm,
    lags: new Map(members.map((member) => [member.name, member.lag_records]))});
  while (samples[0].at < at - kHistoryMs) samples.shift();
}
async function loadHistory() {
  try {
    const past = await requestJson("v1/history"), offsetMs = Date.now() - past.time_ms;
    samples = [];
    for (const item of past.samples) addSample(item.time_ms + offsetMs, item);
    addSample(Date.now(), status);
    showCharts();
    handlers.events(await requestJson("v1/events?count=" + kEventsMax));
  } catch { /* the charts and the events still fill from the stream */ }
}
// Draws one line for each function in `series`, which maps a sample to a value. The vertical axis reaches at least
// `peakMin`. The time axis covers 1, 5 or 15 minutes, depending on the age of the oldest sample.
function drawChart(svg, series, peakMin) {
  const now = Date.now(), left = 38, right = svg.clientWidth - 2, top = 16, bottom = svg.clientHeight - 18;
  const minutes = [1, 5].find((length) => now - samples[0].at < length * 66000) ?? 15, start = now - minutes * 60000;
  const shown = samples.filter((item) => item.at >= start);

  const peak = Math.max(peakMin, ...series.map((value) => Math.max(...shown.map((item) => value(item) ?? 0))));
  const unit = 10 ** Math.floor(Math.log10(peak));
  const limit = unit * [1, 2, 3, 4, 6, 8, 10].find((factor) => factor * unit >= peak);
  const x = (at) => +(left + (at - start) / (now - start) * (right - left)).toFixed(1);
  const y = (value) => +(bottom - value / limit * (bottom - top)).toFixed(1);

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
    const runs = [];  // a missing value or a pause in sampling interrupts the line
    const hasValue = (item) => (value(item) ?? null) !== null;
    shown.forEach((item, j) => {
      if (!hasValue(item)) return;
      if (j === 0 || !hasValue(shown[j - 1]) || item.at - shown[j - 1].at > kSampleGapMaxMs) runs.push([]);
      runs.at(-1).push([x(item.at), y(value(item))]);
    });
    const areaBelow = (run) => `M${run[0][0]} ${bottom}L${run.join("L")}V${bottom}`;
    if (svg.id === "rate") parts.push(shape("path", {class: "area", d: runs.map(areaBelow).join("")}));
    parts.push(shape("g", {class: "s" + i % 5}, shape("path", {d: runs.map((run) => "M" + run.join("L")).join("")})));
  });

  svg.replaceChildren(...parts);
}
function showCharts() {
  if (samples.length === 0 || $("content").hidden) return;
  const rates = samples.map((item) => item.rate).filter((rate) => rate !== null), {rate} = samples.at(-1);
  setText($("rate-now"), rate === null ? "–" : number(rate));
  setText($("rate-peak"), rates.length ? "now, peak " + number(Math.max(...rates)) : "");
  drawChart($("rate"), [(item) => item.rate], 2);
  drawChart($("lag"), status.members.map(({name}) => (item) => item.lags.get(name)), 10);
  $("legend").replaceChildren(...status.members.map(({name}, i) =>
    element("li", {}, shape("svg", {class: "s" + i % 5}, shape("path", {d: "M0 4H18"})), name)));
}
new ResizeObserver(showCharts).observe($("rate"));  // a scroll bar changes the width without resizing the window

// For each event, a function from its fields to the text that follows the member's name.
const peerName = (id) => status?.members.find((member) => String(member.id) === id)?.name ?? "member " + id;
const kSentences = new Map(Object.entries({
  alarm_cleared: (f) => `cleared the alarm ${f.alarm}`,
  alarm_raised: (f) => `raised the alarm ${f.alarm}`,
  append_body_bad: (f) => `rejected corrupt entries from ${peerName(f.peer)}`,
  append_chain_mismatch: (f) => `rejected entries from ${peerName(f.peer)} that do not match its log`,
  checkpoint: (f) => `stored a checkpoint up to LSN ${f.upto}`,
  checkpoint_dropped: (f) => `dropped checkpoint ${f.id}`,
  configuration: (f) =>
    f.joint === "true" ? "began a membership change" : `adopted a membership of ${plural(+f.members, "member")}`,
  coordinator_changed: (f) => `made gateway ${f.gateway} the coordinator of consumer groups`,
  disk_recovered: (f) => `resumed disk writes after ${span(+f.ms)}`,
  disk_slow: (f) => `needed ${span(+f.ms)} for a disk write`,
  disk_stalled: () => "stalled on a disk write",
  fault: (f) => `injected a fault: ${f.message}`,
  fault_cleared: () => "ended an injected fault",
  feature_raise: (f) => `raised the feature level to ${f.level}`,
  following: () => "stepped down as leader",
  leadership_transferred: (f) => `transferred leadership to ${peerName(f.to)}`,
  gateway_changed: (f) => `marked gateway ${f.gateway} as ${f.state}`,
  history_differs: (f) => `detected a log that differs from that of ${peerName(f.peer)}`,
  hold_expired: (f) => `stopped honoring the hold of cursor ${f.cursor}, which exceeds its limit`,
  log_corrupt: (f) => `found corruption in the log: ${f.message}`,
  members_change: (f) => `received a request to change the membership to ${plural(+f.wanted, "member")}`,
  peer_refused: (f) => `rejected a connection from ${peerName(f.peer)}: ${f.message}`,
  recovered: () => "started",
  refused_by_peer: (f) => `could not connect to ${peerName(f.peer)}: ${f.message}`,
  removed: () => "left the cluster",
  repair_started: () => "began to repair corrupt data",
  repair_failed: (f) => `could not repair corrupt data: ${f.message}`,
  repair_blocked: (f) => `postponed a repair: ${f.message}`,
  repaired: () => "repaired corrupt data",
  scrub_done: (f) => `finished a scrub and found ${plural(+f.corruptions, "corruption")}`,
  snapshot_installed: (f) => `installed a snapshot up to LSN ${f.lsn}`,
  states_differ: (f) => `detected a state that differs from that of ${f.peer}`,
  stopping: () => "shut down",
  trimmed: (f) => `trimmed the records before LSN ${f.first_lsn}`,
  verify_started: () => "began a verification",
  verify_corruption: (f) => `found corruption in ${f.file}: ${f.message}`,
  verify_done: (f) => `finished a verification and found ${plural(+f.corruptions, "corruption")}`,
}));
const kSameIncidentMs = 3000, kFailoverMs = 10000;

// Returns the members at both ends of the connection that an event describes.
const ends = (item) => [item.fields.peer, item.member];
const commonEnds = (items) => ends(items[0]).filter((name) => items.every((item) => ends(item).includes(name)));
// Returns true if the connection that `lost` reports was only replaced, because two members dialed each other at once.
function isRedialed(events, lost) {
  const next = events.slice(events.indexOf(lost)).find(({event, member, fields}) => {
    if (event === "recovered") return ends(lost).includes(member);
    return event === "peer_connected" && member === lost.member && fields.peer === lost.fields.peer;
  });
  return next?.event === "peer_connected" && next.time_ms - lost.time_ms < kSameIncidentMs;
}
// Returns the rows that `item` may join because they describe the same incident.
const recentRows = (rows, item) => rows.filter((row) => item.time_ms - row.events.at(-1).time_ms < kSameIncidentMs);
function addConnectionEvent(rows, item) {
  const {event, time_ms: at} = item;
  let row = recentRows(rows, item).findLast((other) =>
    other.event === event && commonEnds([...other.events, item]).length);
  if (!row) {
    row = {at, event, events: []};
    rows.push(row);
  }

  row.events.push(item);
  row.subjects = commonEnds(row.events);
  const others = row.events.flatMap(ends).filter((name) => name !== row.subjects[0]);
  row.text = `${row.subjects[0]} ${event === "peer_lost" ? "was disconnected from" : "connected to"} ${list(others)}.`;
}
function addMemberEvent(rows, item) {
  const {event, member, fields, time_ms: at} = item;
  const action = kSentences.get(event)?.(fields) ?? "reported " + event.replaceAll("_", " ");
  let row = recentRows(rows, item).findLast((other) => other.action === action && !other.subjects.includes(member));
  if (!row) {
    row = {at, event, action, events: [], subjects: []};
    rows.push(row);
  }

  row.events.push(item);
  row.subjects.push(member);
  row.text = `${list(row.subjects)} ${action}.`;
}
// The events that explain an election, with the most specific one first.
const kElectionCauses = new Map([["stopping", "shut down"], ["leadership_transferred", "transferred leadership"],
  ["peer_lost", "became unreachable"], ["following", "stepped down"]]);
function isCauseOf(election, row) {
  const isNear = row.at > election.at - kFailoverMs && row.at < election.at + kSameIncidentMs;
  if (!isNear || !row.subjects?.includes(election.previous)) return false;
  return row.event === "stopping" ? row.subjects.length === 1 : kElectionCauses.has(row.event);
}
// Describes the row `election`, moves the events that caused it into that row, and returns the rows that remain.
function absorbCauses(rows, election) {
  const {previous, events: [{member, fields}]} = election;
  const causes = rows.filter((row) => isCauseOf(election, row));
  const cause = [...kElectionCauses.keys()].find((event) => causes.some((row) => row.event === event));
  const prefix = cause ? `Leader ${previous} ${kElectionCauses.get(cause)}, and ` : "";
  election.text = prefix + `${member} was elected leader (term ${fields.term}).`;
  election.events.push(...causes.flatMap((row) => row.events));
  return rows.filter((row) => !causes.includes(row));
}
// Converts events, oldest first, to rows of the form {at, text, events}. Events that several members report about the
// same incident share a row, and an election absorbs the rows that describe the loss of the previous leader.
function summarize(events) {
  let rows = [];
  const namesLeader = ({event, fields}) => ["became_leader", "following"].includes(event) && fields.leader !== "none";
  const leaders = new Map(events.filter(namesLeader).map(({fields}) => [+fields.term, fields.leader]));
  const leaderBefore = (term) => leaders.get(Math.max(...[...leaders.keys()].filter((other) => other < term)));
  const leading = new Set();

  for (const item of events) {
    const {event, member, fields, time_ms: at} = item;
    if (event === "recovered") leading.delete(member);
    if (event === "following" && !leading.delete(member)) continue;
    if (event === "became_leader") {
      leading.add(member);
      rows.push({at, event, events: [item], previous: leaderBefore(+fields.term)});
    } else if (event === "peer_lost" || event === "peer_connected") {
      const isConnecting = event === "peer_connected" || isRedialed(events, item);
      const isStarting = recentRows(rows, item).some((row) =>
        row.event === "recovered" && row.events.some((start) => ends(item).includes(start.member)));
      // A connection event gets a row, unless the connection is part of a member's start.
      if (!isConnecting || !isStarting) addConnectionEvent(rows, item);
    } else {
      addMemberEvent(rows, item);
    }
  }

  for (const election of rows.filter((row) => row.event === "became_leader")) rows = absorbCauses(rows, election);
  return rows;
}
function logLine(item) {
  const fields = Object.entries(item.fields).map((pair) => pair.join("="));
  return printable([item.member, item.event, ...fields].join(" "));
}
function showEvents() {
  reconcile($("events").querySelector("tbody"), summarize(events).reverse().slice(0, 100),
    (row) => row.events[0].key + row.events.length,
    (row) => element("tr", {title: row.events.map(logLine).join("\n")}, element("td", {class: "dim"}, clock(row.at)),
      element("td", {}, element(row.event === "became_leader" ? "b" : "span", {}, printable(row.text)))));
}

// The list follows the newest records, or shows the LSNs from `page.low` to `page.high`.
let following = true, isLoading = false, newest = -1;  // `newest` is the last LSN shown, or -1 before loading
let page = null, filter = "", navigation = 0;  // `navigation` identifies the latest request for a page
// The selected topic as {name, id, first, last}, or null for the entire log. In a topic, positions replace LSNs.
let topic = null;
const numberOf = (item) => (topic ? item.position : item.lsn);
const topicQuery = () => (topic ? `&topic=${encodeURIComponent(topic.name)}@0&topic_id=${topic.id}` : "");
const hashFor = (name, record) =>
  "#" + [name && "topic=" + name, record && "record=" + record].filter(Boolean).join("&");
const topicLink = (name) => element("a", {class: "topic", href: hashFor(name), title: name}, name);

// With TLS, the gateway requires a token or a client certificate, which the browser presents automatically.
let token = sessionStorage.getItem("token");
function get(path, more) {
  return fetch(path, {cache: "no-store", headers: token ? {Authorization: "Bearer " + token} : {}, ...more});
}
function showSignIn(error, isDenied) {
  $("login").hidden = false;
  $("content").hidden = $("summary").hidden = true;
  sessionStorage.removeItem("token");
  setText($("login-error"), token || isDenied ? "Access denied: " + error.message + "."
    : "Enter a token, or install a client certificate in your browser.");

  $("icon").className = "";
  setText($("icon"), "?");
  setText($("state"), "Authentication required");
  setText($("details"), "");
}
$("login").onsubmit = (event) => {
  event.preventDefault();
  const entered = $("token").value.trim();
  $("token").value = "";
  if (!/^\w{1,100}$/.test(entered))
    return setText($("login-error"), "Invalid token: expected only letters, digits and underscores.");

  token = entered;
  sessionStorage.setItem("token", token);
  $("login").hidden = true;
  markUpdated();
  open();
};

async function request(path) {
  const response = await get(path);
  if (response.ok) return response;
  const {error} = await response.json();
  throw Object.assign(new Error(error.message + (error.hint ? " (" + error.hint + ")" : "")), {code: error.code});
}
const requestJson = async (path) => (await request(path)).json();
async function recordsAt(query, bytes = kPreview) {
  const response = await request("v1/records?data=base64&stale=true&bytes=" + bytes + "&" + query + topicQuery());
  const text = await response.text();
  return text.split("\n").filter(Boolean).map((row) => JSON.parse(row)).filter((item) => !item.gap);
}
const bytesOf = (base64) => Uint8Array.from(atob(base64), (c) => c.charCodeAt(0));
// Returns the field `name` of a record or a header as text of at most `limit` bytes, or null if there is no such field.
function fieldText(item, name, limit) {
  const encoded = item[name + "_base64"];
  if (encoded === undefined && typeof item[name] !== "string") return null;
  const bytes = encoded === undefined ? new TextEncoder().encode(item[name]) : bytesOf(encoded);
  const length = item[name + "_size"] ?? bytes.length, isTruncated = length > limit;
  return readable(bytes.subarray(0, limit), false, isTruncated) + (isTruncated ? `… (${size(length)})` : "");
}
const note = (text) => element("span", {class: "note"}, `(${text})`);
function fieldNode(text) {
  if (text) return element("bdi", {dir: "ltr"}, text);
  return note(text === null ? "null" : "empty");
}

// Without a leader, the members' own commit LSNs bound the log.
const firstLsn = () => topic?.first ?? (status.first_lsn || 1);
const lastLsn = () =>
  topic?.last ?? status.commit_lsn ?? Math.max(0, ...status.members.map((member) => member.commit_lsn ?? 0));
function describePolicy(policy) {
  let text = policy?.age_ms ? span(policy.age_ms) : "forever";
  if (!policy || policy.follows_default) text = "as long as the log";
  if (policy?.bytes) text += `, up to ${size(policy.bytes)}`;
  return policy?.compact ? text + ", compacted" : text;
}
function describeRetention({rule, policy}) {
  if (!policy) return describePolicy(policy);
  return `${describePolicy(policy)} (${policy.source === "settings" ? "settings" : "rule " + rule.pattern})`;
}
// The size of a topic does not fall when it is compacted.
function describeSize(partitions) {
  const bytes = partitions.reduce((sum, item) => sum + item.bytes, 0);
  return (bytes && partitions[0].has_gaps ? "≤\u00a0" : "") + size(bytes);
}
// Reads the topic to find its bounds, because trimmed positions are not recorded.
async function loadTopicBounds() {
  const selected = topic;
  if (!selected) return;
  const [[first], [last]] = await Promise.all([recordsAt("from=first&count=1", 1), recordsAt("last=1", 1)]);
  Object.assign(selected, {first: first?.position ?? 1, last: last?.position ?? 0});

  // Without a leader, the records can still be read.
  const response = await request("v1/topics/" + encodeURIComponent(selected.name)).catch(() => null);
  const about = await response?.json();
  if (topic !== selected || about?.id !== selected.id) return;

  showFacts($("about-topic"), [
    ["First position", first ? number(first.position) : "none"],
    ["Next", number(about.next_position)],
    ["Size", (about.has_gaps ? "at most " : "about ") + size(about.bytes)],
    ["Last write", about.last_write_ms ? clock(about.last_write_ms) : "–"],
    ["Kept", describeRetention(about)],
  ]);
  await loadPartitions(selected).catch(() => {});  // the next poll retries
}
// Lists the topics whose names start with `prefix`. Reads further pages only to complete a run of partitions.
async function listTopics(prefix) {
  const topics = [];
  for (let pages = 1;; ++pages) {
    const after = topics.length ? "&after=" + encodeURIComponent(topics.at(-1).name) : "";
    const found = await requestJson("v1/topics?prefix=" + encodeURIComponent(prefix) + after);
    topics.push(...found.topics);
    if (!found.more || pages === 3 || !/:\d+$/.test(topics.at(-1).name)) return {...found, topics};
  }
}
// Returns `topics` without those that are partition 1 or higher of another one, and gives each topic its `partitions`.
function foldPartitions(topics) {
  const rest = new Map(topics.map((item) => [item.name, item]));
  for (const item of rest.values()) {
    item.partitions = [item];
    if (!/^[^:/]{1,249}$/.test(item.name)) continue;
    while (item.partitions.length < kPartitionsMax) {
      const next = rest.get(item.name + ":" + item.partitions.length);
      if (!next) break;
      item.partitions.push(next);
      rest.delete(next.name);
    }
  }
  return [...rest.values()];
}
// Offers the other partitions of the selected topic, if it has any.
async function loadPartitions(selected) {
  if (selected.name.includes("/")) return;
  const base = selected.name.split(":")[0], first = await requestJson("v1/topics/" + base);
  const [{partitions}] = foldPartitions([first, ...(await listTopics(base + ":")).topics]), menu = $("partition");
  if (topic !== selected) return;

  const buildOption = (item) => element("option", {value: item.name}, "Partition " + partitions.indexOf(item));
  reconcile(menu, partitions, (item) => item.name, buildOption);
  if (menu.value !== selected.name) menu.value = selected.name;
  menu.hidden = partitions.length === 1 || menu.selectedIndex < 0;
}
$("partition").onchange = () => { location.hash = hashFor($("partition").value); };
function showPaging() {
  $("older").disabled = !page || page.low <= firstLsn();
  $("newer").disabled = !page || following || page.high >= lastLsn();
}
// Returns the record's LSN if a topic is selected, and otherwise its topic and position, if it has any.
function recordPlace(item) {
  if (topic) return String(item.lsn);
  if (!item.position) return "";
  const name = item.topic === null ? element("span", {}, "(deleted)") : topicLink(item.topic);
  return element("span", {class: "place"}, name, element("span", {title: "Position"}, String(item.position)));
}
function recordPreview(item, bytes) {
  if (bytes.length) return readable(bytes, false, "size" in item);
  return note(item.tombstone ? "tombstone" : "empty");
}
function recordRow(item) {
  const at = numberOf(item);
  const link = element("a", {class: "lsn", href: hashFor(topic?.name, at), "aria-label": "Record " + at}, String(at));
  link.onclick = (event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    openRecord(at);
  };

  const bytes = bytesOf(item.data_base64), key = fieldText(item, "key", kPreview);
  const keyNode = key === null ? "" : element("span", {class: "key", title: "Key: " + key}, fieldNode(key));
  return element("tr", {},
    element("td", {}, link),
    element("td", {class: "dim"}, recordPlace(item)),
    element("td", {class: "dim", title: new Date(item.timestamp_ms).toISOString()}, clock(item.timestamp_ms)),
    element("td", {class: "dim"}, size(item.size ?? bytes.length)),
    element("td", {class: "bytes"}, keyNode, recordPreview(item, bytes)));
}
// Shows `records`, which are in log order, and highlights the LSN `marked`. `range` gives the LSNs that were searched.
function showRecords(records, marked, range) {
  const body = $("records").querySelector("tbody");
  const isEmpty = records.length === 0 && following;
  const hasOnlyTopics = !topic && status?.records_max > 0 && firstLsn() > lastLsn();
  $("empty").hidden = !isEmpty || hasOnlyTopics;
  $("only-topics").hidden = !isEmpty || !hasOnlyTopics;

  page = range ?? (records.length ? {low: numberOf(records[0]), high: numberOf(records.at(-1))} : null);
  showPaging();
  body.closest(".scroll").hidden = records.length === 0;
  $("records").style.setProperty("--lsn-width", String(page?.high ?? 0).length * 9 + 16 + "px");
  $("records").classList.toggle("has-topics", records.some((item) => item.position));

  const hasKeys = records.some((item) => "key_base64" in item);
  setText($("records").querySelector("th:last-child"), hasKeys ? "Key and preview" : "Preview");
  reconcile(body, records.reverse(), (item) => numberOf(item) + " " + item.topic, recordRow);

  for (const row of body.children) {
    if (parseInt(row.dataset.key) === marked) row.setAttribute("aria-current", "true");
    else row.removeAttribute("aria-current");
  }

  const row = body.querySelector("[aria-current]"), box = body.closest(".scroll");
  if (row) box.scrollTop = row.offsetTop - box.clientHeight / 2;
  else if (box.scrollTop < 30) box.scrollTop = 0;  // keep the position if the user has scrolled down
}
function showError(text) {
  $("notice").hidden = !text;
  setText($("notice"), text || "");
}
let firstAtLoad = 0;  // A trim can remove the records that are shown.
async function follow() {
  const last = status.commit_lsn;  // null if there is no leader, in which case no records arrive
  const first = status.first_lsn, isCurrent = !topic && newest === last && first === firstAtLoad;
  if (!following || isLoading || (last === null ? newest >= 0 : isCurrent)) return;

  isLoading = true;
  const id = navigation;
  try {
    const records = await recordsAt("last=" + kShown);
    if (id === navigation) {
      newest = records.length ? records[records.length - 1].lsn : 0;
      firstAtLoad = first;
      showRecords(records);
    }
  } catch { /* the next status update retries, and the page header shows the problem */ }

  isLoading = false;
  if (id !== navigation) follow();
}
function setHeading(title) {
  $("heading").dataset.title = title;
  setText($("heading"), title + (topic ? " in " + topic.name : ""));
}
function setFollowing(on, title) {
  following = on;
  setText($("pause"), on ? "Pause" : "Newest");
  setHeading(title);
  showError("");

  ++navigation;
  newest = -1;
  $("scanned").hidden = true;
  showPaging();

  if (!on) return;
  $("filter").value = filter = "";
  $("records").querySelector(".scroll").scrollTop = 0;
  follow();
}
// Shows the next records that match the filter, starting at `start` and moving by `step`, which is 1 or -1. The HTTP
// API has no filter, so the search runs in the browser.
async function turnPage(start, step) {
  setFollowing(false, filter ? "Searching…" : $("heading").dataset.title);
  const id = navigation, text = filter.toLowerCase(), batch = text ? kSearchBatch : kShown, decoder = new TextDecoder();
  const first = firstLsn(), last = lastLsn(), found = [];
  if (step > 0) start = Math.max(start, first);
  const isSearchable = (at) => at >= first && at <= last && Math.abs(at - start) < kSearchRecordsMax;

  let next = start;
  try {
    while (found.length < kShown && isSearchable(next)) {
      const end = Math.max(first, Math.min(last, next + step * (batch - 1)));
      const query = `from=${Math.min(next, end)}&to=${Math.max(next, end)}`;
      const records = await recordsAt(query, text ? kSearchBytes : kPreview);
      if (id !== navigation) return;
      const matches = records.filter((item) => [item.data_base64, item.key_base64 ?? ""].some((field) =>
        decoder.decode(bytesOf(field).subarray(0, kSearchBytes)).toLowerCase().includes(text)));
      found.push(...(step > 0 ? matches : matches.reverse()).slice(0, kShown - found.length));
      next = (found.length === kShown ? numberOf(found.at(-1)) : end) + step;
    }
  } catch (error) {
    if (id !== navigation) return;
    setFollowing(false, "Records (paused)");
    return showError(error.message);
  }

  if (next === start) return setFollowing(true, "Newest records");  // the log is empty, or the page was trimmed

  const range = {low: Math.min(start, next - step), high: Math.max(start, next - step)};
  const lsns = number(range.low) + " to " + number(range.high);
  setHeading(text ? plural(found.length, "matching record") : "Records " + lsns);
  setText($("scanned"), `Searched the first ${size(kSearchBytes)} of records ${lsns}.`);
  $("scanned").hidden = !text;
  showRecords(step > 0 ? found : found.reverse(), null, range);
  $("records").querySelector(".scroll").scrollTop = 0;
}
$("older").onclick = () => turnPage(page.low - 1, -1);
$("newer").onclick = () => turnPage(page.high + 1, 1);
$("search").onsubmit = async (event) => {
  event.preventDefault();
  await loadTopicBounds().catch(() => {});  // the search reports the error
  filter = $("filter").value;
  if (filter) turnPage(lastLsn(), -1);
  else setFollowing(true, "Newest records");
};
$("filter").oninput = () => { if (filter && !$("filter").value) setFollowing(true, "Newest records"); };
// Returns the location of the local time `ms`. Throws if the browser's time zone has that time twice.
function localPosition(ms) {
  const offsetAt = (time) => new Date(time).getTimezoneOffset() * 60000;
  const later = ms + offsetAt(ms + 86400000) - offsetAt(ms);
  if (later > ms && offsetAt(later) !== offsetAt(ms)) {
    const [one, other] = [ms, later].map((time) => new Date(time).toISOString());
    throw new Error(`This time occurs twice in your time zone. Enter ${one} or ${other}.`);
  }
  return "@" + ms / 1000;
}
// Interprets a time in the browser's time zone, not in the gateway's.
function parsePosition(text) {
  if (/^\d{1,2}:\d\d(:\d\d(\.\d+)?)?$/.test(text)) {
    const [hours, minutes, seconds] = text.split(":").map(Number);
    return localPosition(new Date().setHours(hours, minutes, 0, Math.round((seconds || 0) * 1000)));
  }

  const time = /^@?\d{4}-\d\d-\d\d./.test(text) ? Date.parse(text.replace("@", "").replace(" ", "T")) : NaN;
  if (isNaN(time)) return text.replaceAll(",", "");
  return /(Z|[+-]\d\d:?\d\d)$/i.test(text) ? "@" + time / 1000 : localPosition(time);
}
async function jump(text) {
  const selected = topic;
  try {
    const [first] = await recordsAt("count=1&from=" + encodeURIComponent(parsePosition(text)));
    if (!first) return showError("No records at or after " + text + ".");
    const from = Math.max(numberOf(first) - kShown / 2, firstLsn());
    const records = await recordsAt("count=" + kShown + "&from=" + from);

    if (topic !== selected) return;
    $("filter").value = filter = "";
    setFollowing(false, "Records around " + numberOf(first));
    showRecords(records, numberOf(first));
  } catch (error) {
    showError(error.message);
  }
}
$("pause").onclick = () => (following ? setFollowing(false, "Records (paused)") : setFollowing(true, "Newest records"));
$("jump").onsubmit = (event) => {
  event.preventDefault();
  const text = $("target").value.trim();
  if (text) jump(text);
};

let recordBytes = null, recordJson = null;
function hexBytesPerRow() {
  if (innerWidth < 420) return 4;
  return innerWidth < 640 ? 8 : 16;
}
function formatRecord(format) {
  const part = recordBytes.subarray(0, kRecordBytesMax);
  if (format === "hex") return dump(part, hexBytesPerRow());
  const bytes = format === "json" ? new TextEncoder().encode(recordJson) : part;
  return readable(bytes, true, part.length < recordBytes.length);
}
function showRecordBytes(format) {
  const pre = $("record").querySelector("pre");
  pre.className = format === "hex" ? "" : "text";
  setText(pre, formatRecord(format));
  for (const button of $("formats").children) {
    button.hidden = button.value === "json" && recordJson === null;
    button.setAttribute("aria-pressed", button.value === format);
  }
}
// Shows the key and the headers of `item`, which is null if the record has neither.
function showFields(item) {
  const key = item && fieldText(item, "key", kFieldBytesMax), headers = item?.headers ?? [], rows = [];
  if (key !== null) rows.push(["Key", fieldNode(key)]);

  for (const header of headers.slice(0, kShown)) {
    const name = fieldText(header, "name", kPreview), value = fieldText(header, "value", kFieldBytesMax);
    rows.push(["Header", fieldNode(name), ": ", fieldNode(value)]);
  }
  if (headers.length > kShown) rows.push(["Headers", note(number(headers.length - kShown) + " more")]);
  if (item?.headers_omitted) rows.push(["Headers", note("larger than 64 KiB; raftctl get --with-headers prints them")]);

  $("fields").replaceChildren(...rows.flatMap(([label, ...content]) =>
    [element("dt", {}, label), element("dd", {class: "bytes"}, ...content)]));
  $("fields").hidden = rows.length === 0;
}
// Describes the open record from the `headers` of its response. `name` is that of its topic.
function describeRecord(headers, name) {
  const facts = [new Date(Number(headers.get("Raftd-Timestamp-Ms"))).toISOString().replace("T", " ")];
  const position = headers.get("Raftd-Position");
  if (topic) facts.push("LSN " + headers.get("Raftd-Lsn"));
  else if (position) facts.push(`position ${position} in ${name ?? "a deleted topic"}`);
  facts.push("term " + headers.get("Raftd-Term"));
  facts.push(headers.has("Raftd-Tombstone") ? "tombstone" : plural(recordBytes.length, "byte"));
  const isTruncated = recordBytes.length > kRecordBytesMax;
  return facts.join(", ") + (isTruncated ? "; the first " + size(kRecordBytesMax) + " are shown" : "");
}
async function openRecord(lsn) {
  try {
    const response = await request("v1/records/" + lsn + "?stale=true" + topicQuery());
    recordBytes = new Uint8Array(await response.arrayBuffer());

    // The response has neither the record's key and headers nor the name of its topic, so those take a second request.
    const position = response.headers.get("Raftd-Position");
    const needsJson = response.headers.has("Raftd-Has-Metadata") || (position && !topic);
    const item = needsJson ? (await recordsAt("count=1&from=" + lsn, kFieldBytesMax))[0] : null;
    const name = topic?.name ?? item?.topic;
    if (needsJson && (!item || numberOf(item) !== +lsn)) throw new Error("the record was just removed");

    const isTombstone = response.headers.has("Raftd-Tombstone");
    showFields(item);
    for (const node of [$("formats"), $("save"), $("record").querySelector("pre")]) node.hidden = isTombstone;
    setText($("title"), "Record " + lsn + (topic ? " in " + name : ""));
    setText($("meta"), describeRecord(response.headers, name));

    URL.revokeObjectURL($("save").href);
    $("save").href = URL.createObjectURL(new Blob([recordBytes]));  // a plain link would not send the token
    $("save").download = "record-" + response.headers.get("Raftd-Lsn");

    recordJson = recordBytes.length > kRecordBytesMax ? null : formatJson(recordBytes);
    showRecordBytes(recordJson === null ? "text" : "json");

    const hash = hashFor(topic?.name, lsn);
    $("link").href = hash;
    history.replaceState(null, "", hash);
    if (!$("record").open) $("record").showModal();
  } catch (error) {
    showError("Record " + lsn + ": " + error.message);
  }
}
// Shows the newest records of `selected`, or of the entire log if it is null.
function selectTopic(selected) {
  topic = selected;
  group = null;

  const headings = $("records").querySelectorAll("th"), unit = topic ? "Position" : "LSN";
  setText(headings[0], unit);
  setText(headings[1], topic ? "LSN" : "Topic");
  fill($("target"), {
    placeholder: unit + ", 14:30, -2h",
    "aria-label": `Jump to ${topic ? "a position" : "an LSN"} or a time`,
  });
  setText($("empty").lastChild, `raftctl append ${topic ? "--topic " + topic.name + " " : ""}hello`);

  $("records").classList.toggle("in-topic", topic !== null);
  $("all-records").hidden = !topic;
  $("about-topic").hidden = $("partition").hidden = true;

  showRecords([]);
  $("empty").hidden = true;
  setFollowing(true, "Newest records");
  showTopics();
  showGroups();
}
function leaveTopic(message) {
  history.replaceState(null, "", location.pathname + location.search);
  selectTopic(null);
  showError(message);
}
$("all-records").onclick = () => { location.hash = ""; };
let awaitedLink = null;  // the URL's hash if it names a topic that does not exist yet
// Opens the topic and the record that the URL names, as in `#topic=orders&record=5`.
async function openLink() {
  const hash = location.hash, link = new URLSearchParams(hash.slice(1));
  const name = link.get("topic")?.replace(/@0$/, "") || undefined;
  if (!status) return;
  if (name !== topic?.name) {
    try {
      const found = name && await requestJson("v1/topics/" + encodeURIComponent(name));
      if (hash !== location.hash) return;
      awaitedLink = null;
      selectTopic(found ? {name, id: found.id, first: 1, last: found.next_position - 1} : null);
      await loadTopicBounds();
      showPaging();
    } catch (error) {
      if (hash !== location.hash || (hash === awaitedLink && !topic)) return;
      if (error.code !== "no_topic") return leaveTopic(error.message);
      awaitedLink = hash;
      selectTopic(null);
      return showError(`Waiting for topic ${name}, which does not exist yet.`);
    }
  }

  if (!/^\d{1,16}$/.test(link.get("record"))) return;
  await jump(link.get("record"));
  openRecord(link.get("record"));
}
onhashchange = openLink;
for (const button of $("formats").children) button.onclick = () => showRecordBytes(button.value);
$("record").onclose = () =>
  history.replaceState(null, "", location.pathname + location.search + (topic ? hashFor(topic.name) : ""));
$("close").onclick = () => $("record").close();

// Retention, cursors and topics change rarely, so they are polled less often.
let retention = null, cursorPage = null, topicPage = null, groupPage = null;
let group = null;  // the name of the group whose offsets are listed as cursors
async function pollLists() {
  try {
    const rules = await requestJson("v1/retention/rules").catch(() => ({rules: []}));  // a limited token is denied
    retention = {...await requestJson("v1/retention"), ...rules};

    const first = await requestJson("v1/cursors");
    // Reading every page would take too long, but the cursors of the selected topic may be on any of them.
    const needsTopicPage = first.next_page && topic && group === null;
    cursorPage = needsTopicPage ? await requestJson("v1/cursors?" + topicQuery().slice(1)) : first;
    showCursors();
  } catch { /* there is no leader, which the page header already shows */ }

  showFooter();
  loadTopics();
  loadGroups();
  if (awaitedLink === location.hash) openLink();

  const selected = topic;
  await loadTopicBounds().then(showPaging, (error) => {
    if (error.code === "no_topic" && topic === selected) leaveTopic(`Topic ${selected.name} was deleted.`);
  });
}
async function loadTopics() {
  const prefix = $("prefix").value.trim();
  try {
    const found = await listTopics(prefix);
    if (prefix !== $("prefix").value.trim()) return;
    topicPage = found;
    showTopics();
  } catch { /* there is no leader, or the leader's version has no topics */ }
}
$("prefix").oninput = loadTopics;
function showTopics() {
  $("topics").hidden = !topicPage?.total;
  if ($("topics").hidden) return;

  const all = foldPartitions(topicPage.topics), topics = all.slice(0, kShown);
  const more = topicPage.more || all.length > kShown;
  const {total} = topicPage, body = $("topics").querySelector("tbody"), isComplete = topicPage.topics.length === total;
  setText($("topics").querySelector("h2"), `Topics (${number(isComplete ? all.length : total)}`
    + (!isComplete && all.length < topicPage.topics.length ? ", counting each partition)" : ")"));

  body.closest(".scroll").hidden = topics.length === 0;
  $("more-topics").hidden = !more && topics.length > 0;
  setText($("more-topics"),
    more ? `Showing the first ${kShown}. Type a name to find the others.` : "No name starts with this text.");

  reconcile(body, topics, (item) => item.id, (item) =>
    element("tr", {}, element("td", {}, topicLink(item.name), element("span", {class: "dim"})),
      element("td"), element("td"), element("td")));
  topics.forEach(({partitions, policy}, row) => {
    const [name, last, bytes, kept] = body.children[row].children;
    const count = partitions.reduce((sum, item) => sum + item.next_position - 1, 0);
    setText(name.lastChild, partitions.length > 1 ? ` (${number(partitions.length)}\u00a0partitions)` : "");
    const suffix = partitions.length > 1 ? " in total" : "";
    setText(last, count ? number(count) + suffix : "–");
    setText(bytes, describeSize(partitions));
    setText(kept, policy ? describePolicy(policy) : "default");
    body.children[row].ariaCurrent = partitions.some((item) => item.id === topic?.id) ? "true" : null;
  });
}
async function loadGroups() {
  try {
    groupPage = await requestJson("v1/groups");
    showGroups();
  } catch { /* there is no leader */ }
}
// Lists the Kafka consumer groups with the most lag, and updates the cursors, which depend on the selected group.
function showGroups() {
  const groups = groupPage?.groups ?? [], body = $("groups").querySelector("tbody");
  const shown = groups.sort((a, b) => b.lag_records - a.lag_records).slice(0, kShown);
  if (!shown.some((item) => item.name === group)) group = null;

  $("groups").hidden = groups.length === 0;
  setText($("groups").querySelector("h2"), "Consumer groups" + describeLimit(groups.length, groupPage?.more));

  reconcile(body, shown, (item) => JSON.stringify([item.name, item.name_base64]), (item) => {
    const name = fieldText(item, "name", kFieldBytesMax);
    const button = element("button", {title: "Show or hide the lag of each partition"}, name);
    button.onclick = () => {
      group = group === item.name ? null : item.name;
      showGroups();
    };
    return element("tr", {}, element("td", {}, button), ...[1, 2, 3].map(() => element("td")));
  });

  shown.forEach((item, row) => {
    const cells = body.children[row].children;
    setText(cells[1], item.state.replace("_", " "));
    setText(cells[2], number(item.members));
    setText(cells[3], number(item.lag_records));
    cells[1].className = {empty: "dim", no_coordinator: "bad"}[item.state] ?? "";
    body.children[row].ariaCurrent = item.name === group ? "true" : null;
  });

  showCursors();
}
function describeLimit(count, more) {
  if (count <= kShown) return more ? " (incomplete)" : "";
  return ` (the ${kShown} of ${more ? "the first " : ""}${number(count)} with the most lag)`;
}
function cursorsTitle() {
  if (group !== null) return "Cursors of this group";
  return topic ? "Cursors of this topic" : "Cursors";
}
function cursorRow(item) {
  const name = element("td", {}, element("span"));
  if (item.topic) {
    const scope = item.topic.endsWith("*") ? item.topic : topicLink(item.topic);
    name.append(element("span", {class: "dim"}, " in ", scope));
  }
  return element("tr", {title: printable(item.name)}, name, ...[1, 2, 3].map(() => element("td")));
}
// Returns the text and the class of the cell that shows how far a cursor is behind.
function cursorDelay(item) {
  if (item.trimmed) return {text: "trimmed", tone: "bad"};
  if (item.lag_records === 0) return {text: "caught up", tone: "dim"};
  return {text: item.lag_seconds === null ? "–" : span(item.lag_seconds * 1000), tone: ""};
}
// Lists the trimmed cursors first, followed by the cursors with the most lag. A selected group or topic limits the
// list. Otherwise, the list omits the untrimmed offsets of groups, which the list of groups sums up.
function showCursors() {
  if (!cursorPage) return;
  const body = $("cursors").querySelector("tbody"), cursors = cursorPage.cursors.filter((item) => {
    if (group !== null) return item.name === "kafka/" + group;
    return topic ? item.topic === topic.name : $("groups").hidden || item.trimmed || !item.name.startsWith("kafka/");
  });
  const shown = cursors.sort((a, b) => b.trimmed - a.trimmed || b.lag_records - a.lag_records).slice(0, kShown);

  setText($("cursors").querySelector("h2"), cursorsTitle() + describeLimit(cursors.length, cursorPage.next_page));
  $("cursors").hidden = cursors.length === 0 && !$("groups").hidden && group === null && !topic;
  $("no-cursors").hidden = cursors.length > 0;
  body.closest(".scroll").hidden = cursors.length === 0;

  reconcile(body, shown, (item) => (item.topic ?? "") + " " + item.name, cursorRow);
  shown.forEach((item, row) => {
    const cells = body.children[row].children;
    const delay = cursorDelay(item);
    setText(cells[0].firstChild, printable(item.name) + (item.hold && !item.hold_expired ? " (hold)" : ""));
    setText(cells[1], number(item.lsn ?? item.position));
    setText(cells[2], number(item.lag_records));
    setText(cells[3], delay.text);
    cells[3].className = delay.tone;
  });
}
function describeRecords() {
  const first = status.first_lsn, last = status.commit_lsn;
  const range = `${number(first)} to ${number(last)}`;
  if (!(status.records_max > last - first + 1)) return last < first ? "none" : range;
  return last < first ? `up to ${number(status.records_max)} in topics` : range + ", and earlier ones in topics";
}
function describeLogRetention() {
  const bounds = [retention.bytes && size(retention.bytes), retention.age_ms && span(retention.age_ms),
    retention.records && plural(retention.records, "record")].filter(Boolean);
  const text = bounds.length ? "the newest " + bounds.join(", ") : "unlimited";
  const covered = retention.rules.reduce((sum, rule) => sum + rule.topics, retention.settings_topics ?? 0);
  if (covered === 0) return text;
  return `${text} by default; own policy for ${plural(covered, "topic")}${retention.expiry_paused ? " (paused)" : ""}`;
}
function showFooter() {
  if (!status) return;
  const facts = [];
  if (status.commit_lsn !== null) facts.push(["Records", describeRecords()]);
  if (retention) {
    facts.push(["Data", size(status.data_bytes ?? retention.data_bytes)]);
    facts.push(["Retention", describeLogRetention()]);
  }

  const firstExpiring = status.members.filter((member) => member.certificates_expiry_s)
    .sort((a, b) => a.certificates_expiry_s - b.certificates_expiry_s)[0];
  if (firstExpiring) {
    const day = new Date(firstExpiring.certificates_expiry_s * 1000).toISOString().slice(0, 10);
    facts.push(["Certificates", `the first expires on ${day} (${firstExpiring.name})`]);
  }

  showFacts($("summary"), facts);
}
// Shows pairs of a label and a value in the list `node`.
function showFacts(node, facts) {
  const buildFact = ([label]) => element("div", {}, element("dt", {}, label + " "), element("dd"));
  reconcile(node, facts, ([label]) => label, buildFact);
  facts.forEach((fact, i) => setText(node.children[i].lastChild, fact[1]));
  node.hidden = false;
}

// All updates arrive on one event stream. EventSource cannot send a token, so open() parses the stream itself.
function markUpdated() {
  lastUpdateAt = performance.now();
}
async function open() {
  const controller = new AbortController();
  stream = controller;
  controller.heardAt = performance.now();
  try {
    const response = await get("v1/watch", {signal: controller.signal});
    if (response.status === 401 || response.status === 403)
      return showSignIn((await response.json()).error, response.status === 403);
    if (!response.ok) return;

    controller.begun = true;
    hasHistory = false;  // samples and events may have been missed without a stream

    // A blank line ends each event. The text after the last one is the start of an event that is still incomplete.
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let text = "";;) {
      const {value, done} = await reader.read();
      if (done) return;
      const frames = (text + value).split("\n\n");
      text = frames.pop();
      controller.heardAt = performance.now();
      markUpdated();
      for (const [name, update] of frames.map((item) => item.split("\n")))
        if (name.startsWith("event: ")) handlers[name.slice(7)](JSON.parse(update.slice(6)));
    }
  } catch { /* the connection failed or was aborted */ } finally {
    if (stream === controller) stream = null;
  }
}
const handlers = {
  status(update) {
    const first = !status;
    status = update;
    if (update.cluster_id && update.cluster_id !== cluster) {  // after a restore, LSNs may refer to different records
      if (cluster) leaveTopic("");
      cluster = update.cluster_id;
      newest = -1;
      events = [];
      samples = [];
    }

    $("content").hidden = false;
    addSample(Date.now(), update);
    if (!hasHistory) loadHistory();
    hasHistory = true;

    showState();
    showMembers();
    showDiagram();
    showCharts();
    showPaging();
    follow();

    if (!first) return showFooter();
    openLink();
    pollLists();
  },
  why(update) {
    why = update;
    showState();
  },
  events(update) {
    const known = new Map(events.map((item) => [item.key, item]));
    for (const item of update.events) {
      item.key = [item.time_ms, item.member, item.event, Object.values(item.fields)].join(" ");
      known.set(item.key, item);
    }

    events = [...known.values()].sort((a, b) => a.time_ms - b.time_ms).slice(-kEventsMax);
    showEvents();
  },
};
// The stream is also silent when the cluster does not change, so /healthz shows whether the gateway is alive. The
// stream can still be dead because of a proxy or a lost connection, and is reopened after kStreamIdleMs.
async function probe() {
  if (stream && performance.now() - stream.heardAt > kStreamIdleMs) {
    stream.abort();
    stream = null;
  }
  if (!stream) open();

  try {
    await fetch("healthz", {cache: "no-store", signal: AbortSignal.timeout(2000)});
    if (stream?.begun) markUpdated();
    reason = "The gateway is reachable, but its update stream has not started yet.";
  } catch (error) {
    reason = "The gateway at " + location.host
      + (error.name === "TimeoutError" ? " did not respond within 2 s." : " is not responding.");
  }
}
// Browsers allow six connections per host across all tabs, so a hidden tab releases its connection after a minute.
let hiddenTimer = 0;
document.onvisibilitychange = () => {
  clearTimeout(hiddenTimer);
  if (document.hidden) hiddenTimer = setTimeout(() => stream?.abort(), 60000);
  if (document.hidden || stream) return;
  markUpdated();
  open();
};
let ticks = 0;
setInterval(async () => {
  if (document.hidden || !$("login").hidden) return;  // the tab is hidden or the user is not signed in
  ++ticks;
  if (performance.now() - lastUpdateAt > 2000) await probe();
  showState();
  if (ticks % 5 === 0 && performance.now() - lastUpdateAt < kStaleMs) pollLists();
}, 1000);
open();
