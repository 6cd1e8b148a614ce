// Makes the page usable without a mouse. Each table is one stop of the Tab key, and the arrow keys move between its
// links. The focus stays in its section when an update removes or hides the focused element.
import {$} from "./dom.js";

/** @param {Element | null | undefined} node */
const controlsIn = (node) => /** @type {HTMLElement[]} */ (Array.from(node?.querySelectorAll("a, button") ?? []));

/**
 * Returns the control that `key` selects from `from`, which is the table's box or a control in it.
 * @param {Element} box @param {HTMLElement} from @param {string} key
 */
function findNeighbor(box, from, key) {
  const rows = Array.from(box.querySelectorAll("tbody tr")).filter((row) => controlsIn(row).length > 0);
  const row = rows.findIndex((item) => item.contains(from)), column = controlsIn(rows[row]).indexOf(from);
  const start = Math.max(rows.findIndex((item) => item.ariaCurrent), 0);
  switch (key) {
    case "ArrowDown": return controlsIn(rows[row < 0 ? start : row + 1])[0];
    case "ArrowUp": return controlsIn(rows[row < 0 ? start : row - 1])[0];
    case "ArrowRight": return controlsIn(rows[row])[column + 1];
    case "ArrowLeft": return controlsIn(rows[row])[column - 1];
    case "Home": return controlsIn(rows[0])[0];
    case "End": return controlsIn(rows.at(-1))[0];
    default: return undefined;
  }
}

/** @param {KeyboardEvent} event */
function onKey(event) {
  const from = event.target, hasModifier = event.altKey || event.ctrlKey || event.metaKey || event.shiftKey;
  if (!(from instanceof HTMLElement) || hasModifier) return;
  const box = from.closest(".scroll"), next = box && findNeighbor(box, from, event.key);
  if (!next) return;
  event.preventDefault();
  next.focus();
}

/** The element outside the dialog that last had the focus, followed by its ancestors. @type {HTMLElement[]} */
let focusPath = [];

/** @param {FocusEvent} event */
function rememberFocus(event) {
  const path = event.composedPath().filter((node) => node instanceof HTMLElement);
  if (!path.includes($("#record"))) focusPath = path;
}

function restoreFocus() {
  const active = document.activeElement;
  const isLost = active === document.body || active?.getClientRects().length === 0;
  if (!isLost || $("#record").hasAttribute("open")) return;
  const next = focusPath.find((node) => node.matches("a, button, [tabindex]") && node.getClientRects().length > 0);
  next?.focus({preventScroll: true});
}

export function enableKeyboard() {
  addEventListener("keydown", onKey);
  addEventListener("focusin", rememberFocus);
  addEventListener("pointerdown", () => { focusPath = []; });
  new MutationObserver(restoreFocus)
    .observe(document.body, {subtree: true, childList: true, attributeFilter: ["hidden", "open"]});
}
