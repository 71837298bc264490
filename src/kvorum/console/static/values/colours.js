// Turns a text into nodes, with colours for JSON and YAML. The nodes have all its characters, and no others.

import { h } from "../lib/dom.js";

/** Later lines have no colours. Each colour is an element that the browser has to lay out. */
const COLOURED_LINES = 3000;
/** The time to lay out some lines grows with the square of their length. 100,000 accents take 24 s. */
const LONG_LINE = /(?<![^\n])([^\n]{2000,})/;
const BOX = /[^]{1,2000}/gu;

const QUOTED = String.raw`"(?:[^"\\]|\\.)*"|'(?:[^']|'')*'`;
const NAME = new RegExp(String.raw`^(?:${QUOTED}|[^\s"'#{[][^#]*?)(?=:(?:\s|$))`);
const BEFORE_COMMENT = new RegExp(String.raw`^:?\s*(?:${QUOTED})?(?:[^#]|(?<=\S)#)*`);
const LITERAL = /^(:?\s*)(-?\d+(?:\.\d+)?(?:[eE][-+]?\d+)?|true|false|null|~)(,?\s*)$/;
const BEGINS_BLOCK = /^:?\s*[|>][-+\d]*\s*$/;

/** Return the nodes for a text. Long lines become boxes, which a selection copies without line breaks. */
export function plain(text) {
  const parts = text.split(LONG_LINE); // those with odd positions have matched
  const boxes = (line) => line.match(BOX).map((part) => h("span", { class: "box" }, part));
  return parts.flatMap((part, at) => (at % 2 ? boxes(part) : part));
}

/** Return the nodes for YAML, or for indented JSON, which has the same kind of lines. */
export function coloured(text) {
  const lines = text.split(/(?<=\n)/, COLOURED_LINES);
  /** Lines with a deeper indentation belong to a text of several lines. */
  let blockIndent = Infinity;
  const nodes = lines.flatMap((line) => {
    const indent = line.search(/\S/);
    if (indent < 0 || indent > blockIndent || LONG_LINE.test(line)) return plain(line);
    const [lead] = /^\s*(?:- +)*/.exec(line);
    const [name] = NAME.exec(line.slice(lead.length)) ?? [""];
    const rest = line.slice(lead.length + name.length);
    const [value] = BEFORE_COMMENT.exec(rest);
    blockIndent = !BEGINS_BLOCK.test(value) ? Infinity : name ? lead.length : indent;
    const [, before = value, literal, after] = LITERAL.exec(value) ?? [];
    const comment = rest.slice(value.length);
    return [lead, span("name", name), before, span("literal", literal), after, span("comment", comment)];
  });
  return [...nodes, ...plain(text.slice(lines.join("").length))].filter(Boolean);
}

function span(kind, text) {
  return text && h("span", { class: `syntax-${kind}` }, text);
}
