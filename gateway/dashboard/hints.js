// Shows the advice for a problem, with a button that copies its command. The first step stands alone, so that the
// button cannot be mistaken for that of a later, riskier command.
import {element, setText} from "./dom.js";
import {capitalize} from "./format.js";

/**
 * Extracts the command from a hint such as `raftctl start n3 on its machine`.
 * @param {string} hint @param {string[]} names of the members
 */
function commandIn(hint, names) {
  // lint: allow message-text. Only shell syntax is matched.
  const begin = hint.indexOf("raftctl ");
  if (begin < 0) return null;
  const words = hint.slice(begin).split(" "), accepted = [words[0]];
  const groups = ["member", "tls", "snapshot", "cursor", "fault", "retention", "wait", "topic", "feature", "group"];
  for (let i = 1; i < words.length; ++i) {
    const word = words[i].replace(/[,;:]+$/, "");
    const fits = i === 1 || (i === 2 && groups.includes(words[1])) || names.includes(word)
      || /^-|^[A-Z_:]+$|^[^a-z]*\d|\+/.test(word) || words[i - 1] === "-n";
    if (fits) accepted.push(word);
    if (!fits || word !== words[i]) break;
  }
  const command = accepted.join(" ");
  return {before: hint.slice(0, begin), command, after: hint.slice(begin + command.length)};
}

/** @param {string} step @param {string[]} names */
function renderStep(step, names) {
  const part = commandIn(step, names);
  if (!part) return element("p", {}, capitalize(step));

  const command = element("code", {}, part.command);
  const copy = element("button", {class: "copy", "aria-label": "Copy " + part.command}, "Copy");
  copy.onclick = async () => {
    try {
      await navigator.clipboard.writeText(part.command);
      setText(copy, "Copied");
    } catch {  // the clipboard is unavailable over plain HTTP from another machine
      getSelection()?.selectAllChildren(command);
      setText(copy, "Selected");
    }
    setTimeout(() => setText(copy, "Copy"), 2000);
  };

  const verb = part.before === "" && part.after === "" ? "Run " : "";
  return element("p", {}, verb + capitalize(part.before), command, copy, part.after);
}

/**
 * Returns the nodes for `hint`. The steps of a recovery, which can lose data, are hidden until the user opens them.
 * @param {string} hint @param {string[]} names of the members
 */
export function renderHint(hint, names) {
  // lint: allow message-text. The text decides only the layout, and all of it is shown.
  const [, first, rest] = /^(.*?)(?:[;.] (.*))?$/s.exec(hint) ?? [];
  const step = renderStep(first, names);
  if (!rest) return [step];
  if (!/\brecover\b/i.test(rest)) return [step, element("p", {}, capitalize(rest))];
  return [step, element("details", {}, element("summary", {}, "If that is not possible"), capitalize(rest))];
}
