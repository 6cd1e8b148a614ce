// Creates and updates DOM nodes.
export const $ = (id) => document.getElementById(id);

// DOM helpers. Strings become text nodes, so data is never parsed as markup.
export const element = (tag, ...rest) => fill(document.createElement(tag), ...rest);
export const shape = (tag, ...rest) => fill(document.createElementNS("http://www.w3.org/2000/svg", tag), ...rest);
export function fill(node, attributes, ...content) {
  for (const [name, value] of Object.entries(attributes || {}))
    if (value !== null && value !== undefined) node.setAttribute(name, value);
  node.append(...content);
  return node;
}
export function setText(node, text) {  // skipping unchanged text preserves the selection
  if (node.textContent !== text) node.textContent = text;
}
// Makes the children of `parent` match `items` by key. Existing nodes are reused, so they keep the focus.
export function reconcile(parent, items, key, build) {
  const existing = new Map([...parent.children].map((node) => [node.dataset.key, node]));
  const keys = new Set(items.map((item) => String(key(item))));
  for (const [name, node] of existing) if (!keys.has(name)) node.remove();

  let at = parent.firstElementChild;
  for (const item of items) {
    const name = String(key(item));
    let node = existing.get(name);
    if (!node) {
      node = build(item);
      node.dataset.key = name;
    }
    if (node === at) at = at.nextElementSibling;
    else parent.insertBefore(node, at);
  }
}
