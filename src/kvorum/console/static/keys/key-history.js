// The versions of a key since its creation. A chosen version is compared with the current value.

import { call, failure } from "../lib/api.js";
import { previewOf } from "../values/preview.js";
import { diffView } from "../values/diff-view.js";
import { button, Component, errorBox, fill, h, redraw } from "../lib/dom.js";
import { throttled } from "../lib/schedule.js";
import { texts } from "../texts/keys.js";

/** With this many rows, the next change of the key begins the list again. */
const MAX_KEPT_VERSIONS = 200;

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
  #update;

  /** `onRestore` gets the key-value of a version. It is null if the console is read-only. */
  constructor(key, onRestore) {
    super();
    this.#key = key;
    this.#onRestore = onRestore;
  }

  start() {
    [this.#history, this.#current] = [null, null];
    this.#update = throttled(() => this.#attempt(() => this.#readNewer()), this.signal);
  }

  /** Show the history of a key-value. The rows stay while one of them is chosen, so that they do not move. */
  show(kv) {
    if (kv.mod_revision === this.#current?.mod_revision) return;
    const isSameKey = kv.create_revision === this.#current?.create_revision;
    this.#current = kv;
    this.#choose(isSameKey && kv.value !== this.#chosen?.value ? this.#chosen : null);
    if (!this.#chosen) this.#update();
  }

  /** Read the versions after the first row. Each read has the whole value, so known rows are kept. */
  async #readNewer() {
    const former = this.#history;
    const known = former?.versions.length < MAX_KEPT_VERSIONS ? former.versions[0]?.mod_revision : undefined;
    if (known === this.#current.mod_revision) return;
    const part = await call("history", { key: this.#key, revision: 0, known }, this.signal);
    const older = this.#history;
    const meets = older && known && part.versions.at(-1)?.mod_revision === known;
    this.#history = meets ? { ...older, versions: [...part.versions, ...older.versions.slice(1)] } : part;
    if (!this.#history.versions.some((one) => one.mod_revision === this.#chosen?.mod_revision))
      this.#choose(null);
  }

  async #readOlder() {
    const { next } = this.#history;
    const part = await call("history", { key: this.#key, revision: next }, this.signal);
    const newer = this.#history;
    if (newer?.next === next) this.#history = { ...part, versions: [...newer.versions, ...part.versions] };
  }

  async #open({ mod_revision, read_at }) {
    if (mod_revision === this.#chosen?.mod_revision) {
      this.#choose(null);
      this.#update();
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
      if (this.#error?.kind === "compacted") return this.#readAgain();
    }
    this.#draw();
  }

  #readAgain() {
    [this.#history, this.#error] = [null, null];
    this.#choose(null);
    this.#update();
  }

  #draw() {
    const problem =
      this.#error &&
      errorBox(
        this.#error,
        button(texts.retry, () => this.#readAgain()),
      );
    if (!this.#history) return fill(this, problem);
    const { versions, next, compacted } = this.#history;
    redraw(
      this,
      h("h3", {}, texts.history),
      h(
        "ol",
        {},
        versions.map((version) => this.#row(version)),
      ),
      problem,
      next && button(texts.olderVersions, () => this.#attempt(() => this.#readOlder()), { name: "older" }),
      compacted && h("p", { class: "hint" }, texts.olderAreCompacted),
    );
  }

  #row(version) {
    const isChosen = version.mod_revision === this.#chosen?.mod_revision;
    const isCurrent = version.mod_revision >= this.#current.mod_revision;
    const cells = [
      h("span", {}, texts.versionNumber(version.version)),
      h("span", { class: "hint" }, texts.revisionNumber(version.mod_revision)),
      h("span", { class: "name" }, previewOf(version.preview, version.size)),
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
