// Shows the record that the view names in a dialog, for as long as that record exists.
/** @import {ApiError} from "./api.js" */
/** @import {LogRecord} from "./types.js" */
import {Task, readBytes} from "./api.js";
import {dump, fieldBytes, fieldText, formatJson, printable, readable, utf8} from "./bytes.js";
import {cluster, commitIndex, kPollMs} from "./cluster.js";
import {$, childrenOf, element, fieldNode, note, select, setText} from "./dom.js";
import {kShown, number, plural, size} from "./format.js";
import {isListed} from "./record_list.js";
import {kEntireLog, navigate, onChange, urlFor, view} from "./route.js";
import {kPreviewBytes} from "./row.js";
import {currentSource} from "./source.js";

const kRecordBytesMax = 64 << 10, kFieldBytesMax = 1024;
const dialog = select("#record", HTMLDialogElement), save = select("#save", HTMLAnchorElement);
const task = new Task();

/** The data of the open record, or null if it is not loaded. @type {{bytes: Uint8Array, json: string | null} | null} */
let content = null;
/** The commit index at which the cluster last said whether the record exists. @type {number | null} */
let checkedIndex = null;
let dueAt = 0;

/**
 * Removes the record's data from the page, and shows `text` instead.
 * @param {string} text @param {string} tone
 */
function showMessage(text, tone) {
  content = null;
  URL.revokeObjectURL(save.href);
  $("#fields").replaceChildren();
  setText($("#record pre"), "");
  for (const id of ["#formats", "#save", "#fields", "#record pre"]) $(id).hidden = true;
  setText($("#meta"), text, tone);
}

function hexBytesPerRow() {
  if (innerWidth < 420) return 4;
  return innerWidth < 640 ? 8 : 16;
}

function showData() {
  if (!content) return;
  const {bytes, json} = content, part = bytes.subarray(0, kRecordBytesMax), wanted = view.format ?? "json";
  const format = wanted === "json" && json === null ? "text" : wanted;
  const shown = format === "json" ? utf8(json ?? "") : part;
  const text = format === "hex" ? dump(part, hexBytesPerRow())
    : readable(shown, {hasLines: true, isTruncated: part.length < bytes.length});
  setText($("#record pre"), text, format === "hex" ? "" : "text");

  for (const button of childrenOf($("#formats"))) {
    const value = button.getAttribute("value");
    button.hidden = value === "json" && json === null;
    button.ariaPressed = String(value === format);
  }
}

/** @param {LogRecord} record */
function showFields(record) {
  const key = fieldText(fieldBytes(record.key, record.key_base64), kFieldBytesMax, record.key_size);
  const headers = record.headers ?? [];
  /** @type {(Node | string)[][]} */
  const rows = key === null ? [] : [["Key", fieldNode(key)]];

  for (const header of headers.slice(0, kShown)) {
    const name = fieldText(fieldBytes(header.name, header.name_base64), kPreviewBytes);
    const value = fieldText(fieldBytes(header.value, header.value_base64), kFieldBytesMax);
    rows.push(["Header", fieldNode(name), ": ", fieldNode(value)]);
  }
  if (headers.length > kShown) rows.push(["Headers", note(number(headers.length - kShown) + " more")]);
  if (record.headers_omitted)
    rows.push(["Headers", note("larger than 64 KiB; raftctl get --with-headers prints them")]);

  $("#fields").replaceChildren(...rows.flatMap(([label, ...nodes]) =>
    [element("dt", {}, label), element("dd", {class: "bytes"}, ...nodes)]));
  $("#fields").hidden = rows.length === 0;
}

/** @param {LogRecord} record @param {string | null} term @param {number} length */
function describe(record, term, length) {
  const facts = [new Date(record.timestamp_ms).toISOString().replace("T", " ")];
  if (currentSource().hasPositions) facts.push("LSN " + record.lsn);
  else if (record.position) facts.push(`position ${record.position} in ${record.topic ?? "a deleted topic"}`);
  facts.push("term " + term, record.tombstone ? "tombstone" : plural(length, "byte"));
  return facts.join(", ") + (length > kRecordBytesMax ? `; the first ${size(kRecordBytesMax)} are shown` : "");
}

