// Starts the dashboard, passes the gateway's updates to the views, and decides when the views request their data.
// The build links this module and its imports into the page (cmake/page.cmake). Read next: route.js, then api.js.
/** @import {Status} from "./types.js" */
import {Task, ignoreFailure} from "./api.js";
import {addSample, clearSamples, loadSamples, showCharts} from "./charts.js";
import {cluster, commitIndex, kPollMs} from "./cluster.js";
import {clearCursors, loadCursors} from "./cursors.js";
import {showDiagram} from "./diagram.js";
import {$, setText} from "./dom.js";
import {addEvents, clearEvents, learnNames, loadEvents} from "./events.js";
import {clearRetention, loadRetention, showFooter} from "./footer.js";
import {showGateways} from "./gateways.js";
import {clearGroups, loadGroups} from "./groups.js";
import {setFindings, showHeadline} from "./headline.js";
import {enableKeyboard} from "./keyboard.js";
import {showMembers} from "./members.js";
import {clearDialog, interruptDialog, refreshDialog, reloadDialog} from "./record_dialog.js";
import {revealRecords} from "./record_forms.js";
import {clearList, interruptList, refreshList, showNotice} from "./record_list.js";
import {kEntireLog, navigate, onChange} from "./route.js";
import {isSignInShown, showSignIn} from "./sign_in.js";
import {resetSource} from "./source.js";
import {checkStream, connect, isStale, releaseWhileHidden} from "./stream.js";
import {clearTopicFacts, loadTopicFacts} from "./topic_facts.js";
import {clearTopics, loadTopics} from "./topics.js";

const kTickMs = 1000;
/** The retention policy changes least often, so only every third poll includes it. */
const kPollsPerRetention = 3;

const pastTask = new Task(), listsTask = new Task();
let pollCount = 0, pollAt = 0, isNewStream = false;
/** @type {string | null} */
let clusterId = null;

/**
 * Runs `loaders` one after another. A view whose request fails keeps its data, and the headline shows the problem.
 * @param {Task} task @param {((signal: AbortSignal) => Promise<void>)[]} loaders
 */
function load(task, loaders) {
  task.start(async (signal) => {
    for (const loader of loaders) await loader(signal).catch(ignoreFailure);
  });
}

/** Sends the requests that are due. The side lists need the leader, so they are not requested without one. */
function refresh() {
  if (!cluster.status || isStale()) return;
  refreshList();
  refreshDialog();

  const isDue = performance.now() >= pollAt && !document.hidden;
  if (!isDue || commitIndex() === null || !listsTask.canRefresh) return;
  const retention = pollCount % kPollsPerRetention === 0 ? [loadRetention] : [];
  load(listsTask, [loadTopicFacts, loadTopics, loadGroups, loadCursors, ...retention]);
  ++pollCount;
  pollAt = performance.now() + kPollMs;
}

/** Makes the next refresh start a complete poll. */
function restartPolls() {
  listsTask.stop();
  pollCount = 0;
  pollAt = 0;
}

/** Removes everything that was read from another cluster or with another token. The next read of a view may fail. */
function clearViews() {
  pastTask.stop();
  restartPolls();
  resetSource();
  for (const clear of [clearList, clearDialog, clearTopicFacts, clearTopics, clearGroups, clearCursors, clearRetention,
    clearEvents, clearSamples]) clear();
  setFindings({findings: []});
}

/** After a restore, the same numbers may refer to different records. */
function onClusterReplaced() {
  navigate(kEntireLog, {replaces: true});
  clearViews();
  showNotice("This gateway now serves another cluster.");
}

/** @param {Status} status */
function onStatus(status) {
  const previous = cluster.status, previousIndex = commitIndex();
  cluster.status = status;
  if (clusterId && status.cluster_id && status.cluster_id !== clusterId) onClusterReplaced();
  clusterId = status.cluster_id ?? clusterId;

  $("#login").hidden = true;
  $("#content").hidden = false;
  $("#content").classList.toggle("leaderless", commitIndex() === null);
  addSample(Date.now(), status);
  for (const show of [showHeadline, showMembers, showGateways, showDiagram, showCharts, showFooter, learnNames])
    show(status);

  // A request that waits for a previous leader would only delay its successor.
  const hasOtherLeader = status.leader !== previous?.leader || (commitIndex() === null) !== (previousIndex === null);
  if (isNewStream || hasOtherLeader) {
    interruptList();
    interruptDialog();
    restartPolls();
  }

  // Samples and events may have been missed without a stream.
  if (isNewStream) load(pastTask, [loadSamples, loadEvents]);
  isNewStream = false;
  if (!previous) {
    reloadDialog();
    revealRecords();
  }
  refresh();
}

/** @type {import("./stream.js").Listener} */
const listener = {
  onOpen() {
    isNewStream = true;
  },
  onUpdate(name, update) {
    if (name === "status") onStatus(update);
    if (name === "events") addEvents(update);
    if (name !== "why") return;
    setFindings(update);
    showHeadline();
  },
  onDenied(error) {
    cluster.status = null;
    $("#content").hidden = true;
    clearViews();
    showSignIn(error, () => connect(listener));
  },
};

onChange(["topic", "key"], () => {
  listsTask.stop();
  if (commitIndex() !== null) load(listsTask, [loadTopicFacts, loadCursors]);
});
onChange(["prefix"], () => { if (commitIndex() !== null) load(listsTask, [loadTopics]); });

setInterval(async () => {
  if (document.hidden || isSignInShown()) return;
  await checkStream(listener);
  if (isSignInShown()) return;
  showHeadline();
  refresh();
}, kTickMs);

for (const label of document.querySelectorAll(".zone"))
  setText(label, "Times in " + new Intl.DateTimeFormat().resolvedOptions().timeZone);
enableKeyboard();
releaseWhileHidden(listener);
connect(listener);
