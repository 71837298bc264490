// Checks and indents JSON. It copies each token, because JSON.parse rounds long numbers and drops repeated names.

/** Deeper values stay as they are. Their indentation would be much larger than the value. */
const MAX_DEPTH = 40;
/** The same for values that need more spaces. A megabyte of brackets would need 40 million. */
const MAX_SPACES = 8_000_000;
const STRUCTURE = /["{}[\],:]|\s+/g;
const SPACE = /[ \t\r\n]*/y;
const IN_STRING = /[^"\\\0-\x1f]+|\\(?:["\\/bfnrt]|u[0-9a-fA-F]{4})/y;
const SIMPLE_VALUE =
  /true|false|null|-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][-+]?\d+)?|\[[ \t\r\n]*\]|\{[ \t\r\n]*\}/y;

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
  let spaces = 0;
  const newLine = () => {
    parts.push("\n", "  ".repeat(depth));
    spaces += 2 * depth;
  };
  for (const token of tokens(text)) {
    if (spaces > MAX_SPACES) return text;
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

/** Return the `line`, the `column` and what is `expected` at the first error, or null for valid JSON. */
export function jsonProblem(text) {
  const closers = [];
  let at = 0;
  const take = (pattern) => {
    pattern.lastIndex = at;
    const [found] = pattern.exec(text) ?? [""];
    at += found.length;
    return found;
  };
  const problem = (expected) => {
    const lines = text.slice(0, at).split("\n");
    return { line: lines.length, column: [...lines.at(-1)].length + 1, expected };
  };
  const afterValue = () => closers.at(-1) ?? "end";
  const member = () => (closers.at(-1) === "}" ? "name" : "value");
  for (let expected = "value"; ;) {
    take(SPACE);
    if (expected === "end") return at === text.length ? null : problem(expected);
    if ((expected === "value" || expected === "name") && take(/"/y)) {
      while (take(IN_STRING));
      if (!take(/"/y)) return problem("string");
      expected = expected === "name" ? "colon" : afterValue();
    } else if (expected === "value" && take(SIMPLE_VALUE)) expected = afterValue();
    else if (expected === "value" && take(/[[{]/y)) {
      closers.push(text[at - 1] === "[" ? "]" : "}");
      expected = member();
    } else if (expected === "colon" && take(/:/y)) expected = "value";
    else if (expected === closers.at(-1) && take(/,/y)) expected = member();
    else if (expected === text[at] && take(/./y)) {
      closers.pop();
      expected = afterValue();
    } else return problem(expected);
  }
}