/** @param {LogRecord} record @param {AbortSignal} signal */
async function loadData(record, signal) {
  const response = await currentSource().requestData(record, signal), bytes = await readBytes(response);
  content = {bytes, json: bytes.length > kRecordBytesMax ? null : formatJson(bytes)};
  save.href = URL.createObjectURL(new Blob([bytes]));  // a plain link would not send the token
  save.download = "record-" + record.lsn;

  for (const id of ["#formats", "#save", "#record pre"]) $(id).hidden = Boolean(record.tombstone);
  setText($("#meta"), describe(record, response.headers.get("Raftd-Term"), bytes.length), "dim");
  showFields(record);
  showData();
}

/**
 * Checks that the record exists, and loads its data unless the dialog has them.
 * @param {AbortSignal} signal
 */
async function load(signal) {
  const source = currentSource(), at = Number(view.record), index = commitIndex();
  /** @type {LogRecord[]} */
  const found = [];
  const {end} = await source.read({from: at, to: at, bytes: kFieldBytesMax}, signal, (record) => found.push(record));

  if (found.length > 0) {
    if (!content) await loadData(found[0], signal);
  } else if (at <= end) {
    const isKnown = source.isLog || source.hasPositions || content;
    showMessage(`This record was trimmed, deleted or compacted${isKnown ? "" : ", or is not in this list"}.`, "warn");
  } else {
    showMessage(index === null ? describeWait() : "This record does not exist yet.", "warn");
  }
  checkedIndex = index;
  dueAt = performance.now() + kPollMs;
}

/** @param {ApiError} error */
function onFailure(error) {
  dueAt = performance.now() + kPollMs;
  if (content && error.failure.code !== "no_topic") return;
  showMessage(commitIndex() === null ? describeWait() : `Cannot read this record: ${error.message}.`, "warn");
}

const describeWait = () => `Waiting for the cluster: ${cluster.status?.details}. The record opens automatically.`;

/** Repeats a read that has failed, or checks that the record still exists unless the list does that. */
export function refreshDialog() {
  if (!dialog.open || !task.canRefresh || performance.now() < dueAt) return;
  const hasChanged = commitIndex() !== null && commitIndex() !== checkedIndex;
  if (content ? hasChanged && !isListed(Number(view.record)) : hasChanged || checkedIndex === null)
    task.start(load, onFailure);
}

/** Abandons the request that may wait for a previous leader. */
export function interruptDialog() {
  task.stop();
  dueAt = 0;
}

/** Closes the dialog without changing the view. */
export function clearDialog() {
  task.stop();
  showMessage("", "");
  dialog.close();
}

/** Opens or closes the dialog as the view says. */
export function reloadDialog() {
  const {topic, key, record} = view;
  if (record === null || $("#content").hidden) return clearDialog();

  checkedIndex = null;
  showMessage(commitIndex() === null ? describeWait() : "Loading…", "dim");
  setText($("#title"), "Record " + record + (currentSource().hasPositions ? " in " + printable(topic ?? "") : ""));
  select("#link", HTMLAnchorElement).href = urlFor({...kEntireLog, prefix: null, topic, key, at: record, record});
  if (!dialog.open) dialog.showModal();
  task.start(load, onFailure);
}

onChange(["topic", "key", "record"], reloadDialog);
onChange(["format"], showData);

for (const button of childrenOf($("#formats")))
  button.onclick = () => navigate({format: button.getAttribute("value")}, {replaces: true});
$("#close").onclick = () => dialog.close();

// Escape closes the dialog without a click on the button.
dialog.onclose = () => { if (!dialog.open && !$("#content").hidden) navigate({record: null, format: null}); };
