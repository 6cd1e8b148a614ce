// Creates and updates DOM nodes. Strings become text nodes, so data is never parsed as markup.

/** @typedef {Record<string, string | number | null>} Attributes An attribute that is null is omitted. */
/** @typedef {Node | string} Content */

/**
 * Returns the first element that matches `selector`. Throws unless that element has the class `type`.
 * @template {Element} T
 * @param {string} selector
 * @param {new () => T} type
 */
export function select(selector, type) {
  const node = document.querySelector(selector);
  if (node instanceof type) return node;
  throw new TypeError(`${selector} is not an ${type.name}`);
}

/** @param {string} selector */
export const $ = (selector) => select(selector, HTMLElement);

/**
 * Sets attributes of `node` and appends `content`.
 * @template {Element} T
 * @param {T} node @param {Attributes} attributes @param {Content[]} content
 */
export function fill(node, attributes, ...content) {
  for (const [name, value] of Object.entries(attributes))
    if (value !== null) node.setAttribute(name, String(value));
  node.append(...content);
  return node;
}

/** @param {string} tag @param {Attributes} attributes @param {Content[]} content */
export const element = (tag, attributes = {}, ...content) => fill(document.createElement(tag), attributes, ...content);

/** @param {string} tag @param {Attributes} attributes @param {Content[]} content */
export const shape = (tag, attributes, ...content) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, ...content);

/** @param {Element} node */
export const childrenOf = (node) => /** @type {HTMLElement[]} */ (Array.from(node.children));

/**
 * Sets the text of `node`, and its class if one is given. Skipping unchanged text preserves the selection.
 * @param {Element} node @param {string} text @param {string} [className]
 */
export function setText(node, text, className) {
  if (node.textContent !== text) node.textContent = text;
  if (className !== undefined) node.className = className;
}

/**
 * Shows `text` in `node`, or hides the node if the text is empty.
 * @param {HTMLElement} node @param {string} text
 */
export function showText(node, text) {
  node.hidden = !text;
  setText(node, text);
}

/**
 * Makes the children of `parent` match `items` by key, and returns the children. Existing nodes are reused, so they
 * keep the focus and the selection.
 * @template T
 * @param {Element} parent @param {T[]} items @param {(item: T) => unknown} key @param {(item: T) => HTMLElement} build
 */
export function reconcile(parent, items, key, build) {
  const existing = new Map(childrenOf(parent).map((node) => [node.dataset.key, node]));
  const keys = new Set(items.map((item) => String(key(item))));
  for (const [name, node] of existing) if (!keys.has(name ?? "")) node.remove();

  let at = parent.firstElementChild;
  return items.map((item) => {
    const name = String(key(item));
    const node = existing.get(name) ?? fill(build(item), {"data-key": name});
    existing.delete(name);
    if (node === at) at = node.nextElementSibling;
    else parent.insertBefore(node, at);
    return node;
  });
}

/**
 * Returns a row for the table in `section`, with `first` in its first cell. Each cell carries the title of its column,
 * which narrow screens show in place of the table's head.
 * @param {string} section @param {Content[]} first
 */
export function tableRow(section, ...first) {
  const cells = childrenOf($(section + " thead tr")).map((head) => element("td", {"data-of": head.textContent}));
  cells[0].append(...first);
  return element("tr", {}, ...cells);
}

/**
 * Shows pairs of a label and a value in the list `node`.
 * @param {HTMLElement} node @param {string[][]} facts
 */
export function showFacts(node, facts) {
  const items = reconcile(node, facts, ([label]) => label,
    ([label]) => element("div", {}, element("dt", {}, label + " "), element("dd")));
  facts.forEach(([, value], i) => setText(items[i].children[1], value));
  node.hidden = facts.length === 0;
}

/** @param {string} text */
export const note = (text) => element("span", {class: "note"}, `(${text})`);

/**
 * Returns a node for a key or for a part of a header. Its text cannot change the direction of its neighbors.
 * @param {string | null} text
 */
export function fieldNode(text) {
  if (text) return element("bdi", {dir: "ltr"}, text);
  return note(text === null ? "null" : "empty");
}
