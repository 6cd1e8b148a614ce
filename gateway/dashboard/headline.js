// Shows the state of the cluster at the top of the page, and below it the problems with their advice.
/** @import {Finding} from "./types.js" */
import {cluster} from "./cluster.js";
import {$, element, setText} from "./dom.js";
import {gatewayLink, isOtherGateway} from "./gateways.js";
import {renderHint} from "./hints.js";
import {connection, idleMs, isStale} from "./stream.js";

/** @type {Record<string, string[]>} */
const kTones = {healthy: ["good", "✓"], degraded: ["warn", "!"], unavailable: ["bad", "✕"], unknown: ["bad", "?"]};

/** @type {Finding[]} */
let findings = [];
/** True once the page has found its own address among the gateways. Behind a proxy, a sole one may be its own. */
let knowsOwnGateway = false;

/** @param {{findings: Finding[], notes?: Finding[]}} why */
export function setFindings(why) {
  findings = why.findings.concat(why.notes ?? []);
}

/**
 * Replaces the content of the box of problems, unless it already shows `subject`. Open parts stay open.
 * @param {unknown} subject @param {() => Node[]} render
 */
function showBox(subject, render) {
  const box = $("#findings"), key = JSON.stringify(subject);
  if (box.dataset.key === key) return;
  box.dataset.key = key;

  const opened = Array.from(box.querySelectorAll("details[open] > summary"), (summary) => summary.className);
  box.replaceChildren(...render());
  for (const details of box.querySelectorAll("details"))
    details.open = opened.includes(details.children[0].className);
}

function renderFindings() {
  const names = cluster.status?.members.map((member) => member.name) ?? [];
  const [first = [], ...others] =
    findings.map((item) => [element("p", {}, item.message), ...renderHint(item.hint, names)]);
  if (others.length === 0) return first;
  return [...first, element("details", {}, element("summary", {class: "more"}, `and ${others.length} more`),
    element("ol", {}, ...others.map((nodes) => element("li", {}, ...nodes))))];
}

/** The gateway of a removed member may stop before it reports the removal, so only another one knows what to do. */
function renderStaleness() {
  const links = (cluster.status?.gateways ?? []).filter(isOtherGateway).map(gatewayLink);
  const message = element("p", {}, "The data on this page is stale. Updates resume when the gateway sends them again.");
  const advice = connection.isReachable ? []
    : renderHint("raftctl start restarts the gateway, unless its member was removed", []);
  if (links.length < (knowsOwnGateway ? 1 : 2)) return [message, ...advice];

  return [message, element("p", {class: "links"}, "Another gateway shows the state and what to do:", ...links),
    ...advice.map((step) => element("details", {}, element("summary", {}, "If no gateway responds"), step))];
}

/**
 * Shows a state of the page itself in place of that of the cluster.
 * @param {string} sign @param {string} title @param {string} details @param {string} tone
 */
export function showPageState(sign, title, details, tone) {
  setText($("#icon"), sign, tone);
  setText($("#state"), title, tone);
  setText($("#details"), details);
}

export function showHeadline() {
  const {status} = cluster, box = $("#findings");
  knowsOwnGateway ||= !(status?.gateways ?? []).every(isOtherGateway);
  for (const id of ["#content", "#summary"]) $(id).classList.toggle("old", isStale());
  box.hidden = !isStale() && findings.length === 0;
  box.classList.toggle("blocks", !isStale() && Boolean(findings[0]?.blocks));

  if (isStale()) {
    const last = status ? ` At the last update, ${status.cluster} was ${status.state}: ${status.details}.` : "";
    showPageState("!", `No updates for ${Math.floor(idleMs() / 1000)} s`, connection.problem + last, "warn");
    document.title = "No updates – " + (status?.cluster ?? "raftd");
    showBox(connection.isReachable, renderStaleness);
  } else if (status) {
    const [tone, sign] = kTones[status.state] ?? kTones.unknown, title = `${status.cluster} is ${status.state}`;
    if ($("#state").textContent !== title)
      $("#state").replaceChildren(status.cluster + " is ", element("span", {class: tone}, status.state));
    $("#state").className = "";
    setText($("#icon"), sign, tone);
    setText($("#details"), status.details);
    document.title = (status.state === "healthy" ? "" : sign + " ") + title;
    showBox(findings, renderFindings);
  }
}
