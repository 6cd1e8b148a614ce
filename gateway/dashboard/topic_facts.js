// Describes the topic of the view, and offers its other partitions.
/** @import {Topic} from "./types.js" */
import {requestJson} from "./api.js";
import {$, element, reconcile, select, showFacts} from "./dom.js";
import {clock, number, size} from "./format.js";
import {kEntireLog, navigate, onChange, partitionedName, topicName, view} from "./route.js";
import {currentSource} from "./source.js";
import {describePolicy, foldPartitions, listTopics} from "./topics.js";

const menu = select("#partition", HTMLSelectElement);

export function clearTopicFacts() {
  showFacts($("#about-topic"), []);
  menu.replaceChildren();
  menu.hidden = true;
}

/** @param {Topic} topic */
function describeRetention({rule, policy}) {
  if (!policy) return describePolicy(policy);
  return `${describePolicy(policy)} (${policy.source === "settings" ? "settings" : "rule " + rule?.pattern})`;
}

/** @param {Topic} topic @param {AbortSignal} signal */
async function loadPartitions(topic, signal) {
  const [base] = topic.name.split(":");
  if (topic.name.includes("/") || (base === topic.name && !topic.has_partitions)) return;
  const first = base === topic.name ? topic : await requestJson("v1/topics/" + encodeURIComponent(base), signal);
  const [partitions] = foldPartitions([first, ...(await listTopics(base + ":", signal)).topics]);

  const options = partitions.map((item, i) => [i ? item.name : base + "@0", "Partition " + i]);
  reconcile(menu, [[base + "@*", "All partitions"], ...options], ([value]) => value,
    ([value, label]) => element("option", {value}, label));
  if (menu.value !== view.topic) menu.value = view.topic ?? "";
  menu.hidden = partitions.length === 1 || menu.selectedIndex < 0;
}

/** @param {Topic} topic */
function showTopicFacts(topic) {
  const {first_position: first = 1, next_position: next} = topic, source = currentSource();
  if (source.topicId === String(topic.id)) Object.assign(source, {trimmedBefore: first, lastPosition: next - 1});
  showFacts($("#about-topic"), [
    ["First position", first < next ? number(first) : "none"],
    ["Next", number(next)],
    ["Size", (topic.has_gaps ? "at most " : "about ") + size(topic.bytes)],
    ["Last write", topic.last_write_ms ? clock(topic.last_write_ms) : "–"],
    ["Kept", describeRetention(topic)],
  ]);
}

/** @param {AbortSignal} signal */
export async function loadTopicFacts(signal) {
  const name = topicName() ?? partitionedName();
  if (name === null || view.key !== null) return;
  /** @type {Topic} */
  const topic = await requestJson(`v1/topics/${encodeURIComponent(name)}?first=true`, signal).catch((error) => {
    if (error.status === 404) clearTopicFacts();
    throw error;
  });

  if (topicName() !== null) showTopicFacts(topic);
  await loadPartitions(topic, signal);
}

menu.onchange = () => navigate({...kEntireLog, topic: menu.value});

// The menu stays while the user moves through its partitions, so that it keeps the focus.
onChange(["topic", "key"], () => {
  if (view.key !== null || menu.value !== view.topic) clearTopicFacts();
  $("#about-topic").hidden = true;
});
