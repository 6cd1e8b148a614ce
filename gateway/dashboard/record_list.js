// Loads the page of records that the view names, and keeps that page current. record_table.js draws it.
/** @import {ApiError} from "./api.js" */
import {Task} from "./api.js";
import {printable} from "./bytes.js";
import {commitIndex, kPollMs} from "./cluster.js";
import {$, showText} from "./dom.js";
import {kShown, number, plural} from "./format.js";
import {Page} from "./page.js";
import {describeLoss, isLive, showTable} from "./record_table.js";
import {kEntireLog, kNewest, navigate, onChange, topicName, view} from "./route.js";
import {currentSource} from "./source.js";
import {textMatcher} from "./text_search.js";

const task = new Task();

/** Returns the state of a list whose page has not been read yet. */
function createList() {
  const high = view.to ?? (view.from === null ? Infinity : Math.max(+view.from - 1, 0));
  return {
    page: new Page(currentSource(), +high, view.find === null ? null : textMatcher(view.find)),
    isLoaded: false,
    /** The commit index at which the page was read, or null if there was no leader. @type {number | null} */
    index: commitIndex(),
    /** The number of the record to which the user has jumped. @type {number | null} */
    marked: null,
    /** Why the last attempt to load or update the page has failed. */
    failure: "",
    /** The earliest time for the next attempt after a failure. */
    dueAt: 0,
    /** Each check of the rows moves this time ahead by kPollMs. */
    checkAt: 0,
  };
}

/** @typedef {ReturnType<typeof createList>} List */

let list = createList();
/** The number of rows of this view that were removed while the user was looking at them. */
let removedCount = 0;
/** True while Stop writes into the URL what the list already shows. */
let isStopping = false;

const show = () => showTable(list);

/** @param {string} text */
export function showNotice(text) {
  showText($("#notice"), text);
}

/**
 * Fills the page around the first record at or after `at`, or with the last records if there is no such record.
 * @param {string} at @param {AbortSignal} signal
 */
async function loadAround(at, signal) {
  const source = currentSource(), isNumber = /^\d+$/.test(at);
  const record = await source.readFirst({from: isNumber ? +at : at.replace(/^@?/, "@"), bytes: 1}, signal);
  const marked = record && source.numberOf(record);
  const page = new Page(source, (marked ?? Infinity) - 1);
  await page.extendDown(1, marked ? kShown / 2 : kShown, signal);
  const isOldest = page.rows.length === 0, {lossEnd} = source;
  if (marked) await page.extendUp(signal);
  Object.assign(list, {page, marked});

  const target = isNumber ? `${source.unit} ${number(+at)}` : "that time";
  if (!marked) showNotice(`No records at or after ${target}.`);
  else if (isNumber && +at < source.first) showNotice(`The record at ${target} was trimmed.`);
  else if (isNumber ? +at < Math.min(marked, lossEnd) : lossEnd > 1 && (isOldest || marked <= lossEnd))
    showNotice(`Records at ${target} may have been ${describeLoss(source)}. The next remaining record is marked.`);
}

/** @param {AbortSignal} signal */
async function load(signal) {
  const {page} = list, onProgress = page.matches ? show : undefined;
  if ((view.find ?? view.at) !== null) await page.source.readLossEnd(signal);
  if (view.at !== null) await loadAround(view.at, signal);
  else if (view.from !== null && view.to === null) await page.extendUp(signal, onProgress);
  else await page.extendDown(Number(view.from), kShown, signal, onProgress);

  Object.assign(list, {isLoaded: true, failure: ""});
  show();
}

/** @param {number} count */
function reportRemoved(count) {
  if (count === 0) return;
  removedCount += count;
  showNotice(`Trimmed, deleted or compacted since this list was opened: ${plural(removedCount, "record")}.`);
  show();
}

/**
 * Returns true if a check may start. Any append makes the rows unchecked, so a list averages one check in kPollMs. The
 * results of a search can take one request each, so a search can save up a check for each row.
 */
