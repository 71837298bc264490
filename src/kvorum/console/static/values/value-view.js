// Shows a value.

import { hexDump, revealHidden, toArray, toText } from "../lib/bytes.js";
import { button, copyButton, fill, h, redraw, saveFile, toggle } from "../lib/dom.js";
import { indentJson, isJson } from "./json.js";
import { texts } from "../texts/values.js";

/** Characters of a value that are shown at first. A browser takes seconds to lay out a megabyte. */
const SHOWN_CHARACTERS = 100_000;
/** The time to lay out some lines grows with the square of their length. 100,000 accents take 24 s. */
const LONG_LINE = /(?<![^\n])([^\n]{2000,})/;
const BOX = /[^]{1,2000}/gu;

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
      button(texts.download, () => saveFile(toArray(value), this.#fileName), {
        class: "quiet",
        name: "download",
      }),
    );
    this.#content.dataset.form = form;
    const shown = revealHidden(isCut ? whole.slice(0, SHOWN_CHARACTERS) : whole);
    fill(this.#content, value ? boxed(shown) : h("em", {}, texts.emptyValue));
    fill(this, this.#bar, this.#content, isCut && button(texts.showAll, showAll));
  }
}

customElements.define("value-view", ValueView);

/** Return the nodes for a text. Long lines become boxes, which a selection copies without line breaks. */
function boxed(text) {
  const parts = text.split(LONG_LINE); // those with odd positions have matched
  const boxes = (line) => line.match(BOX).map((part) => h("span", { class: "box" }, part));
  return parts.flatMap((part, at) => (at % 2 ? boxes(part) : part));
}
