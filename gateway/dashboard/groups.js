// Lists the Kafka consumer groups with the most lag. Selecting a group lists its offsets as cursors.
/** @import {Group} from "./types.js" */
import {requestJson} from "./api.js";
import {fieldBytes, fieldText} from "./bytes.js";
import {$, childrenOf, element, reconcile, setText, tableRow} from "./dom.js";
import {describeLimit, kShown, number} from "./format.js";
import {navigate, onChange, view} from "./route.js";

const kNameBytesMax = 1024;
/** @type {Record<string, string>} */
const kTones = {empty: "dim", no_coordinator: "bad"};

/** @type {{groups: Group[], more: boolean}} */
let listed = {groups: [], more: false};

export const hasGroups = () => listed.groups.length > 0;

/** @param {Group} group */
function buildRow({name, name_base64: base64}) {
  const button = element("button", {title: "Show or hide the lag of each partition", tabindex: -1},
    fieldText(fieldBytes(name, base64), kNameBytesMax) ?? "");
  button.onclick = () => navigate({group: view.group === name ? null : name});
  return tableRow("#groups", button);
}

function showGroups() {
  const {groups, more} = listed, shown = groups.sort((a, b) => b.lag_records - a.lag_records).slice(0, kShown);
  $("#groups").hidden = !hasGroups();
  setText($("#groups h2"), "Consumer groups" + describeLimit(groups.length, more));

  const rows = reconcile($("#groups tbody"), shown, (item) => JSON.stringify([item.name, item.name_base64]), buildRow);
  shown.forEach((group, i) => {
    const [, state, members, lag] = childrenOf(rows[i]);
    setText(state, group.state.replace("_", " "), kTones[group.state] ?? "");
    setText(members, number(group.members));
    setText(lag, number(group.lag_records));
    rows[i].ariaCurrent = group.name === view.group ? "true" : null;
  });
}

/** @param {AbortSignal} signal */
export async function loadGroups(signal) {
  listed = await requestJson("v1/groups", signal);
  showGroups();

  // Without its row, a group could not be deselected.
  if (!listed.groups.some((group) => group.name === view.group)) navigate({group: null}, {replaces: true});
}

export function clearGroups() {
  listed = {groups: [], more: false};
  showGroups();
}

onChange(["group"], showGroups);
