// Lists the cursors: the trimmed ones first, followed by those with the most lag.
/** @import {Cursor} from "./types.js" */
import {requestJson} from "./api.js";
import {printable} from "./bytes.js";
import {$, childrenOf, element, fill, reconcile, setText, tableRow} from "./dom.js";
import {describeLimit, kShown, number, span} from "./format.js";
import {hasGroups} from "./groups.js";
import {onChange, topicLink, topicName, view} from "./route.js";

/** @type {{cursors: Cursor[], next_page?: string} | null} */
let listed = null;

/** @param {Cursor} cursor */
const keyOf = (cursor) => (cursor.topic ?? "") + " " + cursor.name;

/**
 * Returns true if the cursor's lag is only an upper bound. The lag of a pattern counts the LSNs of other topics too.
 * @param {Cursor} cursor
 */
const hasInexactLag = (cursor) => cursor.lag_records > 0 && Boolean(cursor.topic?.endsWith("*"));

/** @param {Cursor} cursor */
const leastLag = (cursor) => (hasInexactLag(cursor) ? 1 : cursor.lag_records);

/**
 * Returns true if `scope` is a pattern that selects the topic `other`, or all topics of the pattern `other`.
 * @param {string} scope @param {string} other
 */
function covers(scope, other) {
  if (scope.endsWith("@*")) return other.replace(/:[1-9]\d*$/, "") === scope.slice(0, -2);
  return scope.endsWith("*") && other.startsWith(scope.slice(0, -1));
}

/**
 * A selected group, topic or pattern limits the list to the cursors that read it. Otherwise, the list omits the
 * untrimmed offsets of groups, which the list of groups sums up.
 * @param {Cursor} cursor
 */
function isSelected({name, topic = "", trimmed}) {
  const scope = topicName() ?? view.topic;
  if (view.group !== null) return name === "kafka/" + view.group;
  if (scope === null) return !hasGroups() || trimmed || !name.startsWith("kafka/");
  return topic !== "" && (topic === scope || covers(topic, scope) || covers(scope, topic));
}

function title() {
  if (view.group !== null) return "Cursors of this group";
  if (view.topic === null) return "Cursors";
  return topicName() ? "Cursors of this topic" : "Cursors of these topics";
}

/** @param {Cursor} cursor */
function buildRow({name, topic}) {
  const scope = topic ? element("span", {class: "dim"}, " in ", topicLink(topic)) : "";
  return fill(tableRow("#cursors", element("span"), scope), {title: printable(name)});
}

/**
 * Returns the text and the class of the cell that shows how far a cursor is behind.
 * @param {Cursor} cursor @returns {[string, string]}
 */
function describeDelay(cursor) {
  if (cursor.trimmed) return ["trimmed", "bad"];
  if (cursor.lag_records === 0) return ["caught up", "dim"];
  return [cursor.lag_seconds === null ? "–" : span(cursor.lag_seconds * 1000), ""];
}

function showCursors() {
  if (!listed) return;
  const cursors = listed.cursors.filter(isSelected), isEmpty = cursors.length === 0;
  const shown = cursors.sort((a, b) => +b.trimmed - +a.trimmed || b.lag_records - a.lag_records).slice(0, kShown);
  // An upper bound gets a cursor into the list, but does not put it above one that is known to be behind.
  shown.sort((a, b) => +b.trimmed - +a.trimmed || leastLag(b) - leastLag(a));

  setText($("#cursors h2"), title() + describeLimit(cursors.length, Boolean(listed.next_page)));
  $("#cursors").hidden = isEmpty && hasGroups() && (view.group ?? view.topic) === null;
  $("#no-cursors").hidden = !isEmpty;
  $("#cursors .scroll").hidden = isEmpty;

  const rows = reconcile($("#cursors tbody"), shown, keyOf, buildRow);
  shown.forEach((cursor, i) => {
    const [name, next, lag, delay] = childrenOf(rows[i]);
    setText(name.children[0], printable(cursor.name) + (cursor.hold && !cursor.hold_expired ? " (hold)" : ""));
    setText(next, number(cursor.lsn ?? cursor.position ?? 0));
    setText(lag, (hasInexactLag(cursor) ? "at most " : "") + number(cursor.lag_records));
    setText(delay, ...describeDelay(cursor));
  });
}

/** @param {AbortSignal} signal */
export async function loadCursors(signal) {
  /** @type {NonNullable<typeof listed>} */
  const first = await requestJson("v1/cursors", signal), name = topicName();

  // Reading every page would take too long, but the cursors of the selected topic may be on any of them.
  if (first.next_page && name !== null) {
    const own = await requestJson("v1/cursors?topic=" + encodeURIComponent(name + "@0"), signal);
    first.cursors = first.cursors.filter((cursor) => cursor.topic !== name).concat(own.cursors);
  }
  listed = first;
  showCursors();
}

export function clearCursors() {
  listed = null;
  $("#cursors tbody").replaceChildren();
  $("#cursors").hidden = true;
}

onChange(["topic", "group"], showCursors);
