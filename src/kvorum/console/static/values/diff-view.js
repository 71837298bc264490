// Shows the difference between two values. If that is too long to show at once, the first row says so.

import { revealHidden, toHex, toText } from "../lib/bytes.js";
import { plain } from "./colours.js";
import { diffLines } from "./diff.js";
import { bar, button, fill, h, redraw } from "../lib/dom.js";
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
/** A longer line is shown without its unchanged parts, except for some characters around each change. */
const [LINE_CHARACTERS, CONTEXT_CHARACTERS] = [500, 40];
/** Characters that are shown at each end of one change within a line. */
const CHANGED_CHARACTERS = 1000;

/** Return the changed lines between two values, with some lines around them. Null is a missing key. */
export function diffView(before, after) {
  if (before === after) return h("p", { class: "hint" }, texts.sameValue);
  const [values, disclosure] = [[before, after], new Disclosure()];
  const objects = values.map((value) => (value === null ? null : (objectOf(value) ?? undefined)));
  const lines = () => linesView(comparable(values, objects, disclosure));
  const buttons = () => disclosure.buttons(values, objects.includes(undefined) ? [] : objects, draw);
  const [view, controls] = [h("div", { class: "object-diff" }), bar()];
  const draw = () => {
    redraw(controls, buttons());
    return fill(view, lines(), controls);
  };
  const [first, second] = objects.map((object) => object && disclosure.yaml(object, objects[0]));
  disclosure.showsManaged = Boolean(first) && first === second; // nothing else has changed
  return buttons().length ? draw() : lines();
}

function linesView({ lines, remark }, isWhole = false) {
  const parts = partsOf(diffLines(...lines));
  const rows = remark ? [note(remark)] : [];
  for (const [at, part] of parts.entries()) {
    if (rows.length > ROWS && !isWhole) {
      rows.push(note(texts.diffIsCut, "cut"));
      break;
    }
    const hasChange = part.removed.length + part.added.length > 0;
    rows.push(...equalRows(part.equal, at > 0 ? CONTEXT_LINES : 0, hasChange ? CONTEXT_LINES : 0));
    for (const one of changedRows(part, isWhole)) rows.push(one);
  }
  const view = h("div", { class: "diff", tabindex: 0, role: "group", "aria-label": texts.difference }, rows);
  const showAll = () => fill(view, [...linesView({ lines, remark }, true).children]).focus();
  if (view.querySelector(".cut"))
    view.prepend(h("div", { class: "notice" }, texts.hasHiddenChanges, button(texts.showAllChanges, showAll)));
  return view;
}

/** Return the `lines` of two values in the most readable form in which they differ, and a `remark` on it. */
function comparable(values, objects, disclosure) {
  const split = (forms) => forms.map((form, at) => (values[at] === null ? [] : form.split("\n")));
  const yaml = objects.map((object) => (object ? disclosure.yaml(object, objects[0]).slice(0, -1) : ""));
  if (!objects.includes(undefined) && yaml[0] !== yaml[1])
    return { lines: split(yaml), remark: texts.comparedAsObjects };
  if (disclosure.masks(...values)) return { lines: [[], []], remark: texts.maskedSecret };
  const raw = values.map((value) => toText(value ?? ""));
  if (raw.includes(null)) {
    const remark = values.some((value) => encryption(value ?? "")) && texts.encrypted;
    return { lines: split(values.map((value) => toHex(value ?? ""))), remark };
  }
  const indented = raw.map((text) => (isJson(text) ? indentJson(text) : text));
  if (indented[0] === indented[1]) return { lines: split(raw) };
  const isIndented = indented.some((text, at) => text !== raw[at]);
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
  const rows = (some) => some.map((line) => row("div", shortened([...line], LINE_CHARACTERS, 0, unchanged)));
  const skipped = lines.length - first - last;
  if (skipped <= 0) return rows(lines);
  return [
    ...rows(lines.slice(0, first)),
    note(texts.unchangedLines(skipped)),
    ...rows(lines.slice(first + skipped)),
  ];
}

/** Return the rows of the removed lines, and then of the added ones. */
function changedRows({ removed, added }, isWhole) {
  const count = Math.min(Math.max(removed.length, added.length), isWhole ? Infinity : CHANGED_LINES);
  const pairs = Array.from({ length: count }, (_, at) => linePair(removed[at] ?? "", added[at] ?? "", isWhole));
  return [removed, added].flatMap((lines, side) => [
    ...pairs.slice(0, lines.length).map((pair) => row(side ? "ins" : "del", pair[side])),
    ...(lines.length > count ? [note(texts.moreLines(lines.length - count), "cut")] : []),
  ]);
}

/** Return the pieces of a removed line and of its added partner. Long ones are compared by character. */
function linePair(before, after, isWhole) {
  const length = Math.max(before.length, after.length);
  if (length <= LINE_CHARACTERS) return [[before], [after]];
  // The search takes the square of the changes, so this limit keeps it in proportion to the line.
  const parts = partsOf(diffLines([...before], [...after], 5 * Math.sqrt(length)));
  const most = isWhole ? Infinity : CHANGED_CHARACTERS;
  const cut = (count) => h("em", { class: "cut" }, texts.omitted(count));
  return ["removed", "added"].map((side) =>
    parts.flatMap((part, at) => {
      const last = part.removed.length + part.added.length > 0 ? CONTEXT_CHARACTERS : 0;
      const equal = shortened(part.equal, at > 0 ? CONTEXT_CHARACTERS : 0, last, unchanged);
      return [...equal, ...shortened(part[side], most, most, cut)];
    }),
  );
}

/** Return the pieces for some `first` and `last` characters, with `gap(count)` for those between them. */
function shortened(characters, first, last, gap) {
  const count = characters.length - first - last;
  if (count <= CONTEXT_CHARACTERS) return [characters.join("")];
  return [characters.slice(0, first).join(""), gap(count), characters.slice(first + count).join("")];
}

function unchanged(count) {
  return h("em", {}, texts.unchangedCharacters(count));
}

/** Return a row of texts and notes. Adjacent texts are joined first, because an emoji may span them. */
function row(tag, pieces) {
  const element = h(tag, {}, pieces);
  element.normalize();
  const shown = (node) => (node instanceof Text ? plain(revealHidden(node.data).replaceAll("\r", "␍")) : node);
  return fill(element, [...element.childNodes].flatMap(shown));
}

function note(text, kind = "") {
  return h("div", { class: `skipped ${kind}` }, text);
}
