// Recognises and writes YAML. The console's process checks and indents it (yaml_text.py).

/** A name and its colon, an item of a list, or the mark of a document. */
const ENTRY = /^(?:(?:[\w./$-]+|"[^"]*"|'[^']*') *:|-|---|\.\.\.)(?:\s|$)/;
/** Texts that need no quotation marks, unless they would be read as another type. */
const PLAIN = /^(?:[a-z/_]|--?[a-z]|\d+[gkmt]i?$)[\w ./:@=,+()-]*$/i;
const AMBIGUOUS = /^(?:true|false|null|yes|no|on|off|y|n)$|: |[: ]$/i;

/** A part of a document that is YAML already. */
export class Verbatim {
  constructor(text) {
    this.toString = () => text;
  }
}

/** Return whether a text begins like YAML with several lines. Nearly each text is valid YAML. */
export function looksLikeYaml(text) {
  const lines = text.split("\n", 200).filter((line) => !/^\s*(?:#|$)/.test(line));
  return (
    lines.length > 1 &&
    ENTRY.test(lines[0]) &&
    lines.every((line) => /^[ \]}]/.test(line) || ENTRY.test(line))
  );
}

/** Return a Map as YAML. Its members are Maps, lists, texts, and values that are written as they are. */
export function toYaml(object) {
  return `${block(object, "")}\n`;
}

/** Return the lines of a Map or list. The first one has no indentation. */
function block(collection, indent) {
  const inner = `${indent}  `;
  const item = (value) => `- ${hasMembers(value) ? block(value, inner) : scalar(value, inner)}`;
  const member = ([name, value]) =>
    `${oneLine(name)}:${hasMembers(value) ? `\n${inner}${block(value, inner)}` : ` ${scalar(value, inner)}`}`;
  return Array.from(collection, collection instanceof Map ? member : item).join(`\n${indent}`);
}

function hasMembers(value) {
  return value instanceof Map ? value.size > 0 : Array.isArray(value) && value.length > 0;
}

function scalar(value, indent) {
  if (typeof value !== "string" || !value.includes("\n") || /^\s|\r|\s\n$/.test(value)) return oneLine(value);
  const lines = value.replace(/\n$/, "").replaceAll("\n", `\n${indent}`);
  return `${value.endsWith("\n") ? "|" : "|-"}\n${indent}${lines}`;
}

/** Return a value that has no members. */
export function oneLine(value) {
  if (value instanceof Map) return "{}";
  if (Array.isArray(value)) return "[]";
  if (typeof value !== "string") return String(value);
  return PLAIN.test(value) && !AMBIGUOUS.test(value) ? value : JSON.stringify(value);
}
