// The field for a value in all editors. A text area changes each line end to LF, so this module keeps them.

import { fromText, parseHex, toHex, toText } from "../lib/bytes.js";
import { button, field, fill, h, openDialog, select } from "../lib/dom.js";
import { texts } from "../texts/values.js";
import { commonEnds } from "./diff.js";

/** Accents, marks of direction, and scripts that need shaping or are written from right to left. */
const SLOW_CHARACTER = /[\p{M}\p{Cf}\u0590-\u1dff\ufb1d-\ufefc\u{10000}-\u{1efff}]/u;
/** A line of this length with such a character takes a text area 0.7 s. The time is quadratic. */
const MAX_SLOW_LINE = 20_000;
const LINE_END = /\r\n?|\n/g;
const LINE_ENDS = { lf: "\n", crlf: "\r\n", cr: "\r" };

/** The owner places the text `area`, and the `choice` of line ends, which appears with the second line. */
export class ValueInput {
  area;
  choice;
  #isHex = false;
  #list = select({}, "", { name: "ends", oninput: () => this.#setEnds(LINE_ENDS[this.#list.value]) });
  /** The text of the area, and the line end for each LF in it. */
  #text = "";
  #ends = [];
  /** The line end that Enter adds. */
  #typedEnd = "\n";
  /** The text that is being pasted or dropped, with its own line ends. */
  #arriving = "";
  /** The text and its line ends before each paste, for Undo. */
  #beforePastes = new Map();

  constructor(attributes) {
    this.area = h("textarea", {
      spellcheck: "false",
      autocapitalize: "off",
      onpaste: (event) => (this.#arriving = transferred(event)),
      ondrop: (event) => (this.#arriving = transferred(event)),
      onbeforeinput: ({ inputType, data }) => {
        if (!/Paste|Drop|Drag/.test(inputType)) this.#arriving = data?.includes("\r") ? data : "";
      },
      oninput: (event) => this.#follow(event.inputType),
      ...attributes,
    });
    this.choice = field(texts.lineEnds, this.#list);
    this.choice.classList.add("line-ends");
    this.#draw();
  }

  /** The bytes, or null for invalid hexadecimal digits. */
  get value() {
    if (this.#isHex) return parseHex(this.area.value);
    let at = 0;
    return fromText(this.area.value.replaceAll("\n", () => this.#ends[at++]));
  }

  get isHex() {
    return this.#isHex;
  }

  /** Read what is typed in the other form. */
  set isHex(isHex) {
    this.#isHex = isHex;
    this.#draw();
  }

  /** Show bytes. Without `isHex`, they must be text. */
  show(value, isHex = !opensAsText(value)) {
    const text = isHex ? toHex(value) : toText(value);
    this.area.value = text;
    [this.#isHex, this.#text, this.#ends] = [isHex, this.area.value, endsOf(text)];
    this.#typedEnd = this.#ends[0] ?? "\n";
    this.#draw();
  }

  /** Replace the text by one whose lines end as typed ones do. */
  retype(text) {
    this.area.value = text;
    this.#setEnds(this.#typedEnd);
  }

  #setEnds(end) {
    [this.#text, this.#typedEnd] = [this.area.value, end];
    this.#ends = endsOf(this.#text).fill(end);
    this.#draw();
  }

  /** Keep the line ends before and after an edit. The cursor is behind the new text. */
  #follow(inputType) {
    const [old, text, cursor] = [this.#text, this.area.value, this.area.selectionEnd];
    const pasted = this.#arriving.replace(LINE_END, "\n");
    const isPaste = pasted !== "" && text.endsWith(pasted, cursor);
    const [start] = commonEnds(old, text.slice(0, cursor - (isPaste ? pasted.length : 0)));
    const rest = Math.min(sameEnd(old.slice(start), text.slice(start)), text.length - cursor);
    const count = (from, to) => endsOf(text.slice(from, to)).length;
    const added = isPaste ? endsOf(this.#arriving) : [];
    const typed = Array(count(start, text.length - rest) - added.length).fill(this.#typedEnd);
    const after = this.#ends.slice(this.#ends.length - count(text.length - rest));
    if (isPaste) this.#beforePastes.set(old, this.#ends);
    this.#ends =
      (inputType === "historyUndo" && this.#beforePastes.get(text)) ||
      this.#ends.slice(0, count(0, start)).concat(typed, added, after);
    this.#text = text;
    if (inputType !== "deleteByDrag") this.#arriving = "";
    this.#draw();
  }

  #draw() {
    const kinds = Object.keys(LINE_ENDS).filter((kind) => this.#ends.includes(LINE_ENDS[kind]));
    if (kinds.length === 1) this.#typedEnd = LINE_ENDS[kinds[0]];
    const labels = { ...(kinds.length > 1 && { mixed: texts.mixedEnds }), ...texts.lineEndKinds };
    fill(this.#list, [...select(labels).options]);
    this.#list.value = kinds.length > 1 ? "mixed" : kinds[0];
    this.choice.hidden = this.#isHex || !kinds.length;
  }
}

/** Return whether a text area can show a value. */
export function isEditableText(value) {
  const cost = (line) => (SLOW_CHARACTER.test(line) ? line.length ** 2 : 0);
  const lines = toText(value)?.split("\n");
  return Boolean(lines) && lines.reduce((sum, line) => sum + cost(line), 0) <= MAX_SLOW_LINE ** 2;
}

/** Mixed line ends are not visible in a text, and may be binary data. */
function opensAsText(value) {
  return isEditableText(value) && new Set(endsOf(value)).size <= 1;
}

function endsOf(text) {
  return text.match(LINE_END) ?? [];
}

function sameEnd(first, second) {
  let length = 0;
  while (length < first.length && first.at(-1 - length) === second.at(-1 - length)) length++;
  return length;
}

function transferred(event) {
  return (event.clipboardData ?? event.dataTransfer).getData("text/plain");
}

/** Refuse several lines for a field of one line, where the browser would put spaces between them. */
function refuseLines(event) {
  if (!event.target.matches?.("input") || !/[\r\n][^\r\n]/.test(transferred(event))) return;
  event.preventDefault();
  const close = button(texts.close, () => dialog.close());
  const { dialog } = openDialog(texts.oneLineTitle, h("p", {}, texts.oneLine), close);
}

addEventListener("paste", refuseLines);
addEventListener("drop", refuseLines);
