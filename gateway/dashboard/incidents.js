// Turns the members' events into sentences, and merges the events that describe the same incident.
/** @import {MemberEvent} from "./types.js" */
import {list, plural, span} from "./format.js";

/**
 * One row of the list of events. `previous` is the leader before an election, and `hasSteppedDown` tells whether that
 * leader gave up its role before the election.
 * @typedef {{at: number, event: string, events: MemberEvent[], subjects: string[], text: string, action?: string,
 *   previous?: string, hasSteppedDown?: boolean}} Incident
 */

/**
 * For each event, a function from its fields to the text that follows the member's name.
 * @type {Record<string, ((fields: Record<string, string>) => string) | undefined>}
 */
const kSentences = {
  alarm_cleared: (f) => `cleared the alarm ${f.alarm}`,
  alarm_raised: (f) => `raised the alarm ${f.alarm}`,
  append_body_bad: (f) => `rejected corrupt entries from ${f.peer}`,
  append_chain_mismatch: (f) => `rejected entries from ${f.peer} that do not match its log`,
  checkpoint: (f) => `stored a checkpoint up to LSN ${f.upto}`,
  checkpoint_dropped: (f) => `dropped checkpoint ${f.id}`,
  configuration: (f) =>
    f.joint === "true" ? "began a membership change" : `adopted a membership of ${plural(+f.members, "member")}`,
  coordinator_changed: (f) => `made gateway ${f.gateway} the coordinator of consumer groups`,
  disk_recovered: (f) => `resumed disk writes after ${span(+f.ms)}`,
  disk_slow: (f) => `needed ${span(+f.ms)} for a disk write`,
  disk_stalled: () => "stalled on a disk write",
  fault: (f) => `injected a fault: ${f.message}`,
  fault_cleared: () => "ended an injected fault",
  feature_raise: (f) => `raised the feature level to ${f.level}`,
  following: () => "stepped down as leader",
  leadership_transferred: (f) => `transferred leadership to ${f.to}`,
  gateway_changed: (f) => `marked gateway ${f.gateway} as ${f.state}`,
  history_differs: (f) => `detected a log that differs from that of ${f.peer}`,
  hold_expired: (f) => `stopped honoring the hold of cursor ${f.cursor}, which exceeds its limit`,
  log_corrupt: (f) => `found corruption in the log: ${f.message}`,
  members_change: (f) => `received a request to change the membership to ${plural(+f.wanted, "member")}`,
  peer_refused: (f) => `rejected a connection from ${f.peer}: ${f.message}`,
  recovered: () => "started",
  refused_by_peer: (f) => `could not connect to ${f.peer}: ${f.message}`,
  removed: () => "left the cluster",
  repair_started: () => "began to repair corrupt data",
  repair_failed: (f) => `could not repair corrupt data: ${f.message}`,
  repair_blocked: (f) => `postponed a repair: ${f.message}`,
  repaired: () => "repaired corrupt data",
  scrub_done: (f) => `finished a scrub and found ${plural(+f.corruptions, "corruption")}`,
  snapshot_installed: (f) => `installed a snapshot up to LSN ${f.lsn}`,
  states_differ: (f) => `detected a state that differs from that of ${f.peer}`,
  stopping: () => "shut down",
  trimmed: (f) => `trimmed the records before LSN ${f.first_lsn}`,
  verify_started: () => "began a verification",
  verify_corruption: (f) => `found corruption in ${f.file}: ${f.message}`,
  verify_done: (f) => `finished a verification and found ${plural(+f.corruptions, "corruption")}`,
};
const kSameIncidentMs = 3000, kFailoverMs = 10000;

/** @param {MemberEvent} item @returns {Incident} */
const createRow = ({time_ms: at, event}) => ({at, event, events: [], subjects: [], text: ""});

/**
 * Returns the members at both ends of the connection that an event describes.
 * @param {MemberEvent} item
 */
const ends = (item) => [item.fields.peer, item.member];
/** @param {MemberEvent[]} items */
const commonEnds = (items) => ends(items[0]).filter((name) => items.every((item) => ends(item).includes(name)));

/**
 * Returns true if the connection that `lost` reports was only replaced, because two members dialed each other at once.
 * @param {MemberEvent[]} events @param {MemberEvent} lost
 */
function isRedialed(events, lost) {
  const next = events.slice(events.indexOf(lost)).find(({event, member, fields}) => {
    if (event === "recovered") return ends(lost).includes(member);
    return event === "peer_connected" && member === lost.member && fields.peer === lost.fields.peer;
  });
  return next?.event === "peer_connected" && next.time_ms - lost.time_ms < kSameIncidentMs;
}

/**
 * Returns the rows that `item` may join because they describe the same incident.
 * @param {Incident[]} rows @param {MemberEvent} item
 */
