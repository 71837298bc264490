// Shows a value, and the difference between two values.

import { hexDump, toArray, toHex, toText } from "./bytes.js";
import { diffLines } from "./diff.js";
import { button, fill, h, redraw, toggle } from "./dom.js";
import { indentJson, isJson } from "./json.js";
import { texts } from "./texts.js";

/** Characters of a value that are shown at first. A browser takes seconds to lay out a megabyte. */
const SHOWN_CHARACTERS = 100_000;
/** Lines of a difference that are shown, for the same reason. */
const SHOWN_LINES = 2000;
/** Unchanged lines before and after each change. */
const CONTEXT_LINES = 3;

/** A value as JSON, text or hexadecimal bytes. Copy and Download always give the stored bytes. */
export class ValueView extends HTMLElement {
  #fileName;
  #value = null;
  #chosen = null;
  #isWhole = false;
  #bar = h("div", { class: "bar" });
  #content = h("pre", { class: "value", tabindex: 0, role: "group", "aria-label": texts.value });

  constructor(fileName) {
    super();
    this.#fileName = fileName;
  }

  show(value) {
    if (value === this.#value) return;
    this.#value = value;
    this.#draw();
  }

  #draw() {
    const value = this.#value;
    const text = toText(value);
    const forms = text === null ? ["hex"] : isJson(text) ? ["json", "text", "hex"] : ["text", "hex"];
    const form = forms.includes(this.#chosen) ? this.#chosen : forms[0];
    const whole = { json: () => indentJson(text), text: () => text, hex: () => hexDump(value) }[form]();
    const isCut = !this.#isWhole && whole.length > SHOWN_CHARACTERS;
    const choose = (chosen) => {
      this.#chosen = chosen;
      this.#draw();
    };
    const showAll = () => {
      this.#isWhole = true;
      this.#draw();
    };
    redraw(
      this.#bar,
      toggle(texts.form, texts.forms, forms, form, choose),
      h("span", { class: "gap" }),
      text !== null && copyButton(texts.copy, text),
      button(texts.download, () => download(value, this.#fileName), { class: "quiet", name: "download" }),
    );
    this.#content.dataset.form = form;
    fill(
      this.#content,
      value ? whole.slice(0, isCut ? SHOWN_CHARACTERS : undefined) : h("em", {}, texts.emptyValue),
    );
    fill(this, this.#bar, this.#content, isCut && button(texts.showAll, showAll));
  }
}

customElements.define("value-view", ValueView);

/** Return a button that copies a text, or null on a page that may not use the clipboard. */
function copyButton(label, text) {
  const copy = async ({ target }) => {
    target.textContent = await navigator.clipboard.writeText(text).then(
      () => texts.copied,
      () => texts.notCopied,
    );
    setTimeout(() => (target.textContent = label), 1500);
  };
  return navigator.clipboard ? button(label, copy, { class: "quiet", name: "copy" }) : null;
}

function download(value, fileName) {
  const href = URL.createObjectURL(new Blob([toArray(value)], { type: "application/octet-stream" }));
  h("a", { href, download: fileName }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/** Return the changed lines between two values, with some lines around them. Null is a missing key. */
export function diffView(before, after) {
  if (before === after) return h("p", { class: "hint" }, texts.sameValue);
  const lines = diffLines(...comparableLines(before, after));
  const isNear = (at) =>
    lines.slice(Math.max(at - CONTEXT_LINES, 0), at + CONTEXT_LINES + 1).some(([mark]) => mark !== " ");
  const rows = [];
  let [at, skipped, characters] = [0, 0, 0];
  const gap = () => skipped > 0 && h("div", { class: "skipped" }, texts.unchangedLines(skipped));
  for (; at < lines.length && rows.length < SHOWN_LINES && characters < SHOWN_CHARACTERS; at++) {
    if (!isNear(at)) {
      skipped++;
      continue;
    }
    const [mark, line] = lines[at];
    if (skipped) rows.push(gap());
    rows.push(h({ "-": "del", "+": "ins", " ": "div" }[mark], {}, line.slice(0, SHOWN_CHARACTERS)));
    skipped = 0;
    characters += line.length;
  }
  const isCut = at < lines.length || characters > SHOWN_CHARACTERS;
  const end = isCut ? h("div", { class: "skipped" }, texts.diffIsCut) : gap();
  return h("div", { class: "diff", tabindex: 0, role: "group", "aria-label": texts.difference }, rows, end);
}

/** Return the lines of two values in the most readable form in which they differ. */
function comparableLines(...values) {
  const split = (forms) => forms.map((form, at) => (values[at] === null ? [] : form.split("\n")));
  const plain = values.map((value) => toText(value ?? ""));
  if (plain.includes(null)) return split(values.map((value) => toHex(value ?? "")));
  const indented = plain.map((text) => (isJson(text) ? indentJson(text) : text));
  return split((indented[0] === indented[1] ? plain : indented).map((text) => text.replaceAll("\r", "␍")));
}
