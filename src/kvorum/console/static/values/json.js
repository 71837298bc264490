// Indents JSON. It copies each token, because JSON.parse rounds long numbers and drops repeated names.

/** Deeper values stay as they are. Their indentation would be much larger than the value. */
const MAX_DEPTH = 40;
const STRUCTURE = /["{}[\],:]|\s+/g;

/** Return whether a text is a JSON object or array. */
export function isJson(text) {
  if (!/^\s*[[{]/.test(text)) return false;
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Return valid JSON with one member on each line. */
export function indentJson(text) {
  const parts = [];
  let depth = 0;
  let isFirst = false;
  const newLine = () => parts.push("\n", "  ".repeat(depth));
  for (const token of tokens(text)) {
    const closes = token === "}" || token === "]";
    if (closes) depth--;
    if (closes !== isFirst) newLine(); // an empty object or array stays on one line
    parts.push(token === ":" ? ": " : token);
    isFirst = token === "{" || token === "[";
    if (isFirst && ++depth > MAX_DEPTH) return text;
    if (token === ",") newLine();
  }
  return parts.join("");
}

function* tokens(text) {
  let at = 0;
  while (at < text.length) {
    STRUCTURE.lastIndex = at;
    const found = STRUCTURE.exec(text);
    const start = found?.index ?? text.length;
    if (start > at) yield text.slice(at, start); // a number, true, false or null
    if (!found) return;
    at = found[0] === '"' ? endOfString(text, start) : STRUCTURE.lastIndex;
    if (found[0].trim()) yield text.slice(start, at);
  }
}

function endOfString(text, start) {
  let at = start + 1;
  while (text[at] !== '"') at += text[at] === "\\" ? 2 : 1;
  return at + 1;
}
