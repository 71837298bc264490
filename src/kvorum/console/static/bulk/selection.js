// The selected keys and branches of a tree, and the bar with their actions.

import { bar, button, checkbox, fill, h } from "../lib/dom.js";
import { mayWriteSome } from "../lib/permissions.js";
import { texts } from "../texts/bulk.js";
import { copyKeys, deleteKeys, exportKeys, revertKeys } from "./actions.js";

export class Selection {
  #keys = new Set();
  #branches = new Set();
  #prefix;
  #onchange;
  #actions;
  #all = h("input", { type: "checkbox", onchange: () => this.selectAll(this.#all.checked) });
  #count = h("span", { class: "hint gap number", "aria-live": "polite" });
  /** Whether the rows have check boxes. */
  isActive = false;
  toggle = button(texts.select, () => this.activate(!this.isActive), {
    class: "quiet",
    "aria-pressed": "false",
    title: texts.howToSelect,
  });
  bar = h("div", { class: "selection" });

  constructor({ prefix, separator, revision }, onchange) {
    [this.#prefix, this.#onchange] = [prefix, onchange];
    const clear = () => this.selectAll(false);
    const copy = (kind) =>
      button(texts.changes[kind].opens, () => copyKeys(kind, this.#list(), separator, clear));
    const remove = button(texts.changes.delete.opens, () => deleteKeys(this.#list(), clear), {
      class: "danger",
    });
    const revert = button(texts.changes.restore.opens, () => revertKeys(this.#list(), Number(revision)));
    this.#actions = [
      button(texts.export, () => exportKeys(this.#list(), Number(revision))),
      ...(!mayWriteSome() ? [] : revision ? [revert] : [copy("copy"), copy("rename"), remove]),
    ];
  }

  activate(isActive) {
    this.isActive = isActive;
    this.toggle.ariaPressed = String(isActive);
    const all = checkbox(this.#prefix ? texts.allBelowPrefix : texts.all, this.#all);
    fill(this.bar, isActive && [bar(all, this.#count), bar(this.#actions)]);
    this.selectAll(false);
  }

  /** Select all keys of the tree, also those without a row, or select none. */
  selectAll(isSelected) {
    this.set([{ key: this.#prefix, isBranch: true }], isSelected);
  }

  /** Select rows, or end their selection. A branch stands for all keys below it. */
  set(rows, isSelected) {
    for (const { key, isBranch } of rows) {
      if (this.isInherited({ key, isBranch })) continue;
      for (const set of isBranch ? [this.#keys, this.#branches] : []) {
        for (const other of set) if (other.startsWith(key)) set.delete(other);
      }
      (isBranch ? this.#branches : this.#keys)[isSelected ? "add" : "delete"](key);
    }
    this.#all.checked = this.#branches.has(this.#prefix);
    this.#count.textContent = this.#all.checked ? "" : texts.selected(this.#keys.size, this.#branches.size);
    for (const action of this.#actions) action.disabled = this.#keys.size + this.#branches.size === 0;
    this.#onchange();
  }

  has(row) {
    return (row.isBranch ? this.#branches : this.#keys).has(row.key) || this.isInherited(row);
  }

  /** Return whether a row is below a selected branch. */
  isInherited({ key, isBranch }) {
    return [...this.#branches].some((branch) => key.startsWith(branch) && !(isBranch && key === branch));
  }

  /** Return whether a row has selected rows below it. */
  hasPartOf({ key, isBranch }) {
    return isBranch && [...this.#keys, ...this.#branches].some((other) => other.startsWith(key));
  }

  #list() {
    return [...this.#keys, ...this.#branches]
      .sort()
      .map((key) => ({ key, is_branch: this.#branches.has(key) }));
  }
}
