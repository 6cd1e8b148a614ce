// Lists the topics, with the partitions of each in one row.
/** @import {Policy, Topic, TopicList} from "./types.js" */
import {requestJson} from "./api.js";
import {$, childrenOf, element, reconcile, select, setText, showText, tableRow} from "./dom.js";
import {kShown, number, size, span} from "./format.js";
import {navigate, onChange, partitionedName, topicLink, topicName, view} from "./route.js";

const kPartitionsMax = 1024;
const prefixInput = select("#prefix", HTMLInputElement);

/** @type {TopicList} */
let listed = {topics: [], more: false, total: 0};

/**
 * Lists the topics whose names start with `prefix`. Reads further pages only to complete a run of partitions.
 * @param {string} prefix @param {AbortSignal} signal @returns {Promise<TopicList>}
 */
export async function listTopics(prefix, signal) {
  const topics = [];
  for (let pages = 1, after = "";; ++pages) {
    const found = await requestJson("v1/topics?prefix=" + encodeURIComponent(prefix) + after, signal);
    topics.push(...found.topics);
    if (!found.more || pages === 3 || !/:\d+$/.test(topics.at(-1).name)) return {...found, topics};
    after = "&after=" + encodeURIComponent(topics.at(-1).name);
  }
}

/**
 * Returns the partitions of each of `topics` that is not itself partition 1 or higher of another one.
 * @param {Topic[]} topics
 */
export function foldPartitions(topics) {
  const rest = new Map(topics.map((topic) => [topic.name, topic])), folded = [];
  for (const topic of rest.values()) {
    const partitions = [topic];
    folded.push(partitions);
    if (!/^[^:/]{1,249}$/.test(topic.name)) continue;
    while (partitions.length < kPartitionsMax) {
      const next = rest.get(topic.name + ":" + partitions.length);
      if (!next) break;
      partitions.push(next);
      rest.delete(next.name);
    }
  }
  return folded;
}

/** @param {Policy | null} policy */
export function describePolicy(policy) {
  let text = policy?.age_ms ? span(policy.age_ms) : "forever";
  if (!policy || policy.follows_default) text = "as long as the log";
  if (policy?.bytes) text += `, up to ${size(policy.bytes)}`;
  return policy?.compact ? text + ", compacted" : text;
}

/** @param {HTMLElement} row @param {Topic[]} partitions */
function showTopic(row, partitions) {
  const [name, last, bytes, kept] = childrenOf(row), [{policy, has_gaps: hasGaps}] = partitions;
  const count = partitions.reduce((sum, item) => sum + item.next_position - 1, 0);
  const total = partitions.reduce((sum, item) => sum + item.bytes, 0), hasSeveral = partitions.length > 1;
  setText(name.children[1], hasSeveral ? ` (${number(partitions.length)}\u00a0partitions)` : "");
  const suffix = hasSeveral ? " in total" : "";
  setText(last, count ? number(count) + suffix : "–");

  // The size of a topic does not fall when it is compacted.
  setText(bytes, (total && hasGaps ? "≤\u00a0" : "") + size(total));
  setText(kept, policy ? describePolicy(policy) : "default");
  row.ariaCurrent = partitions.some((item) => item.name === (topicName() ?? partitionedName())) ? "true" : null;
}

function showTopics() {
  const {topics, total} = listed, all = foldPartitions(topics), shown = all.slice(0, kShown);
  const isComplete = topics.length === total, countsPartitions = !isComplete && all.length < topics.length;
  $("#topics").hidden = total === 0;
  $("#records").classList.toggle("can-look-up", total > 0);
  setText($("#topics h2"),
    `Topics (${number(isComplete ? all.length : total)}${countsPartitions ? ", counting each partition" : ""})`);

  $("#topics .scroll").hidden = shown.length === 0;
  const absence = shown.length === 0 ? "No name starts with this text." : "";
  showText($("#more-topics"),
    listed.more || all.length > kShown ? `Showing the first ${kShown}. Type a name to find the others.` : absence);

  const rows = reconcile($("#topics tbody"), shown, ([topic]) => [topic.id, topic.name],
    ([topic]) => tableRow("#topics", topicLink(topic.name), element("span", {class: "dim"})));
  shown.forEach((partitions, i) => showTopic(rows[i], partitions));
}

/** @param {AbortSignal} signal */
export async function loadTopics(signal) {
  // The gateway refuses a prefix with characters that no name can have.
  listed = await listTopics(view.prefix ?? "", signal).catch((error) => {
    if (error.status !== 400 || view.prefix === null) throw error;
    return {topics: [], more: false, total: listed.total || 1};
  });
  showTopics();
}

export function clearTopics() {
  listed = {topics: [], more: false, total: 0};
  showTopics();
}

function showPrefix() {
  if (prefixInput.value.trim() !== (view.prefix ?? "")) prefixInput.value = view.prefix ?? "";
}

prefixInput.oninput = () => navigate({prefix: prefixInput.value.trim() || null}, {replaces: true});
onChange(["prefix"], showPrefix);
onChange(["topic"], showTopics);
showPrefix();
