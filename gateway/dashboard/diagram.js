// Draws the members and the connections between them.
/** @import {Member, Status} from "./types.js" */
import {fill, select, shape} from "./dom.js";
import {list} from "./format.js";

/** @param {number} count */
function diagramHeight(count) {
  if (count < 3) return 44;
  return count < 5 ? 116 : 34 * count;
}

/** @param {{member: Member, x: number, y: number}} node */
function memberShape({member: {name, role, state}, x, y}) {
  return shape("g", {class: role ?? "absent", transform: `translate(${x} ${y})`},
    shape("rect", {x: -33, y: -17, width: 66, height: 34, rx: 8}),
    shape("text", {class: "name", y: -2}, name.length > 8 ? name.slice(0, 3) + "…" + name.slice(-4) : name),
    shape("text", {y: 11}, role ?? state));
}

/**
 * Draws the members on an ellipse, with one line for each pair of members.
 * @param {Status} status
 */
export function showDiagram(status) {
  const {members} = status, count = members.length, width = 230, height = diagramHeight(count);
  const nodes = members.map((member, i) => {
    const angle = 2 * Math.PI * (i / count - (count === 2 ? .25 : 0));
    return {member, x: width / 2 + Math.sin(angle) * 80, y: -Math.cos(angle)};
  });
  const top = Math.min(...nodes.map((node) => node.y)), bottom = Math.max(...nodes.map((node) => node.y));
  for (const node of nodes) node.y = count < 3 ? height / 2 : 18 + (node.y - top) / (bottom - top) * (height - 36);

  const lines = /** @type {Element[]} */ ([]), broken = /** @type {string[]} */ ([]);
  // A connection counts as up if one end reports it, and the other end does not contradict that.
  nodes.forEach((a, i) => nodes.slice(i + 1).forEach((b) => {
    const reports = [a.member.connected_to?.includes(b.member.name), b.member.connected_to?.includes(a.member.name)];
    const isUp = reports.includes(true) && !reports.includes(false);
    if (!isUp) broken.push(a.member.name + "–" + b.member.name);
    const kind = [a.member.name, b.member.name].includes(status.leader ?? "") ? "replicates" : null;
    lines.push(shape("line", {x1: a.x, y1: a.y, x2: b.x, y2: b.y, class: isUp ? kind : "broken"}));
  }));

  const connections = broken.length ? "Not connected: " + list(broken) + "." : "All are connected.";
  const label = "Members and their connections. " + connections;
  const diagram = fill(select("#diagram", SVGElement), {height, "aria-label": label});
  diagram.replaceChildren(shape("title", {}, label), ...lines, ...nodes.map(memberShape));
}
