// Turns the bytes of records into text.
const hexByte = (byte) => byte.toString(16).padStart(2, "0");
const isPrintableAscii = (byte) => byte >= 32 && byte < 127;
function escapeCharacter(character) {
  const named = {"\n": "\\n", "\r": "\\r", "\t": "\\t"}[character];
  if (named) return named;
  const code = character.charCodeAt(0);
  return code < 0x100 ? "\\x" + hexByte(code) : "\\u" + code.toString(16);
}
// Decodes bytes for display. Escapes invisible characters and those that change the text direction. If the
// bytes are truncated, omits an incomplete character at their end.
export function readable(bytes, lines, isTruncated) {
  try {
    const text = new TextDecoder("utf-8", {fatal: true, ignoreBOM: true}).decode(bytes, {stream: isTruncated});
    return text.replace(/[\u0000-\u001f\u007f-\u009f\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff]/g, (c) =>
      lines && (c === "\n" || c === "\t") ? c : escapeCharacter(c));
  } catch {
    return Array.from(bytes, (b) => isPrintableAscii(b) ? String.fromCharCode(b) : "\\x" + hexByte(b)).join("");
  }
}
export const printable = (text) => readable(new TextEncoder().encode(text), false);
// Returns the bytes as indented JSON, or null if they are not a JSON object or array. Copies the tokens unchanged,
// because JSON.stringify() would round large integers and drop duplicate keys.
export function formatJson(bytes) {
  let text, depth = 0;
  try {
    text = new TextDecoder("utf-8", {fatal: true}).decode(bytes);
    JSON.parse(text);
  } catch { return null; }
  if (!/^\s*[[{]/.test(text)) return null;

  const newline = () => "\n" + "  ".repeat(Math.min(depth, 20));
  return text.replace(/"(?:[^"\\]|\\[^])*"|\[\s*]|{\s*}|[[\]{},:]|\s+/g, (token) => {
    if (token === "{" || token === "[") {
      ++depth;
      return token + newline();
    }
    if (token === "}" || token === "]") {
      --depth;
      return newline() + token;
    }
    if (token === ",") return "," + newline();
    if (token === ":") return ": ";
    return token[0] === '"' ? token : token.replace(/\s/g, "");
  });
}
export function dump(bytes, width) {
  const rows = [];
  for (let at = 0; at < bytes.length; at += width) {
    const row = bytes.subarray(at, at + width);
    rows.push(at.toString(16).padStart(8, "0") + "  "
      + Array.from(row, hexByte).join(" ").padEnd(width * 3 + 1)
      + Array.from(row, (b) => (isPrintableAscii(b) ? String.fromCharCode(b) : ".")).join(""));
  }
  return rows.join("\n");
}
