// Creates, changes and deletes v2 keys. Each write compares the index of the node that its dialog has shown.

import { editableText } from "../keys/key-editor.js";
import { fromText, parseHex, parseKey, toHex } from "../lib/bytes.js";
import { confirmWrite } from "../lib/confirm.js";
import { button, checkbox, codeInput, field, fill, h, warning } from "../lib/dom.js";
import { navigate } from "../lib/router.js";
import { texts } from "../texts/v2.js";
import { diffView } from "../values/diff-view.js";
import { directoryPath, replacementWarning } from "./listing.js";
import { session } from "./session.js";

export class NodeEditor extends HTMLElement {
  #kind;
  #path;
  /** The node that the edit replaces, or null. */
  #base;
  /** The newest node at the path. It becomes the base after a conflict. */
  #latest;
  #hadConflict = false;
  #onclose;
  #name = codeInput({ required: true });
  #ttl = h("input", { type: "number", min: 1, max: 2 ** 31 - 1, placeholder: texts.never });
  #input = h("textarea", { spellcheck: "false", autocapitalize: "off", rows: 10 });
  /** The line end of the value, or undefined if it is edited in hexadecimal. */
  #lineEnd;
  #problem = h("div");

  /** `kind` is "edit" for a key, or "newKey" or "newDirectory" for an entry of a directory. */
  constructor(kind, path, node) {
    super();
    [this.#kind, this.#path, this.#base] = [kind, path, kind === "edit" ? node : null];
    if (this.#base?.expiration) this.#ttl.value = Math.max(node.ttl, 1);
    const editable = editableText(this.#base?.value ?? "");
    [this.#input.value, this.#lineEnd] = [editable?.text ?? toHex(node.value), editable?.lineEnd];
    const onsubmit = () => this.#review();
    const parts = [
      kind !== "edit" && [h("h3", {}, texts[kind]), field(texts.name, this.#name)],
      kind !== "newDirectory" && field(editable ? texts.value : texts.hexValue, this.#input),
      field(texts.ttlInput, this.#ttl),
      this.#problem,
      h(
        "div",
        { class: "bar" },
        h("button", { class: "primary" }, texts.review),
        button(texts.cancel, () => this.#onclose()),
      ),
    ];
    fill(this, h("form", { class: "stack", onsubmit }, ...parts));
  }

  /** Take the newest node from the page that shows this editor. */
  attach(node, onclose) {
    [this.#latest, this.#onclose] = [node, onclose];
  }

  get hasChanges() {
    return this.#name.value !== "" || this.#value !== (this.#base?.value ?? "");
  }

  /** The bytes in the editor, or null for invalid hexadecimal digits. */
  get #value() {
    const text = this.#input.value;
    return this.#lineEnd ? fromText(text.replaceAll("\n", this.#lineEnd)) : parseHex(text);
  }

  async #review() {
    const [isNew, isDirectory, value] = [this.#kind !== "edit", this.#kind === "newDirectory", this.#value];
    if (value === null) return fill(this.#problem, warning(texts.invalidHex));
    if (this.#hadConflict && !isNew) this.#base = this.#latest;
    const key = isNew ? directoryPath(this.#path) + parseKey(this.#name.value) : this.#path;
    const ttl = this.#ttl.valueAsNumber || null;
    const fields = { key, value, ttl, is_directory: isDirectory, modified: this.#base?.modified ?? 0 };
    const difference = !isDirectory && diffView(this.#base?.value ?? null, value);
    fill(this.#problem);
    const outcome = await confirmWrite(
      "v2_put",
      { ...session.login, ...fields },
      {
        title: isDirectory ? texts.createTitle : texts.saveTitle,
        action: texts.save,
        content: [replacementWarning(this.#base), difference, h("p", {}, texts.expiry(ttl))],
      },
    );
    this.#hadConflict = outcome === "conflict";
    if (this.#hadConflict) fill(this.#problem, warning(isNew ? texts.exists : texts.changedMeanwhile));
    if (outcome !== "written") return;
    session.editors.delete(this.#path);
    navigate({ page: "v2", path: isDirectory ? directoryPath(key) : key }, { replace: !isNew });
  }
}

customElements.define("v2-editor", NodeEditor);

/** Delete a key or directory if the user agrees, and then open the directory above it. */
export async function deleteNode(path, { is_directory, modified, value }) {
  const fields = { ...session.login, key: path, is_directory, modified, recursive: false };
  const box = h("input", { type: "checkbox", onchange: () => (fields.recursive = box.checked) });
  const outcome = await confirmWrite("v2_delete", fields, {
    title: is_directory ? texts.deleteDirectory : texts.deleteKey,
    action: texts.delete,
    content: [
      is_directory ? checkbox(texts.recursive, box) : diffView(value, null),
      h("p", { class: "hint" }, texts.noHistory),
    ],
    isDanger: true,
    isRepeatable: !is_directory,
  });
  if (outcome === "written") navigate({ page: "v2", path: path.replace(/[^/]+\/?$/, "") });
}
