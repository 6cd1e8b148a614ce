// Shows the table of gateways, with links to their dashboards.
/** @import {Gateway, Status} from "./types.js" */
import {$, childrenOf, element, reconcile, setText, tableRow} from "./dom.js";

/**
 * Returns true if `gateway` has a web address other than that of this page.
 * @param {Gateway} gateway
 */
export const isOtherGateway = ({url}) => /^https?:\/\//.test(url) && url.replace(/\/$/, "") !== location.origin;

/**
 * Returns a link to the current view at another gateway.
 * @param {Gateway} gateway
 */
export function gatewayLink({url}) {
  const link = element("a", {href: url}, url);
  link.onclick = () => link.setAttribute("href", url + location.hash);
  return link;
}

/** @param {Gateway} gateway */
function buildRow(gateway) {
  const row = tableRow("#gateways", gateway.standalone ? "standalone" : gateway.member);
  row.children[2].append(isOtherGateway(gateway) ? gatewayLink(gateway) : gateway.url);
  return row;
}

/** @param {Status} status */
export function showGateways({gateways = [], gateways_stale: isStale}) {
  const hasKafka = gateways.some((gateway) => gateway.kafka);
  $("#gateways").hidden = gateways.length === 0;
  $("#gateways-stale").hidden = !isStale;
  $("#gateways th:nth-child(4)").hidden = !hasKafka;

  const rows = reconcile($("#gateways tbody"), gateways, (item) => [item.member, item.url, item.standalone], buildRow);
  gateways.forEach((gateway, i) => {
    const [, state, , kafka, problems] = childrenOf(rows[i]), isDown = gateway.state === "down";
    setText(state, (isDown ? "✕ " : "") + gateway.state, isDown ? "bad" : "");

    const {listeners = [], coordinator = false} = gateway.kafka || {};
    const addresses = listeners.map((item) => (item.name === "default" ? "" : item.name + "=") + item.address);
    setText(kafka, (addresses.join(", ") || "–") + (coordinator ? " (coordinator)" : ""));
    kafka.hidden = !hasKafka;

    const notices = [gateway.error, ...gateway.alarms].filter(Boolean);
    setText(problems, notices.join("; ") || "none", notices.length === 0 ? "dim none" : "warn");
  });
}
