// A version of a key: its difference to the current value or to any other version, or its whole value.

import { bar, button, fill, h, redraw, select } from "../lib/dom.js";
import { texts } from "../texts/keys.js";
import { diffView } from "../values/diff-view.js";
import { ValueView } from "../values/value-view.js";

export class VersionComparison extends HTMLElement {
  #read;
  #onRestore;
  #current = undefined;
  #versions = [];
  /** "current", "nothing", or the key-value of another version. */
  #other = "current";
  #bar = bar();

  /** `read` returns the key-value for a row of the history, or nothing after an error. */
  constructor(kv, read, onRestore) {
    super();
    this.kv = kv;
    this.#read = read;
    this.#onRestore = onRestore;
    this.className = "comparison";
  }

  /** Take the current key-value, which is null for a deleted key, and the rows of the history. */
  show(current, versions) {
    const hasMoved = current !== this.#current && this.#other === "current";
    const needsBar = versions.length !== this.#versions.length || !current !== !this.#current;
    [this.#current, this.#versions] = [current, versions];
    if (hasMoved && !current) this.#other = "nothing";
    if (needsBar) this.#drawBar(); // this closes the list of choices
    if (hasMoved) this.#drawContent();
  }

  async #choose(list) {
    const { value } = list;
    const version = this.#versions.find((one) => choiceOf(one) === value);
    const other = version ? await this.#read(version) : value;
    if (list.value !== value) return;
    this.#other = other ?? this.#other;
    this.#drawBar();
    this.#drawContent();
  }

  #drawBar() {
    const others = this.#versions.filter((one) => !one.deleted && one.mod_revision !== this.kv.mod_revision);
    const labels = {
      ...(this.#current && { current: texts.currentValue }),
      nothing: texts.wholeValue,
      ...Object.fromEntries(others.map((one) => [choiceOf(one), texts.versionAt(one)])),
    };
    const list = select(labels, choiceOf(this.#other), { name: "other", onchange: () => this.#choose(list) });
    redraw(
      this.#bar,
      h("label", { class: "bar" }, h("span", { class: "hint" }, texts.compareWith), list),
      h("span", { class: "gap" }),
      this.#onRestore && button(texts.restore, () => this.#onRestore(this.kv), { name: "restore" }),
    );
  }

  #drawContent() {
    if (this.#other === "nothing") {
      const view = new ValueView(texts.revisionNumber(this.kv.mod_revision));
      view.show(this.kv.value);
      return fill(this, this.#bar, view);
    }
    const pair = [this.kv, this.#other === "current" ? this.#current : this.#other];
    const [older, newer] = pair.sort((first, second) => first.mod_revision - second.mod_revision);
    const caption = h("p", { class: "count" }, texts.changesBetween(older.mod_revision, newer.mod_revision));
    fill(this, this.#bar, diffView(older.value, newer.value), caption);
  }
}

customElements.define("version-comparison", VersionComparison);

/** Return the value of a choice. It is not a number, because an object would sort such names. */
function choiceOf(other) {
  return other.mod_revision ? `at ${other.mod_revision}` : other;
}
