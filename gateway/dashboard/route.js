// Keeps the view in the URL's fragment, as in `#topic=orders&key=17&record=5`. The fragment is the only state of a
// view: a control changes the fragment, and the page then shows what the fragment says. Links, Back and a reload
// therefore need no code of their own.
import {percentDecode, percentEncode, utf8} from "./bytes.js";
import {element, fieldNode} from "./dom.js";

/**
 * A number is a position if the view shows one topic without a key, and otherwise an LSN.
 * @typedef {object} View
 * @property {string | null} topic a topic or a pattern; null for the entire log
 * @property {string | null} key the key whose history is listed; remains percent-encoded, because it may be any bytes
 * @property {string | null} find the text that the listed records contain
 * @property {string | null} from the number at which the list starts
 * @property {string | null} to the number at which the list ends
 * @property {string | null} at the number, the ISO time or the `@TIME` of the record in the middle of the list
 * @property {string | null} record the number of the open record
 * @property {string | null} format how the open record is shown
 * @property {string | null} group the consumer group whose cursors are listed
 * @property {string | null} prefix the start of the names of the listed topics
 */

/** The changes that lead to the newest records of the same list. */
export const kNewest = {from: null, to: null, at: null, record: null, format: null};
/** The changes that lead to the newest records of the entire log. */
export const kEntireLog = {topic: null, key: null, find: null, ...kNewest, group: null};

const kNumber = /^\d{1,15}$/;
/** A search becomes a regular expression, whose size browsers limit. The input field has the same maximum length. */
const kText = /^(?=.*\S).{1,2000}$/s;
/** @type {Record<keyof View, RegExp>} */
const kValid = {topic: /./, key: /^/, find: kText, from: kNumber, to: kNumber, at: /^[1-9][\d:.TZ-]*$|^@./,
  record: /^[1-9]\d{0,14}$/, format: /^(json|text|hex)$/, group: /^/, prefix: /./};
const kFields = /** @type {(keyof View)[]} */ (Object.keys(kValid));

/** Returns the view of the URL. Ignores fields that are unknown or invalid, or that contradict a jump. */
function parse() {
  const pairs = location.hash.slice(1).split("&");
  const parsed = /** @type {View} */ (Object.fromEntries(kFields.map((name) => {
    const pair = pairs.find((item) => item.startsWith(name + "="));
    if (!pair) return [name, null];
    const bytes = percentDecode(pair.slice(name.length + 1));
    const value = name === "key" ? percentEncode(bytes) : new TextDecoder().decode(bytes);
    return [name, kValid[name].test(value) ? value : null];
  })));
  if (parsed.key !== null) parsed.topic ??= "*";
  if (parsed.at !== null) Object.assign(parsed, {find: null, from: null, to: null});
  return parsed;
}

/** The current view. Only this module changes it. @type {Readonly<View>} */
export const view = parse();

/** @type {{fields: (keyof View)[], listener: () => void}[]} */
const subscriptions = [];
/** @type {WeakMap<Element, Partial<View>>} */
const changesOfLinks = new WeakMap();

/**
 * Returns the URL of the current view with `changes`.
 * @param {Partial<View>} changes
 */
export function urlFor(changes) {
  const target = {...view, ...changes};
  const pairs = kFields.flatMap((name) => {
    const value = target[name];
    if (value === null) return [];
    return `${name}=${name === "key" ? value : percentEncode(utf8(value))}`;
  });
  return location.href.split("#")[0] + (pairs.length ? "#" + pairs.join("&") : "");
}

function update() {
  const previous = {...view};
  Object.assign(view, parse());
  for (const link of document.querySelectorAll("a")) {
    const changes = changesOfLinks.get(link);
    if (changes) link.href = urlFor(changes);
  }
  for (const {fields, listener} of subscriptions)
    if (fields.some((name) => view[name] !== previous[name])) listener();
}
addEventListener("hashchange", update);

/**
 * Calls `listener` whenever one of `fields` has changed.
 * @param {(keyof View)[]} fields @param {() => void} listener
 */
export function onChange(fields, listener) {
  subscriptions.push({fields, listener});
}

/**
 * Changes the view, and returns false if it is the same as before. With `replaces`, Back skips the previous view.
 * @param {Partial<View>} changes
 */
export function navigate(changes, {replaces = false} = {}) {
  const url = urlFor(changes);
  if (url === urlFor({})) return false;
  history[replaces ? "replaceState" : "pushState"](null, "", url);
  update();
  return true;
}

/**
 * Returns a link for a table, which applies `changes` to whichever view is current. The arrow keys reach the link.
 * @param {Partial<View>} changes @param {import("./dom.js").Attributes} attributes @param {Node | string} content
 */
export function viewLink(changes, attributes, content) {
  const link = element("a", {href: urlFor(changes), tabindex: -1, ...attributes}, content);
  changesOfLinks.set(link, changes);
  return link;
}

/** @param {string} topic a topic or a pattern */
export const topicLink = (topic) => viewLink({...kEntireLog, topic}, {class: "topic", title: topic}, fieldNode(topic));

/** Returns the name of the view's topic, or null if the view shows a pattern or the entire log. */
export const topicName = () => (!view.topic || view.topic.endsWith("*") ? null : view.topic.replace(/@0$/, ""));

/** Returns the name of the topic if the view shows all of its partitions, and otherwise null. */
export const partitionedName = () => (view.topic?.endsWith("@*") ? view.topic.slice(0, -2) : null);
