// The editor for a value. It never replaces a value that it has not shown.

import { call, failure } from "../lib/api.js";
import { parseKey, showKey, toText } from "../lib/bytes.js";
import { confirmWrite } from "../lib/confirm.js";
import { diffView } from "../values/diff-view.js";
import { bar, button, codeInput, errorBox, field, fill, h, redraw, toggle, warning } from "../lib/dom.js";
import { draftStore, mayDiscard } from "../lib/drafts.js";
import { check, languageOf } from "../values/check.js";
import { isJson } from "../values/json.js";
import { navigate } from "../lib/router.js";
import { texts } from "../texts/keys.js";
import { isEditableText, ValueInput } from "../values/value-input.js";

/** The pause in typing after which the text is checked. */
const TYPING_MS = 300;
const FORMS = ["text", "json", "yaml", "hex"];
/** The open editors by key; "" is a new key. They stay open while the page shows other keys. */
export const editors = draftStore();

/** Return the existing keys that have unsaved changes. An editor sends `draftchange` when that may differ. */
export function draftedKeys() {
  return [...editors.keys()].filter((key) => key && editors.get(key).hasChanges);
}

/** Return an editor for an existing key. It sends the event `editorchange` when it ends or is replaced. */
export function openEditor(key, kv) {
  editors.set(key, new KeyEditor(key, kv));
  return editors.get(key);
}

export function newKeyEditor(prefix) {
  if (!editors.get("")?.hasChanges) editors.set("", new KeyEditor("", null, prefix));
  return editors.get("");
}

class KeyEditor extends HTMLElement {
  #key;
  /** The key-value from which the text comes, or null for a new key. */
  opened;
  /** The key-value that the edit replaces, or null for a key that does not exist. */
  #base;
  #form;
  /** Whether the user has chosen the form. Until then, a text can turn out to be JSON or YAML. */
  #isChosen = false;
  #timer;
  /** The value of the last review. It may be saved although its dialog has ended without a response. */
  #reviewed = null;
  #keyInput = null;
  #input = new ValueInput({ rows: 14, "aria-label": texts.value });
  #area = this.#input.area;
  #news = h("div", { role: "status" });
  #newest = button(texts.editNewest, () => this.#reopen());
  /** The newest key-value that the page knows, or null if the key is deleted. */
  #current;
  #bar = bar();
  #verdict = h("p", { class: "bar verdict", "aria-live": "polite" });
  #problem = h("div");