const recentRows = (rows, item) =>
  rows.filter((row) => item.time_ms - row.events[row.events.length - 1].time_ms < kSameIncidentMs);

/** @param {Incident[]} rows @param {MemberEvent} item */
function addConnectionEvent(rows, item) {
  const {event} = item;
  let row = recentRows(rows, item).findLast((other) =>
    other.event === event && commonEnds([...other.events, item]).length);
  if (!row) {
    row = createRow(item);
    rows.push(row);
  }

  row.events.push(item);
  row.subjects = commonEnds(row.events);
  const others = row.events.flatMap(ends).filter((name) => name !== row.subjects[0]);
  row.text = `${row.subjects[0]} ${event === "peer_lost" ? "was disconnected from" : "connected to"} ${list(others)}.`;
}

/** @param {Incident[]} rows @param {MemberEvent} item */
function addMemberEvent(rows, item) {
  const {event, member, fields} = item;
  const action = kSentences[event]?.(fields) ?? "reported " + event.replaceAll("_", " ");
  let row = recentRows(rows, item).findLast((other) => other.action === action && !other.subjects.includes(member));
  if (!row) {
    row = {...createRow(item), action};
    rows.push(row);
  }

  row.events.push(item);
  row.subjects.push(member);
  row.text = `${list(row.subjects)} ${action}.`;
}

/** The events that explain an election, with the most specific one first. */
const kElectionCauses = new Map([["stopping", "shut down"], ["leadership_transferred", "transferred leadership"],
  ["peer_lost", "became unreachable"], ["following", "stepped down"]]);

/** @param {Incident} election @param {Incident} row */
function isCauseOf(election, row) {
  const isNear = row.at > election.at - kFailoverMs && row.at < election.at + kSameIncidentMs;
  if (!isNear || !row.subjects.includes(election.previous ?? "")) return false;
  return row.event === "stopping" ? row.subjects.length === 1 : kElectionCauses.has(row.event);
}

/**
 * Describes the row `election`, moves the events that caused it into that row, and returns the rows that remain.
 * @param {Incident[]} rows @param {Incident} election
 */
function absorbCauses(rows, election) {
  const {previous, events: [{member, fields}]} = election;
  let causes = rows.filter((row) => isCauseOf(election, row));
  const findCause = () => [...kElectionCauses.keys()].find((event) => causes.some((row) => row.event === event));

  // A leader that has stepped down was running, so a lost connection may be the fault of its other end.
  if (election.hasSteppedDown && findCause() === "peer_lost")
    causes = causes.filter((row) => row.event !== "peer_lost");
  const cause = findCause();
  const prefix = cause ? `Leader ${previous} ${kElectionCauses.get(cause)}, and ` : "";
  election.text = prefix + `${member} was elected leader (term ${fields.term}).`;
  election.events.push(...causes.flatMap((row) => row.events));
  return rows.filter((row) => !causes.includes(row));
}

/**
 * Converts events, oldest first, to rows. Events that several members report about the same incident share a row, and
 * an election absorbs the rows that describe the loss of the previous leader.
 * @param {MemberEvent[]} events
 */
export function summarize(events) {
  /** @type {Incident[]} */
  let rows = [];
  const leaders = new Map(events
    .filter(({event, fields}) => ["became_leader", "following"].includes(event) && fields.leader !== "none")
    .map(({fields}) => [+fields.term, fields.leader]));
  /** @param {number} term */
  const leaderBefore = (term) => leaders.get(Math.max(...[...leaders.keys()].filter((other) => other < term)));
  const leading = new Set(), steppedDown = new Set();

  for (const item of events) {
    const {event, member, fields} = item;
    if (event === "recovered") leading.delete(member);
    if (event === "following" && !leading.delete(member)) continue;
    if (event === "following") steppedDown.add(member);

    if (event === "became_leader") {
      const previous = leaderBefore(+fields.term);
      rows.push({...createRow(item), events: [item], previous, hasSteppedDown: steppedDown.has(previous)});
      leading.add(member);
      steppedDown.delete(member);
    } else if (event === "peer_lost" || event === "peer_connected") {
      const isConnecting = event === "peer_connected" || isRedialed(events, item);
      const isStarting = recentRows(rows, item).some((row) =>
        row.event === "recovered" && row.events.some((start) => ends(item).includes(start.member)));
      // A connection event gets a row, unless the connection is part of a member's start.
      if (!isConnecting || !isStarting) addConnectionEvent(rows, item);
    } else {
      addMemberEvent(rows, item);
    }
  }

  for (const election of rows.filter((row) => row.event === "became_leader")) rows = absorbCauses(rows, election);
  return rows;
}
