// Creates, changes and deletes v2 keys. Each write compares the index of the node that its dialog has shown.

import { stream } from "../lib/api.js";
import { parseKey, showShortKey } from "../lib/bytes.js";
import { confirmWrite } from "../lib/confirm.js";
import { bar, button, checkbox, codeInput, field, fill, h, warning } from "../lib/dom.js";
import { mayDiscard } from "../lib/drafts.js";
import { navigate } from "../lib/router.js";
import { texts } from "../texts/v2.js";
import { diffView } from "../values/diff-view.js";
import { ValueInput } from "../values/value-input.js";
import { directoryPath, expiringDirectory, replacementWarning } from "./listing.js";
import { session } from "./session.js";

export class NodeEditor extends HTMLElement {
  #kind;
  #path;
  /** The node that the edit replaces, or null. */
  #base;
  /** The node from which the fields come, or null. */
  #opened;
  /** The newest message about the path. Its node becomes the base after a conflict. */
  #latest;
  #hadConflict = false;
  #isReading = false;
  /** The value of the last review. It may be saved although its dialog has ended without a response. */
  #reviewed = null;
  #onclose;
  #name = codeInput({ required: true });
  #ttl = h("input", { type: "number", min: 1, max: 2 ** 31 - 1, placeholder: texts.noOwnTtl });
  #isTtlTyped = false;
  #input = new ValueInput({ rows: 10 });
  #news = h("div", { role: "status" });
  #problem = h("div");

  /** `kind` is "edit" for a key, "editTtl" for a directory, or "newKey" or "newDirectory" for an entry. */
  constructor(kind, path, node) {
    super();
    [this.#kind, this.#path] = [kind, path];
    this.#opened = this.#base = this.#isNew ? null : node;
    if (this.#base?.expiration) this.#ttl.defaultValue = Math.max(node.ttl, 1);
    this.#ttl.addEventListener("input", () => (this.#isTtlTyped = true));
    this.#input.show(this.#base?.value ?? "");
    const onsubmit = () => this.#review();
    const parts = [
      this.#news,
      this.#isNew && [h("h3", {}, texts[kind]), field(texts.name, this.#name)],
      !this.#isDirectory && [
        field(this.#input.isHex ? texts.hexValue : texts.value, this.#input.area),
        this.#input.choice,
      ],
      field(texts.ttlInput, this.#ttl),
      this.#problem,
      bar(
        h("button", { class: "primary" }, texts.review),
        button(texts.cancel, async () => (await mayDiscard([this])) && this.#onclose()),
      ),
    ];
    fill(this, h("form", { class: "stack", onsubmit }, ...parts));
  }

  get #isNew() {
    return this.#kind.startsWith("new");
  }

  get #isDirectory() {
    return ["newDirectory", "editTtl"].includes(this.#kind);
  }

  /** Take the newest message from the page that shows this editor. */
  attach(message, onclose) {
    [this.#latest, this.#onclose] = [message, onclose];
    const [now, opened] = [message.node, this.#opened];
    if (this.#isNew) return fill(this.#news, !now && h("p", { class: "notice" }, texts.directoryIsGone));
    if (!opened || (now?.modified === opened.modified && now.expiration === opened.expiration)) return;
    if (this.#isDirectory || now?.value !== this.#reviewed)
      return fill(this.#news, h("p", { class: "notice" }, now ? texts.outdatedEdit : texts.goneMeanwhile));
    this.#opened = this.#base = now;
    fill(this.#news, h("p", { class: "notice good" }, texts.isSaved));
  }

  get hasChanges() {
    const isTyped = (input) => input.value !== input.defaultValue;
    return [this.#name, this.#ttl].some(isTyped) || this.#input.value !== (this.#opened?.value ?? "");
  }

  /** Return the directory that a new node needs, and the one with which it expires. Its name may have slashes. */
  async #placeOf(key) {
    const [open, reading] = [directoryPath(this.#path), new AbortController()];
    const usual = expiringDirectory(this.#path, this.#latest);
    this.#isReading = true;
    try {
      for (let parent = parentOf(key); parent.length > open.length; parent = parentOf(parent)) {
        const fields = { ...session.login, key: parent };
        const { value: found } = await stream("v2_node", fields, reading.signal).next();
        if (found.node) return [parent, expiringDirectory(parent, found) ?? usual];
      }
    } catch {
      // The user may have a permission for only the new key.
    } finally {
      reading.abort();
      this.#isReading = false;
    }
    return [open, usual];
  }

  async #review() {
    if (this.#isReading) return; // a second click while the directories are read
    const [isNew, isDirectory, { value }] = [this.#isNew, this.#isDirectory, this.#input];
    if (value === null) return fill(this.#problem, warning(texts.invalidHex));
    if (isNew && !this.#latest.node) return fill(this.#problem, warning(texts.needsDirectory));
    if (this.#hadConflict && !isNew) this.#base = this.#latest.node;
    const base = this.#base;
    const key = isNew ? directoryPath(this.#path) + parseKey(this.#name.value) : this.#path;
    const keeps_ttl = !isDirectory && !this.#isTtlTyped && Boolean(base?.expiration);
    const ttl = (!keeps_ttl && this.#ttl.valueAsNumber) || null;
    const fields = { key, value, ttl, keeps_ttl, is_directory: isDirectory, modified: base?.modified ?? 0 };
    if (isDirectory && base) fields.expiration = base.expiration ?? "";
    const [directory, above] = isNew ? await this.#placeOf(key) : [parentOf(key), this.#latest.above];
    if (!base) Object.assign(fields, { directory: directory === "/" ? undefined : directory, expiring: above?.path });
    const expiry = keeps_ttl ? texts.sameExpiry(base.expiration) : texts.expiry(ttl);
    const content = [
      replacementWarning(base),
      !isDirectory && diffView(base?.value ?? null, value),
      h("p", {}, expiry, isDirectory && ttl && texts.takesEntries),
      above && h("p", {}, texts.expiresAbove(showShortKey(above.path), above.expiration)),
    ];
    const title = !isDirectory ? texts.saveTitle : base ? texts.ttlTitle : texts.createTitle;
    fill(this.#problem);
    this.#reviewed = value;
    const question = { title, action: texts.save, content };
    const outcome = await confirmWrite("v2_put", { ...session.login, ...fields }, question);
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
  if (outcome === "written") navigate({ page: "v2", path: parentOf(path) });
}

function parentOf(path) {
  return path.replace(/[^/]+\/*$/, "");
}
