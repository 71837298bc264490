import { hexDump, revealHidden, toArray, toText } from "../lib/bytes.js";
import { bar, button, copyButton, fill, h, redraw, saveFile, toggle } from "../lib/dom.js";
import { coloured, plain } from "./colours.js";
import { indentJson, isJson } from "./json.js";
import { encryption } from "./kubernetes.js";
import { Disclosure, objectOf } from "./objects.js";
import { looksLikeYaml } from "./yaml.js";
import { texts } from "../texts/values.js";

/** Characters of a value that are shown at first. A browser takes seconds to lay out a megabyte. */
const SHOWN_CHARACTERS = 100_000;

/** A value in each form that it has. Copy and Download give the stored bytes, and Copy YAML the shown text. */
export class ValueView extends HTMLElement {
  #fileName;
  #value = null;
  #chosen = null;
  #isWhole = false;
  #disclosure = new Disclosure();
  #bar = bar();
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
    const object = objectOf(value);
    const writers = formsOf(value, text, object, this.#disclosure);
    const forms = Object.keys(writers);
    const form = forms.includes(this.#chosen) ? this.#chosen : forms[0];
    const whole = writers[form]();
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
      this.#disclosure.buttons([value], form === "kubernetes" ? [object] : [], () => this.#draw()),
      h("span", { class: "gap" }),
      this.#exports(text, object && form === "kubernetes" && whole),
    );
    this.#content.dataset.form = form;
    const shown = revealHidden(isCut ? whole.slice(0, SHOWN_CHARACTERS) : whole);
    const nodes = form === "text" || form === "hex" ? plain(shown) : coloured(shown);
    fill(this.#content, value ? nodes : h("em", {}, texts.emptyValue));
    const cipher = encryption(value);
    const note = cipher && h("p", { class: "notice" }, texts.whyEncrypted(cipher));
    fill(this, note, this.#bar, this.#content, isCut && button(texts.showAll, showAll));
  }

  /** Return Copy and Download in one element, so that a narrow screen does not separate them. */
  #exports(text, yaml) {
    const copy =
      text === null ? copyButton(texts.copyBase64, btoa(this.#value)) : copyButton(texts.copy, text);
    const save = () => saveFile(toArray(this.#value), this.#fileName);
    const download = button(texts.download, save, { class: "quiet", name: "download" });
    return bar(yaml && copyButton(texts.copyYaml, yaml, "copy-yaml"), copy, download);
  }
}

customElements.define("value-view", ValueView);

/** Return a function for the text of each form that a value has. The most readable form is the first. */
function formsOf(value, text, object, disclosure) {
  const kubernetes = () => (object ? disclosure.yaml(object) : texts.maskedSecret);
  if (disclosure.masks(value)) return { kubernetes };
  return {
    ...(object && { kubernetes }),
    ...(text && isJson(text) && { json: () => indentJson(text) }),
    ...(text && looksLikeYaml(text) && { yaml: () => text }),
    ...(text !== null && { text: () => text }),
    hex: () => hexDump(value),
  };
}
