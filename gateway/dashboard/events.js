// Collects the members' events and lists them as incidents, newest first.
/** @import {MemberEvent, Status} from "./types.js" */
import {requestJson} from "./api.js";
import {printable} from "./bytes.js";
import {$, element, reconcile} from "./dom.js";
import {clock} from "./format.js";
import {summarize} from "./incidents.js";

const kEventsMax = 500, kRowsMax = 100;

/** @type {MemberEvent[]} */
let events = [];
/** The name for each member ID that the page has seen, including those of removed members. */
const names = new Map();

/** @param {MemberEvent} item */
const keyOf = (item) => [item.time_ms, item.member, item.event, Object.values(item.fields)].join(" ");

/**
 * Returns `item` with names in place of IDs. A member reports only the ID of a peer that is not in its membership.
 * @param {MemberEvent} item
 */
function withNames(item) {
  const fields = {...item.fields};
  for (const field of ["peer", "to"].filter((name) => name in fields)) {
    const id = fields[field] || fields.id || "0";
    if (/^\d+$/.test(id)) fields[field] = names.get(id) ?? (id === "0" ? "an unknown peer" : "member " + id);
  }
  return {...item, fields};
}

/** @param {MemberEvent} item */
function logLine(item) {
  const fields = Object.entries(item.fields).map((pair) => pair.join("="));
  return printable([item.member, item.event, ...fields].join(" "));
}

function showEvents() {
  reconcile($("#events tbody"), summarize(events.map(withNames)).reverse().slice(0, kRowsMax),
    (row) => [keyOf(row.events[0]), row.events.length, row.text],
    (row) => element("tr", {title: row.events.map(logLine).join("\n")}, element("td", {class: "dim"}, clock(row.at)),
      element("td", {}, element(row.event === "became_leader" ? "b" : "span", {}, printable(row.text)))));
}

/** @param {Status} status */
export function learnNames(status) {
  const known = names.size;
  for (const {id, name} of [...status.members, ...status.others ?? []]) if (name) names.set(String(id), name);
  if (names.size > known) showEvents();
}

/** @param {{events: MemberEvent[]}} update */
export function addEvents(update) {
  for (const {fields} of update.events) if (fields.peer && fields.id) names.set(fields.id, fields.peer);
  const known = new Map([...events, ...update.events].map((item) => [keyOf(item), item]));
  events = [...known.values()].sort((a, b) => a.time_ms - b.time_ms).slice(-kEventsMax);
  showEvents();
}

/** @param {AbortSignal} signal */
export async function loadEvents(signal) {
  addEvents(await requestJson("v1/events?count=" + kEventsMax, signal));
}

export function clearEvents() {
  events = [];
  names.clear();
  showEvents();
}
