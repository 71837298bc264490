// The versions and deletions of a key (history.py). A chosen version is compared with another one.

import { call, failure } from "../lib/api.js";
import { bar, button, Component, errorBox, fill, h } from "../lib/dom.js";
import { revisionTime } from "../lib/revision-time.js";
import { throttled } from "../lib/schedule.js";
import { texts } from "../texts/keys.js";
import { versionLine } from "../values/preview.js";
import { VersionComparison } from "./version-comparison.js";

/** With this many rows, the next change of the key begins the list again. */
const MAX_KEPT_VERSIONS = 200;

export class KeyHistory extends Component {
  #key;
  #onRestore;
  /** The key-value, null if the key does not exist, or undefined before the first `show`. */
  #current;
  /** The versions, newest first, with `next` and `compacted` of the last answer. Null before the first. */
  #history = null;
  /** The VersionComparison of the chosen version, and the item of the list that has it. */
  #chosen = null;
  #chosenItem = h("li");
  /** The AbortController of a running read of older versions. */
  #reading = null;
  #error = null;
  #update;
  #list = h("ol", { class: "unmarked" });
  #older = button("", () => this.#toggleReading());
  #footer = bar();

  /** `onRestore` gets the key-value of a version. It is null if the console is read-only. */
  constructor(key, onRestore) {
    super();
    this.#key = key;
    this.#onRestore = onRestore;
  }

  start() {
    [this.#history, this.#current, this.#chosen] = [null, undefined, null];
    this.#update = throttled(() => this.#attempt(() => this.#readNewer()), this.signal);
  }

  /** Show the history of a key-value, or of null. The rows do not move while one of them is chosen. */
  show(kv) {
    if (this.#current !== undefined && kv?.mod_revision === this.#current?.mod_revision) return;
    const isSameKey = kv?.create_revision === this.#current?.create_revision;
    this.#current = kv;
    if (!isSameKey || kv?.value === this.#chosen?.kv.value) this.#chosen = null;
    this.#draw();
    if (!this.#chosen) this.#update();
  }

  /** Read the changes of a missing key. It may be missing again at the next `show`. */
  showChange() {
    if (this.#current === null && !this.#chosen) this.#update();
  }

  /** Read the versions after the first row. Each read has the whole value, so known rows are kept. */
  async #readNewer() {
    const former = this.#history;
    const known = former?.versions.length < MAX_KEPT_VERSIONS ? former.versions[0]?.mod_revision : undefined;
    if (known && known === this.#current?.mod_revision) return;
    const part = await call("history", { key: this.#key, revision: 0, known }, this.signal);
    const older = this.#history;
    const meets = older && known && part.versions.at(-1)?.mod_revision === known;
    this.#history = meets ? { ...older, versions: [...part.versions, ...older.versions.slice(1)] } : part;
    if (!this.#history.versions.some((one) => this.#isChosen(one))) this.#chosen = null;
    // The value above the history must not be older than the row that is called current.
    if (part.versions[0]?.mod_revision > this.#current?.mod_revision)
      this.dispatchEvent(new Event("newerversion", { bubbles: true }));
  }

  async #toggleReading() {
    if (this.#reading) return this.#reading.abort();
    this.#reading = new AbortController();
    const signal = AbortSignal.any([this.signal, this.#reading.signal]);
    await this.#attempt(() => this.#readOlder(signal).finally(() => (this.#reading = null)));
  }

  /** Read until there are further versions. The search for a deletion may take many calls. */
  async #readOlder(signal) {
    while (this.#history?.next && !document.hidden) {
      const { next } = this.#history;
      this.#drawFooter();
      const part = await call("history", { key: this.#key, revision: next }, signal);
      const newer = this.#history;
      if (newer?.next !== next) return;
      this.#history = { ...part, versions: [...newer.versions, ...part.versions] };
      if (part.versions.some((one) => !one.deleted)) return;
    }
  }

  #isChosen(version) {
    return version.mod_revision === this.#chosen?.kv.mod_revision;
  }

  async #open(version) {
    const read = ({ read_at }) =>
      this.#attempt(async () => (await call("get", { key: this.#key, revision: read_at }, this.signal)).kv);
    const closes = this.#isChosen(version);
    const kv = !closes && (await read(version));
    this.#chosen = kv ? new VersionComparison(kv, read, this.#onRestore) : null;
    this.#draw();
    if (closes) this.#update();
  }

  /** Return the result of some calls, or show their error. */
  async #attempt(work) {
    try {
      const result = await work();
      this.#error = null;
      return result;
    } catch (error) {
      this.#error = failure(error);
      if (this.#error?.kind === "compacted") this.#readAgain();
    } finally {
      this.#draw();
    }
  }

  #readAgain() {
    [this.#history, this.#error, this.#chosen] = [null, null, null];
    this.#draw();
    this.#update();
  }

  #draw() {
    const retry = button(texts.retry, () => this.#readAgain());
    const problem = this.#error && errorBox(this.#error, retry);
    if (!this.#history) return fill(this, problem);
    const { versions } = this.#history;
    const focused = this.#list.querySelector(".version:focus")?.name;
    this.#chosen?.show(this.#current, versions);
    fill(
      this.#list,
      versions.map((version, at) => this.#item(version, versions[at + 1])),
    );
    if (focused) this.#list.querySelector(`[name="${focused}"]`)?.focus();
    this.#drawFooter();
    fill(this, h("h3", {}, texts.history), this.#list, problem, this.#footer);
  }

  #drawFooter() {
    const { versions, next, compacted } = this.#history;
    const isMissing = versions.length === 0 || versions.at(-1).version === 1;
    const label = this.#reading ? texts.stop : isMissing ? texts.searchVersions : texts.olderVersions;
    const end = !compacted
      ? texts.historyIsComplete
      : isMissing
        ? texts.noneSinceCompaction
        : texts.olderAreCompacted;
    const hint = next ? this.#reading && texts.readingRevision(next) : end;
    if (this.#older.textContent !== label) this.#older.textContent = label;
    const isBehind = this.#chosen && this.#current?.mod_revision > versions[0].mod_revision;
    const hints = [hint, isBehind && texts.newerVersions].filter(Boolean);
    fill(this.#footer, next && this.#older, hints.length > 0 && h("p", { class: "hint" }, hints.join(" ")));
  }

  /** Return the text of a row. It is kept, because an object takes long to decode. */
  #line(version, former) {
    if (!former) return versionLine(version, null);
    return (version.line ??= versionLine(version, former));
  }

  #item(version, former) {
    const time = revisionTime(version.mod_revision);
    const revision = h("span", { class: "hint" }, texts.revisionNumber(version.mod_revision), time);
    if (version.deleted)
      return h("li", {}, h("div", { class: "version deletion" }, h("span", {}, texts.deletion), revision));
    const isChosen = this.#isChosen(version);
    const isCurrent =
      version === this.#history.versions[0] && version.mod_revision >= this.#current?.mod_revision;
    const line = this.#line(version, former);
    const cells = [
      h("span", {}, texts.versionNumber(version.version)),
      revision,
      h("span", { class: version.object ? "name changes" : "name" }, line),
      h("span", { class: "count" }, isCurrent ? texts.current : texts.bytes(version.size)),
    ];
    const attributes = { class: "version", name: version.mod_revision, "aria-expanded": String(isChosen) };
    const row = isCurrent
      ? h("div", { class: "version" }, cells)
      : button(cells, () => this.#open(version), attributes);
    return isChosen ? fill(this.#chosenItem, row, this.#chosen) : h("li", {}, row);
  }
}

customElements.define("key-history", KeyHistory);
