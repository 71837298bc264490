// One key: its value, its history, and the actions that change it.

import { DataAge } from "../lib/age.js";
import { call, failure } from "../lib/api.js";
import { showShortKey } from "../lib/bytes.js";
import { confirmWrite } from "../lib/confirm.js";
import { diffView } from "../values/diff-view.js";
import { button, Component, emptyState, errorBox, fact, fill, h, warning } from "../lib/dom.js";
import { editors, openEditor } from "./key-editor.js";
import { KeyHistory } from "./key-history.js";
import { link } from "../lib/router.js";
import { throttled } from "../lib/schedule.js";
import { mayWrite } from "../lib/permissions.js";
import { texts } from "../texts/keys.js";
import { ValueView } from "../values/value-view.js";

export class KeyView extends Component {
  #key;
  /** The key-value, null if the key does not exist, or undefined before the first answer. */
  #kv = undefined;
  /** The last key-value that existed. A deleted key can be restored from it. */
  #lastSeen = null;
  #error = null;
  #age = new DataAge();
  #reads = 0;
  #wantsFocus = false;
  #heading = h("div", { class: "bar heading" });
  // The buttons stay, because a new one would lose a click that has begun.
  #editButton = button(texts.edit, () => this.#edit());
  #deleteButton = button(texts.delete, () => this.#delete(), { class: "danger" });
  #deletion;
  #value;
  #history;

  constructor(key) {
    super();
    this.#key = key;
    this.#value = valueViewOf(key);
    this.#history = new KeyHistory(key, mayWrite(key) ? (version) => this.#restore(version) : null);
    this.addEventListener("editorchange", () => (editors.has(key) ? this.#draw() : this.#load()));
    this.addEventListener("newerversion", () => this.refresh());
  }

  start() {
    /** Read the key again, because it may have changed. */
    this.refresh = throttled(() => this.#load(), this.signal);
    this.#draw();
    this.#load();
  }

  /** Read the key again, because it has changed. */
  showChange() {
    this.refresh();
    this.#history.showChange();
  }

  /** Give the focus to the first action when the key is drawn, unless another control has it by then. */
  focus() {
    this.#wantsFocus = true;
  }

  async #load() {
    const read = ++this.#reads;
    try {
      const { kv } = await call("get", { key: this.#key }, this.signal);
      if (read < this.#reads) return;
      [this.#kv, this.#lastSeen, this.#error] = [kv, kv ?? this.#lastSeen, null];
      this.#age.show();
    } catch (error) {
      if (read < this.#reads || !failure(error)) return;
      this.#error = error;
    }
    this.#draw();
  }

  #draw() {
    const kv = this.#kv;
    const editor = editors.get(this.#key);
    if (!editor && this.querySelector("key-editor:focus-within")) this.focus();
    const hasActions = Boolean(kv) && !editor && mayWrite(this.#key);
    fill(
      this.#heading,
      h("h2", { class: "code" }, showShortKey(this.#key, 1000)),
      hasActions && [this.#editButton, this.#deleteButton],
    );
    if (kv) this.#value.show(kv.value);
    if (kv !== undefined) editor?.showCurrent(kv);
    const described = editor?.opened ?? kv;
    fill(
      this,
      this.#heading,
      this.#error &&
        errorBox(
          this.#error,
          kv !== undefined && h("p", {}, texts.mayBeOutdated),
          button(texts.retry, () => this.#load()),
          this.#age,
        ),
      described && facts(described),
      editor ?? (kv ? [this.#value, this.#history] : kv === null && [this.#missing(), this.#history]),
    );
    if (kv !== undefined && !editor) this.#history.show(kv);
    if (this.#wantsFocus && document.activeElement === document.body) this.#editButton.focus();
    this.#wantsFocus = false;
  }

  #missing() {
    if (!this.#lastSeen) return emptyState(texts.noSuchKey, h("p", {}, texts.whyNoSuchKey));
    const restore = mayWrite(this.#key) && button(texts.restoreLast, () => this.#restore(this.#lastSeen));
    return (this.#deletion ??= emptyState(texts.wasDeleted, restore));
  }

  #edit() {
    const editor = openEditor(this.#key, this.#kv);
    this.#draw();
    editor.focus();
  }

  async #delete() {
    const { mod_revision, value } = this.#kv;
    const question = {
      title: texts.deleteTitle,
      action: texts.delete,
      isDanger: true,
      content: diffView(value, null),
    };
    await confirmWrite("delete", { key: this.#key, mod_revision }, question);
    await this.#load();
  }

  async #restore(kv) {
    await confirmRestore(this.#key, kv, this.#kv, texts.restoreTitle(kv.version));
    await this.#load();
  }
}

customElements.define("key-view", KeyView);

/** Offer to give a key the value of an earlier key-value. `now` is the current one, or null. */
export function confirmRestore(key, { value, lease }, now, title) {
  const fields = { key, value, mod_revision: now?.mod_revision ?? 0 };
  const content = [lease && !now && warning(texts.losesLease), diffView(now?.value ?? null, value)];
  return confirmWrite("put", fields, { title, action: texts.restore, content });
}

export function valueViewOf(key) {
  return new ValueView(showShortKey(key.slice(key.lastIndexOf("/") + 1)) || texts.value);
}

export function facts(kv) {
  return h(
    "dl",
    { class: "facts" },
    fact(texts.version, texts.number(kv.version)),
    fact(texts.changedAt, kv.mod_revision),
    fact(texts.createdAt, kv.create_revision),
    fact(texts.size, texts.bytes(kv.size)),
    kv.lease && fact(texts.lease, link({ page: "leases", lease: kv.lease }, { class: "code" }, kv.lease)),
  );
}
