// The versions of a key since its creation. A chosen version is compared with the current value.

import { call, failure } from "./api.js";
import { toHex, toText, withoutSplitEnd } from "./bytes.js";
import { button, Component, errorBox, fill, h, redraw } from "./dom.js";
import { texts } from "./texts.js";
import { diffView } from "./values.js";

export class KeyHistory extends Component {
  #key;
  #onRestore;
  #current = null;
  /** The versions, newest first, with `next` and `compacted` of the last answer. Null before the first. */
  #history = null;
  /** The key-value of the chosen version. */
  #chosen = null;
  #comparison = null;
  #error = null;

  /** `onRestore` gets the key-value of a version. It is null if the console is read-only. */
  constructor(key, onRestore) {
    super();
    this.#key = key;
    this.#onRestore = onRestore;
  }

  start() {
    this.#history = null;
    this.#current = null;
  }

  /** Show the history of a key-value. The rows stay while one of them is chosen, so that they do not move. */
  show(kv) {
    if (kv.mod_revision === this.#current?.mod_revision) return;
    const isSameKey = kv.create_revision === this.#current?.create_revision;
    this.#current = kv;
    this.#choose(isSameKey && kv.value !== this.#chosen?.value ? this.#chosen : null);
    if (!this.#chosen) this.#load(0, []);
  }

  /** Read the versions from a revision back, and show them after `newer`. 0 is now. */
  async #load(revision, newer) {
    const current = this.#current;
    await this.#attempt(async () => {
      const part = await call("history", { key: this.#key, revision }, this.signal);
      if (current === this.#current || !this.#history)
        this.#history = { ...part, versions: [...newer, ...part.versions] };
    });
  }

  async #open({ mod_revision, read_at }) {
    if (mod_revision === this.#chosen?.mod_revision) {
      this.#choose(null);
      if (this.#history.versions[0].mod_revision < this.#current.mod_revision) await this.#load(0, []);
    } else {
      const read = async () => (await call("get", { key: this.#key, revision: read_at }, this.signal)).kv;
      await this.#attempt(async () => this.#choose(await read()));
    }
  }

  #choose(kv) {
    this.#chosen = kv;
    const canRestore = kv && this.#onRestore && kv.value !== this.#current.value;
    const restore = canRestore && button(texts.restore, () => this.#onRestore(kv), { name: "restore" });
    const heading =
      kv && h("div", { class: "bar" }, h("span", { class: "hint gap" }, texts.since(kv.version)), restore);
    this.#comparison =
      kv && h("div", { class: "comparison" }, heading, diffView(kv.value, this.#current.value));
    this.#draw();
  }

  async #attempt(work) {
    try {
      await work();
      this.#error = null;
    } catch (error) {
      this.#error = failure(error);
    }
    this.#draw();
  }

  #draw() {
    if (!this.#history) return fill(this, this.#error && errorBox(this.#error));
    const { versions, next, compacted } = this.#history;
    redraw(
      this,
      h("h3", {}, texts.history),
      h(
        "ol",
        {},
        versions.map((version) => this.#row(version)),
      ),
      this.#error && errorBox(this.#error),
      next && button(texts.olderVersions, () => this.#load(next, versions), { name: "older" }),
      compacted && h("p", { class: "hint" }, texts.olderAreCompacted),
    );
  }

  #row(version) {
    const isChosen = version.mod_revision === this.#chosen?.mod_revision;
    const isCurrent = version.mod_revision >= this.#current.mod_revision;
    const cells = [
      h("span", {}, texts.versionNumber(version.version)),
      h("span", { class: "hint" }, texts.revisionNumber(version.mod_revision)),
      h("span", { class: "name" }, preview(version)),
      h("span", { class: "count" }, isCurrent ? texts.current : texts.bytes(version.size)),
    ];
    const attributes = { class: "version", name: version.mod_revision, "aria-expanded": String(isChosen) };
    const row = isCurrent
      ? h("div", { class: "version" }, cells)
      : button(cells, () => this.#open(version), attributes);
    return h("li", {}, row, isChosen && this.#comparison);
  }
}

customElements.define("key-history", KeyHistory);

function preview({ preview: bytes, size }) {
  return (toText(bytes.length < size ? withoutSplitEnd(bytes) : bytes) ?? toHex(bytes)).replace(/\s+/g, " ");
}
