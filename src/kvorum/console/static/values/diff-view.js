// Shows the difference between two values. Each part that is left out has a note.

import { revealHidden, toHex, toText } from "../lib/bytes.js";
import { commonEnds, diffLines } from "./diff.js";
import { fill, h, redraw } from "../lib/dom.js";
import { indentJson, isJson } from "./json.js";
import { encryption } from "./kubernetes.js";
import { Disclosure, objectOf } from "./objects.js";
import { texts } from "../texts/values.js";

/** Unchanged lines before and after each change. */
const CONTEXT_LINES = 3;
/** Removed lines, and added lines, that are shown of one change. So a long one does not hide the others. */
const CHANGED_LINES = 200;
/** Rows after which the difference ends. A browser takes seconds to lay out many more. */
const ROWS = 2000;
/** Characters that are shown of one line, and of the equal beginning of a longer line. */
const [LINE_CHARACTERS, LEADING_CHARACTERS] = [500, 40];

/** Return the changed lines between two values, with some lines around them. Null is a missing key. */
export function diffView(before, after) {
  if (before === after) return h("p", { class: "hint" }, texts.sameValue);
  const [values, disclosure] = [[before, after], new Disclosure()];
  const objects = values.map((value) => (value === null ? null : (objectOf(value) ?? undefined)));
  const lines = () => linesView(comparable(values, objects, disclosure));
  const buttons = () => disclosure.buttons(values, objects.includes(undefined) ? [] : objects, draw);
  const [view, bar] = [h("div", { class: "object-diff" }), h("div", { class: "bar" })];
  const draw = () => {
    redraw(bar, buttons());
    return fill(view, lines(), bar);
  };
  const [first, second] = objects.map((object) => object && disclosure.yaml(object, objects[0]));
  disclosure.showsManaged = Boolean(first) && first === second; // nothing else has changed
  return buttons().length ? draw() : lines();
}

function linesView({ lines, remark }) {
  const parts = partsOf(diffLines(...lines));
  const rows = remark ? [note(remark)] : [];
  for (const [at, { equal, removed, added }] of parts.entries()) {
    if (rows.length > ROWS) {
      rows.push(note(texts.diffIsCut));
      break;
    }
    const hasChange = removed.length + added.length > 0;
    rows.push(...equalRows(equal, at > 0 ? CONTEXT_LINES : 0, hasChange ? CONTEXT_LINES : 0));
    rows.push(...changedRows("del", removed, added), ...changedRows("ins", added, removed));
  }
  return h("div", { class: "diff", tabindex: 0, role: "group", "aria-label": texts.difference }, rows);
}

/** Return the `lines` of two values in the most readable form in which they differ, and a `remark` on it. */
function comparable(values, objects, disclosure) {
  const split = (forms) => forms.map((form, at) => (values[at] === null ? [] : form.split("\n")));
  const yaml = objects.map((object) => (object ? disclosure.yaml(object, objects[0]).slice(0, -1) : ""));
  if (!objects.includes(undefined) && yaml[0] !== yaml[1])
    return { lines: split(yaml), remark: texts.comparedAsObjects };
  if (disclosure.masks(...values)) return { lines: [[], []], remark: texts.maskedSecret };
  const plain = values.map((value) => toText(value ?? ""));
  if (plain.includes(null)) {
    const remark = values.some((value) => encryption(value ?? "")) && texts.encrypted;
    return { lines: split(values.map((value) => toHex(value ?? ""))), remark };
  }
  const indented = plain.map((text) => (isJson(text) ? indentJson(text) : text));
  if (indented[0] === indented[1]) return { lines: split(plain) };
  const isIndented = indented.some((text, at) => text !== plain[at]);
  return { lines: split(indented), remark: isIndented && texts.comparedAsJson };
}

/** Group marked lines into parts: some `equal` lines, and then a change with `removed` and `added` lines. */
function partsOf(lines) {
  const parts = [];
  for (const [at, [mark, line]] of lines.entries()) {
    if (at === 0 || (mark === " " && lines[at - 1][0] !== " "))
      parts.push({ equal: [], removed: [], added: [] });
    parts.at(-1)[{ " ": "equal", "-": "removed", "+": "added" }[mark]].push(line);
  }
  return parts;
}

function equalRows(lines, first, last) {
  const rows = (some) => some.map((line) => row("div", line, 0));
  const skipped = lines.length - first - last;
  if (skipped <= 0) return rows(lines);
  return [
    ...rows(lines.slice(0, first)),
    note(texts.unchangedLines(skipped)),
    ...rows(lines.slice(first + skipped)),
  ];
}

/** Return the rows of removed or added lines. A long line is shown from where it differs from its partner. */
function changedRows(tag, lines, partners) {
  const rows = lines.slice(0, CHANGED_LINES).map((line, at) => {
    const partner = partners[at] ?? "";
    const isLong = Math.max(line.length, partner.length) > LINE_CHARACTERS;
    return row(tag, line, isLong ? Math.max(commonEnds(line, partner)[0] - LEADING_CHARACTERS, 0) : 0);
  });
  return lines.length > rows.length ? [...rows, note(texts.moreLines(lines.length - rows.length))] : rows;
}

function row(tag, line, start) {
  const shown = revealHidden(line.slice(start, start + LINE_CHARACTERS)).replaceAll("\r", "␍");
  const omitted = (count) => count > 0 && h("em", {}, texts.omitted(count));
  return h(tag, {}, omitted(start), shown, omitted(line.length - start - LINE_CHARACTERS));
}

function note(text) {
  return h("div", { class: "skipped" }, text);
}