function isCheckDue() {
  const {page, checkAt, failure} = list, savedMs = page.matches ? page.rows.length * kPollMs : 0;
  return page.uncheckedRows().length > 0 && (failure !== "" || performance.now() >= checkAt - savedMs);
}

/** @param {AbortSignal} signal */
async function update(signal) {
  const {page} = list, index = commitIndex(), before = removedCount;
  if (isLive() && list.index !== index) {
    reportRemoved(await page.follow(signal));
    list.index = index;
    show();
  }

  if (isCheckDue()) {
    list.checkAt = Math.max(list.checkAt, performance.now()) + kPollMs;
    reportRemoved(await page.check(signal, Number(view.record)));
  }
  list.failure = "";
  if (removedCount === before) return;

  // A loss rarely affects a single row, so the other rows are checked at once.
  for (let i = 0; i < kShown && page.uncheckedRows().length > 0; ++i) reportRemoved(await page.check(signal));
  if (isLive()) await page.extendDown(1, kShown, signal).then(show);
}

/** @param {ApiError} error */
function onFailure(error) {
  const name = topicName(), isMissing = error.failure.code === "no_topic";
  if (isMissing && list.page.source.topicId !== null) {
    navigate(kEntireLog, {replaces: true});
    return showNotice(`Topic ${name} was deleted.`);
  }

  list.dueAt = performance.now() + kPollMs;
  const action = list.isLoaded ? "update" : "read";
  list.failure = isMissing ? `Waiting for topic ${name}, which does not exist yet.`
    : `Cannot ${action} the records: ${printable(error.message)}.`;
  show();
}

/** Does whatever is due: loads the page, adds new records, or removes the rows whose records no longer exist. */
export function refreshList() {
  reportRemoved(list.page.dropTrimmed());
  if (!list.isLoaded) {
    if (task.isRunning || list.failure) show();
    if (!task.isRunning && performance.now() >= list.dueAt) task.start(load, onFailure);
  } else if (commitIndex() !== null && task.canRefresh) {
    show();
    if (performance.now() >= list.dueAt) task.start(update, onFailure);
  }
}

/** Abandons the request that may wait for a previous leader. A page that was read without a leader is read again. */
export function interruptList() {
  task.stop();
  if (list.index === null) list = createList();
  list.dueAt = 0;
}

/** Discards the page, and shows that no records are loaded. */
export function clearList() {
  task.stop();
  list = createList();
  removedCount = 0;
  showNotice("");
  show();
}

/** Reads the view's page again. The previous rows of the same source stay for a moment, which avoids flicker. */
export function reloadList() {
  if (isStopping) return;
  const keepsRows = list.page.source === currentSource() && view.find === null;
  list = createList();
  removedCount = 0;
  showNotice("");
  if (!keepsRows) show();
  task.start(load, onFailure);
}

/**
 * Returns true if the list shows the record with this number, and would therefore notice its removal.
 * @param {number} record
 */
export const isListed = (record) => list.page.rows.some((row) => row.number === record);

onChange(["topic", "key", "find", "from", "to", "at"], reloadList);

/** @param {string} button @param {() => void} action */
function onPagingClick(button, action) {
  $(button).onclick = () => { if ($(button).ariaDisabled !== "true") action(); };
}
onPagingClick("#older", () => navigate({...kNewest, to: String(list.page.low - 1)}));
onPagingClick("#newer", () => navigate({...kNewest, from: String(list.page.high + 1)}));
onPagingClick("#pause", () => navigate(isLive() ? {to: String(list.page.high)} : {...kNewest, find: null}));

// The URL of a stopped search has the range that was searched.
$("#stop").onclick = () => {
  const {page} = list;
  task.stop();
  if (page.high === Infinity) Object.assign(page, {low: page.source.last + 1, high: page.source.last});

  isStopping = true;
  navigate({from: String(page.low), to: String(page.high)}, {replaces: true});
  isStopping = false;
  Object.assign(list, {isLoaded: true, failure: ""});
  show();
};
