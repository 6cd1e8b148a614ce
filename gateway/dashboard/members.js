// Shows the table of members, and a membership change that is in progress.
/** @import {Member, Status} from "./types.js" */
import {$, childrenOf, element, reconcile, setText, showFacts, tableRow} from "./dom.js";
import {number, size, span} from "./format.js";

/** @param {HTMLElement} cell @param {Member} member */
function showLag(cell, {lag_records: lag, lag_ms: lagMs}) {
  if (!cell.firstChild)
    cell.append(element("span", {class: "bar", "aria-hidden": "true"}, element("i")), element("span"));
  const [bar, text] = childrenOf(cell);
  cell.classList.toggle("none", lag === null);
  bar.hidden = lag === null;

  // A logarithmic scale keeps one record visible and still fits a million.
  childrenOf(bar)[0].style.width = Math.min(100, Math.log10(1 + (lag || 0)) / 6 * 100) + "%";
  const time = lagMs && lagMs >= 1000 ? ` (${span(lagMs)})` : "";
  setText(text, lag === null ? "–" : number(lag) + time);
}

/**
 * @template T
 * @param {HTMLElement} cell @param {T | null} value @param {(value: T) => string} format
 */
function showValue(cell, value, format) {
  if (value === null) setText(cell, "–", "none");
  else setText(cell, format(value), "");
}

/** @param {Member} member */
function roleClass(member) {
  if (member.role === "leader") return "leads";
  return member.state === "up" ? "" : "none";
}

/** @param {Status} status */
export function showMembers({members, config}) {
  const rows = reconcile($("#members tbody"), members, (member) => member.id, () => tableRow("#members"));
  members.forEach((member, i) => {
    const [name, role, state, lag, sync, data, disk, version, alarms] = childrenOf(rows[i]);
    const isUp = member.state === "up";
    setText(name, member.name);
    setText(role, member.role || (config.learners.includes(member.name) ? "learner" : "–"), roleClass(member));
    setText(state, (isUp ? "" : "✕ ") + member.state, isUp ? "" : "bad");
    showLag(lag, member);
    showValue(sync, member.sync_p99_ms, (ms) => number(ms) + " ms");
    showValue(data, member.data_bytes, size);
    showValue(disk, member.disk_free_bytes, size);
    showValue(version, member.version, String);

    const notices = [...member.alarms];
    if (member.install) notices.push("fetching a snapshot, " + member.install.percent + "%");
    if (member.error) notices.unshift(member.error);
    setText(alarms, notices.join("; ") || "none", notices.length === 0 ? "dim none" : "warn");
  });

  const change = [["Membership changing from", config.voters.join(", ")], ["to", config.next_voters.join(", ")]];
  showFacts($("#joint"), config.phase === "joint" ? change : []);
}
