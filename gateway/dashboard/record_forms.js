// Turns the forms above the records into changes of the view, and fills the forms from the view.
import {percentDecode, percentEncode, readable, utf8} from "./bytes.js";
import {$, fill, select} from "./dom.js";
import {capitalize} from "./format.js";
import {parseLocation} from "./location.js";
import {reloadList, showNotice} from "./record_list.js";
import {kEntireLog, kNewest, navigate, onChange, view} from "./route.js";
import {currentSource} from "./source.js";

const [scope, key, filter, target] = ["#scope", "#key", "#filter", "#target"].map((id) => select(id, HTMLInputElement));

const keyText = () => readable(percentDecode(view.key ?? ""));

/** Returns the changes that lead to the newest records of the topic and the key that the fields name. */
function typedScope() {
  // The text of an unchanged field may have escapes or spaces that belong to the key.
  const typed = key.value === keyText() ? view.key : percentEncode(utf8(key.value.trim())) || null;
  const topic = scope.value.trim() || (typed === null ? null : "*");
  return {...kEntireLog, topic, key: typed, group: topic === view.topic ? view.group : null};
}

/**
 * Handles a form, whose changes apply to the topic and the key in the fields. Submitting the current view again
 * repeats its read.
 * @param {string} form @param {() => Partial<import("./route.js").View>} changes
 */
function onSubmit(form, changes) {
  $(form).onsubmit = (event) => {
    event.preventDefault();
    try {
      if (!navigate({...typedScope(), ...changes()})) reloadList();
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
      showNotice(error.message);
    }
  };
}

onSubmit("#lookup", () => ({group: null}));
onSubmit("#search", () => ({find: filter.value.trim() || null}));
onSubmit("#jump", () => ({at: parseLocation(target.value.trim() || "end")}));

filter.oninput = () => { if (!filter.value && view.find !== null) navigate({...kNewest, find: null}); };
$("#all-records").onclick = () => navigate(kEntireLog);

function showScope() {
  const {unit} = currentSource();
  scope.value = view.topic ?? "";
  key.value = keyText();
  fill(target, {placeholder: capitalize(unit) + ", 14:30, -2h", "aria-label": `Jump to a time or to the ${unit}`});
  $("#all-records").hidden = view.topic === null;
  $("#records").classList.toggle("has-scope", view.topic !== null);
}

function showPlace() {
  filter.value = view.find ?? "";
  if (document.activeElement !== target || view.at === null) target.value = view.at ?? "";
}

/** Scrolls to the records if the view selects some, and too little of their list is on the screen. */
export function revealRecords() {
  const {top} = $("#records").getBoundingClientRect(), isVisible = top >= 0 && top < innerHeight - 280;
  if (!isVisible && (view.topic ?? view.find) !== null) $("#records").scrollIntoView();
}

onChange(["topic", "key"], showScope);
onChange(["topic", "key"], revealRecords);
onChange(["topic", "key", "find", "at"], showPlace);
showScope();
showPlace();
