// Sums up the records, the retention policy and the certificates at the bottom of the page.
/** @import {Retention, Status} from "./types.js" */
import {ignoreFailure, requestJson} from "./api.js";
import {cluster, firstLsn, hasEarlierRecords, lastLsn} from "./cluster.js";
import {$, showFacts} from "./dom.js";
import {number, plural, size, span} from "./format.js";

/** @type {Retention | null} */
let retention = null;

/** @param {Status} status */
function describeRecords(status) {
  const isEmpty = lastLsn() < firstLsn(), range = `${number(firstLsn())} to ${number(lastLsn())}`;
  if (!hasEarlierRecords()) return isEmpty ? "none" : range;
  return isEmpty ? `up to ${number(status.records_max ?? 0)} in topics` : range + ", and earlier ones in topics";
}

/** @param {Retention} policy */
function describeRetention(policy) {
  const {bytes, age_ms: ageMs, records, rules, settings_topics: others = 0, expiry_paused: isPaused} = policy;
  const bounds = [bytes && size(bytes), ageMs && span(ageMs), records && plural(records, "record")].filter(Boolean);
  const text = bounds.length ? "the newest " + bounds.join(", ") : "unlimited";
  const covered = rules.reduce((sum, rule) => sum + rule.topics, others);
  if (covered === 0) return text;
  return `${text} by default; own policy for ${plural(covered, "topic")}${isPaused ? " (paused)" : ""}`;
}

export function showFooter() {
  const {status} = cluster, facts = [];
  if (!status) return;
  if (status.commit_lsn !== null) facts.push(["Records", describeRecords(status)]);
  if (retention)
    facts.push(["Data", size(status.data_bytes ?? retention.data_bytes)], ["Retention", describeRetention(retention)]);

  const [first] = status.members.filter((member) => member.certificates_expiry_s)
    .sort((a, b) => Number(a.certificates_expiry_s) - Number(b.certificates_expiry_s));
  if (first) {
    const day = new Date(Number(first.certificates_expiry_s) * 1000).toISOString().slice(0, 10);
    facts.push(["Certificates", `the first expires on ${day} (${first.name})`]);
  }
  showFacts($("#summary"), facts);
}

/** @param {AbortSignal} signal */
export async function loadRetention(signal) {
  const rules = await requestJson("v1/retention/rules", signal).catch(ignoreFailure);  // a limited token is denied
  retention = {rules: [], ...await requestJson("v1/retention", signal), ...rules};
  showFooter();
}

export function clearRetention() {
  retention = null;
}
