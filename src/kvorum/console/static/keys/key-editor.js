// The editor for a value. It never replaces a value that it has not shown.

import { call, failure } from "../lib/api.js";
import { fromText, parseHex, parseKey, showKey, toHex, toText } from "../lib/bytes.js";
import { confirmWrite } from "../lib/confirm.js";
import { diffView } from "../values/diff-view.js";
import { button, codeInput, errorBox, field, fill, h, redraw, toggle, warning } from "../lib/dom.js";
import { check, languageOf } from "../values/check.js";
import { isJson } from "../values/json.js";
import { navigate } from "../lib/router.js";
import { texts } from "../texts/keys.js";

/** Accents, marks of direction, and scripts that need shaping or are written from right to left. */
const SLOW_CHARACTER = /[\p{M}\p{Cf}\u0590-\u1dff\ufb1d-\ufefc\u{10000}-\u{1efff}]/u;
/** A line of this length with such a character takes a text area 0.7 s. The time is quadratic. */
const MAX_SLOW_LINE = 20_000;
/** The pause in typing after which the text is checked. */
const TYPING_MS = 300;
const FORMS = ["text", "json", "yaml", "hex"];
/** The open editors by key; "" is a new key. They stay open while the page shows other keys. */
const editors = new Map();

addEventListener("beforeunload", (event) => {
  if ([...editors.values()].some((editor) => editor.hasChanges)) event.preventDefault();
});

export function discardEdits() {
  editors.clear();
}

export function editorOf(key) {
  return editors.get(key);
}

/** Return an editor for an existing key. It sends the event `editorclose` at its end. */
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
  /** The key-value that the edit replaces, or null for a key that does not exist. */
  #base;
  #form;
  /** Whether the user has chosen the form. Until then, a text can turn out to be JSON or YAML. */
  #isChosen = false;
  #timer;
  /** The line end of the value. A text area changes each one to "\n". */
  #lineEnd = "\n";
  #keyInput = null;
  #area = h("textarea", { spellcheck: "false", autocapitalize: "off", "aria-label": texts.value, rows: 14 });
  #bar = h("div", { class: "bar" });
  #verdict = h("p", { class: "bar verdict", "aria-live": "polite" });
  #problem = h("div");

  constructor(key, base, prefix = "") {
    super();
    this.#key = key;
    this.#base = base;
    if (!key) this.#keyInput = codeInput({ value: showKey(prefix) });
    const value = base?.value ?? "";
    this.#setValue(value, editableText(value) ? languageOf(toText(value)) : "hex");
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
      this.#bar,
      this.#area,
      this.#problem,
      h(
        "div",
        { class: "bar" },
        button(texts.review, () => this.#review(), { class: "primary" }),
        button(texts.cancel, () => this.#close("")),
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
    return hasName || this.#value !== (this.#base?.value ?? "");
  }

  /** The bytes in the editor, or null for invalid hexadecimal digits. */
  get #value() {
    return this.#form === "hex"
      ? parseHex(this.#area.value)
      : fromText(this.#area.value.replaceAll("\n", this.#lineEnd));
  }

  #setValue(value, form) {
    if (value === null) return this.#warn(texts.invalidHex);
    const editable = form !== "hex" ? editableText(value) : { text: toHex(value), lineEnd: "\n" };
    if (!editable) return this.#warn(texts.notText);
    [this.#form, this.#area.value, this.#lineEnd] = [form, editable.text, editable.lineEnd];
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
      this.#setValue(this.#value, form);
    };
    redraw(
      this.#bar,
      toggle(texts.form, texts.forms, FORMS, this.#form, choose),
      h("span", { class: "gap" }),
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
      if (indented) this.#area.value = indented;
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
    const [key, value, before] = [
      this.#key || parseKey(this.#keyInput.value),
      this.#value,
      this.#base?.value ?? null,
    ];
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
    if (this.#key) this.dispatchEvent(new Event("editorclose", { bubbles: true }));
    else navigate({ page: "keys", key: written }, { replace: true });
  }
}

customElements.define("key-editor", KeyEditor);

/** Return the `text` and `lineEnd` of a value, or null if a text area cannot show it or keep its bytes. */
export function editableText(value) {
  const text = toText(value);
  if (text === null || isSlowToLayOut(text)) return null;
  if (!text.includes("\r")) return { text, lineEnd: "\n" };
  return /[\r\n]/.test(text.replaceAll("\r\n", "")) ? null : { text, lineEnd: "\r\n" };
}

function isSlowToLayOut(text) {
  const cost = (line) => (SLOW_CHARACTER.test(line) ? line.length ** 2 : 0);
  return text.split("\n").reduce((sum, line) => sum + cost(line), 0) > MAX_SLOW_LINE ** 2;
}
