// Draws a page of records with its heading, its buttons and the progress of a search.
/** @import {List} from "./record_list.js" */
import {fieldText, percentDecode, printable} from "./bytes.js";
import {cluster, commitIndex, hasEarlierRecords} from "./cluster.js";
import {$, childrenOf, reconcile, select, setText, showText} from "./dom.js";
import {capitalize, number, plural} from "./format.js";
import {view} from "./route.js";
import {buildRow, kPreviewBytes} from "./row.js";

/** The list that was last drawn after it had loaded, and the source of the rows. @type {object | null} */
let scrolledList = null, drawnSource = /** @type {object | null} */ (null);

/** Returns true if the view follows the newest records. */
export const isLive = () => [view.find, view.from, view.to, view.at].every((field) => field === null);

/**
 * Returns what may have happened to the records before `source.lossEnd`. A gap does not reveal its cause.
 * @param {import("./source.js").Source} source
 */
export const describeLoss = (source) => (source.gapEnd > source.first ? "trimmed, deleted or compacted" : "trimmed");

/** @param {List} list */
function describeMatches({page, isLoaded}) {
  if (!isLoaded) return "Searching…";
  if (page.rows.length > 0) return plural(page.rows.length, "matching record");
  const isComplete = !page.hasOlder && (view.to === null || page.high >= page.source.last);
  return isComplete ? "No matching records" : "No match in this range";
}

/** @param {List} list */
function heading(list) {
  const {page: {rows, source}, marked} = list;
  const suffix = view.topic ? " in " + printable(view.topic) : "";
  if (view.find !== null) return describeMatches(list) + suffix;
  if (source.key !== null) return `History of ${fieldText(percentDecode(source.key), kPreviewBytes) || '""'}${suffix}`;
  if (isLive()) return "Newest records" + suffix;
  if (marked !== null) return "Records around " + number(marked) + suffix;
  if (rows.length === 0) return "Records" + suffix;
  return `Records ${number(rows[0].number)} to ${number(rows[rows.length - 1].number)}${suffix}`;
}

/**
 * Returns what the list does not cover: the rest of a search, and the trimmed part of a search or a history.
 * @param {List} list
 */
function describeCoverage({page, isLoaded}) {
  const {source} = page, low = Math.max(page.low, source.first);
  const sentences = [];
  if (view.find !== null && low <= page.high && page.high !== Infinity)
    sentences.push(`Searched ${source.unit}s ${number(low)} to ${number(page.high)}.`);
  if (!isLoaded) return sentences.join(" ");

  if (view.find !== null && page.hasOlder) sentences.push("Older continues the search.");
  const reachesLoss = source.lossEnd > 1 && (!page.hasOlder || low < source.lossEnd);
  if (reachesLoss && (view.find ?? source.key) !== null)
    sentences.push(`Records before ${source.unit} ${number(source.lossEnd)} may have been ${describeLoss(source)}.`);
  if (!page.hasOlder && source.isLog && hasEarlierRecords())
    sentences.push("Earlier records remain in topics with their own retention. Select a topic to see them.");
  return sentences.join(" ");
}

/**
 * Returns why the list has no rows, or null if no record was ever appended.
 * @param {List} list
 */
function describeAbsence({page, isLoaded, index}) {
  if (!isLoaded && commitIndex() === null) return `Waiting for the cluster: ${cluster.status?.details ?? "no status"}.`;
  if (view.find !== null) return "";
  if (!isLoaded) return "Loading…";
  if (index === null) return "No records are known while the cluster has no leader.";
  if (!isLive()) return "No records in this range.";

  const {source} = page;
  if (source.key !== null && source.topic === "*")
    return "No topic has a record with this key. To include records without a topic, search for the key as text.";
  if (source.key !== null) return "No record has this key.";
  if (!source.isLog && !source.hasPositions) return "No matching topic has records.";
  return page.high > 0 ? "All records were trimmed or deleted." : null;
}

/** @param {List} list */
function showControls(list) {
  const {page, isLoaded} = list, {source} = page, isSearching = view.find !== null && !isLoaded;
  setText($("#heading"), heading(list));
  setText($("#pause"), isLive() ? "Pause" : "Newest");

  // A button that is really disabled would lose the focus.
  $("#pause").ariaDisabled = String(isLive() && !isLoaded);
  $("#older").ariaDisabled = String(!isLoaded || !page.hasOlder);
  $("#newer").ariaDisabled = String(!isLoaded || isLive() || page.high >= source.last);

  const progress = select("#progress", HTMLProgressElement), isUpward = view.from !== null && view.to === null;
  const total = isUpward ? source.last - page.low : page.high - source.first;
  progress.value = (page.high - page.low + 1) / Math.max(total + 1, 1) || 0;
  progress.hidden = !isSearching;
  $("#stop").hidden = !isSearching;
  showText($("#scanned"), describeCoverage(list));
}

/** @param {List} list */
function showRows(list) {
  const {page: {rows, source}, marked} = list, section = $("#records"), box = $("#records .scroll");
  const heads = childrenOf($("#records thead tr"));
  setText(heads[0], capitalize(source.unit));
  setText(heads[1], source.hasPositions ? "LSN" : "Topic");
  setText(heads[4], rows.some((row) => row.keyText !== null) ? "Key and preview" : "Preview");
  section.style.setProperty("--digits", String(String(rows.at(-1)?.number ?? 0).length));
  section.classList.toggle("of-key", source.key !== null);
  section.classList.toggle("in-topic", source.hasPositions);
  section.classList.toggle("has-topics", rows.some((row) => row.position));
  box.hidden = rows.length === 0;

  // The links of a row depend on its source.
  if (drawnSource !== source) $("#records tbody").replaceChildren();
  drawnSource = source;
  const newestFirst = rows.toReversed();
  const nodes = reconcile($("#records tbody"), newestFirst, (row) => row.lsn, buildRow);
  nodes.forEach((node, i) => { node.ariaCurrent = newestFirst[i].number === marked ? "true" : null; });

  // A new page starts at its marked row or at its top. New rows keep the position if the user has scrolled down.
  const isNew = list.isLoaded && scrolledList !== list;
  if (isNew || box.scrollTop < 30) box.scrollTop = 0;
  if (isNew) nodes.find((node) => node.ariaCurrent)?.scrollIntoView({block: "center"});
  if (list.isLoaded) scrolledList = list;
}

/** @param {List} list */
export function showTable(list) {
  showControls(list);

  const absence = list.page.rows.length > 0 || list.failure ? "" : describeAbsence(list);
  showText($("#failure"), list.failure);
  showText($("#absence"), absence ?? "");
  $("#empty").hidden = absence !== null;
  setText($("#empty code"), `raftctl append ${view.topic ? `--topic ${view.topic} ` : ""}hello`);
  showRows(list);
}