  constructor(key, base, prefix = "") {
    super();
    this.#key = key;
    this.opened = this.#base = this.#current = base;
    if (!key) this.#keyInput = codeInput({ value: showKey(prefix) });
    this.#input.show(base?.value ?? "");
    this.#setForm(this.#input.isHex ? "hex" : languageOf(this.#area.value));
    this.#area.addEventListener("input", () => {
      clearTimeout(this.#timer);
      this.#timer = setTimeout(() => this.#check(), TYPING_MS);
    });
    this.#area.addEventListener("keydown", (event) => {
      if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) this.#review();
    });
  }

  connectedCallback() {
    fill(
      this,
      this.#keyInput && [h("h2", {}, texts.newKey), field(texts.key, this.#keyInput)],
      this.#news,
      this.#bar,
      this.#area,
      this.#problem,
      bar(
        button(texts.review, () => this.#review(), { class: "primary" }),
        button(texts.cancel, async () => (await mayDiscard([this])) && this.#close("")),
        this.#verdict,
      ),
    );
    this.#keyInput?.focus();
    this.#keyInput?.setSelectionRange(-1, -1);
  }

  focus() {
    this.#area.focus();
  }

  get hasChanges() {
    const hasName = this.#keyInput !== null && this.#keyInput.value !== this.#keyInput.defaultValue;
    return hasName || this.#input.value !== (this.opened?.value ?? "");
  }

  /** Take the newest key-value, or null, and say so if the text does not come from it. */
  showCurrent(kv) {
    if (kv?.mod_revision === this.#current?.mod_revision) return;
    this.#current = kv;
    if (kv?.value === this.#reviewed) {
      this.opened = this.#base = kv;
      this.dispatchEvent(new Event("draftchange", { bubbles: true }));
      return fill(this.#news, h("p", { class: "notice good" }, texts.savedAs(kv.version)));
    }
    // The button stays, because a new one would lose a click that has begun.
    const notice = this.#newest.parentNode ?? h("div", { class: "notice" });
    fill(this.#news, fill(notice, texts.outdatedEdit(this.opened, kv), kv && this.#newest));
  }

  async #reopen() {
    if (!(await mayDiscard([this])) || !this.#current) return;
    const editor = openEditor(this.#key, this.#current);
    this.dispatchEvent(new Event("editorchange", { bubbles: true }));
    editor.focus();
  }

  #setForm(form) {
    if (this.#input.isHex !== (form === "hex")) {
      const { value } = this.#input;
      if (value === null) return this.#warn(texts.invalidHex);
      if (form !== "hex" && !isEditableText(value)) return this.#warn(texts.notText);
      this.#input.show(value, form === "hex");
    }
    this.#form = form;
    fill(this.#problem);
    this.#drawBar();
    this.#check();
  }

  get #hasSyntax() {
    return this.#form === "json" || this.#form === "yaml";
  }

  #drawBar() {
    const choose = (form) => {
      this.#isChosen = true;
      this.#setForm(form);
    };
    redraw(
      this.#bar,
      toggle(texts.form, texts.forms, FORMS, this.#form, choose),
      h("span", { class: "gap" }),
      this.#input.choice,
      this.#hasSyntax && button(texts.format, () => this.#check(true), { class: "quiet" }),
    );
  }

  /** Show whether the text is valid, and indent it on request. Returns the words for a problem, if any. */
  async #check(indent = false) {
    clearTimeout(this.#timer);
    const text = this.#area.value;
    const form = this.#form === "text" && !this.#isChosen ? languageOf(text) : this.#form;
    if (form !== this.#form) {
      this.#form = form;
      this.#drawBar();
    }
    const { verdict, problem, indented } = this.#hasSyntax ? await check(text, form, indent) : {};
    if (text === this.#area.value && form === this.#form) {
      if (indented) this.#input.retype(indented);
      this.dispatchEvent(new Event("draftchange", { bubbles: true }));
      this.#verdict.classList.toggle("bad", Boolean(problem));
      fill(
        this.#verdict,
        verdict,
        problem && button(texts.goToProblem, () => this.#goTo(problem), { class: "quiet" }),
      );
    }
    return problem && verdict;
  }

  #goTo({ line, column }) {
    const lines = this.#area.value.split("\n", line);
    const last = [...lines.pop()].slice(0, column - 1).join("");
    const at = [...lines, last].join("\n").length;
    this.#area.setSelectionRange(at, at);
    this.#area.focus();
  }

  #warn(text) {
    fill(this.#problem, warning(text));
  }

  /** Check the text, and ask whether to save it. The text cannot change meanwhile. */
  async #review() {
    if (this.#area.readOnly) return;
    this.#area.readOnly = true;
    const problem = await this.#check();
    this.#area.readOnly = false;
    if (this.isConnected) await this.#save(problem);
  }

  async #save(problem) {
    const key = this.#key || parseKey(this.#keyInput.value);
    const [value, before] = [this.#input.value, this.#base?.value ?? null];
    if (!key) return this.#warn(texts.keyIsEmpty);
    if (value === null) return this.#warn(texts.invalidHex);
    fill(this.#problem);
    const breaksJson = isJson(toText(before ?? "") ?? "") && !isJson(toText(value) ?? "");
    const content = [
      breaksJson && warning(texts.noLongerJson),
      problem && warning(problem),
      diffView(before, value),
    ];
    const fields = { key, value, mod_revision: this.#base?.mod_revision ?? 0 };
    this.#reviewed = value;
    const outcome = await confirmWrite("put", fields, {
      title: texts.saveTitle,
      action: texts.save,
      content,
    });
    if (outcome === "written") this.#close(key);
    else if (outcome === "conflict") await (this.#key ? this.#rebase() : this.#warn(texts.keyExists));
  }

  /** Keep the edit, and compare it with the newest value from now on. */
  async #rebase() {
    try {
      this.#base = (await call("get", { key: this.#key })).kv;
      this.#warn(this.#base ? texts.changedMeanwhile : texts.deletedMeanwhile);
    } catch (error) {
      fill(this.#problem, errorBox(failure(error)));
    }
  }

  /** Close the editor. `written` is the key that it has saved, or "". */
  #close(written) {
    editors.delete(this.#key);
    if (this.#key) this.dispatchEvent(new Event("editorchange", { bubbles: true }));
    else navigate({ page: "keys", key: written }, { replace: true });
  }
}

customElements.define("key-editor", KeyEditor);
