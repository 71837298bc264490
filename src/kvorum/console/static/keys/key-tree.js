// The tree of keys. Each open branch lists its own rows, so the size of the store does not matter.

import { call, failure, refusals } from "../lib/api.js";
import { showShortKey } from "../lib/bytes.js";
import { button, Component, emptyState, errorBox, fill, h } from "../lib/dom.js";
import { link } from "../lib/router.js";
import { throttled } from "../lib/schedule.js";
import { texts } from "../texts/keys.js";

/** Rows that a branch shows at first, and that "Show more" adds. */
const ROWS = 200;
/** Changes that wait for the end of a listing. With more, the branch is listed again. */
const WAITING_CHANGES = 5000;
/** Branches open by themselves only to this depth. One key can have a million separators. */
const SELF_OPENING_DEPTH = 16;

export class KeyTree extends Component {
  #root;
  #about;
  #problem = h("div");
  #hasWatched = false;
  /** The key that the page shows. */
  selected = "";

  constructor({ prefix, separator, revision }, about) {
    super();
    /** The revision that the tree shows, or 0 for now. */
    this.revision = Number(revision);
    this.separator = separator;
    this.#about = about;
    this.#root = new Branch(this, prefix, 0);
    this.addEventListener("keydown", (event) => this.#move(event));
  }

  start() {
    fill(this, this.#problem, this.#root.list);
    this.refresh = throttled(() => this.#refresh(), this.signal);
    this.load(this.#root);
  }

  /** Mark a key, and open the branches above it. */
  select(key) {
    if (key === this.selected) return;
    this.selected = key;
    for (const branch of this.#root.openBranches()) branch.showSelection();
  }

  /** Show changes from the stream. */
  apply(changes) {
    for (const branch of this.#root.openBranches()) branch.apply(changes);
    this.refresh();
  }

  /**
   * List the branches again that may lack changes before a watch that has begun at a revision. After the
   * first watch, these are all branches: the cluster may have been restored, with lower revisions.
   */
  refreshBefore(revision) {
    for (const branch of this.#root.openBranches()) {
      branch.staleBefore = revision;
      branch.isStale ||= this.#hasWatched;
    }
    this.#hasWatched = true;
    this.refresh();
  }

  async #refresh() {
    for (const branch of this.#root.openBranches()) if (branch.needsLoad) await this.load(branch);
  }

  /** List a branch, and show the error if that fails. */
  async load(branch) {
    try {
      await branch.load(this.signal);
      fill(this.#problem, this.#root.isEmpty && this.#emptyState());
      if (branch.needsLoad) this.refresh();
    } catch (error) {
      if (!failure(error)) return;
      const more =
        error.kind === "denied" ? await this.#permissions() : button(texts.retry, () => this.load(branch));
      fill(this.#problem, errorBox(error, more));
    }
  }

  #emptyState() {
    const advice = this.#root.prefix ? texts.noKeysBelowPrefix : texts.noKeysYet;
    return emptyState(texts.noKeys, h("p", {}, this.revision ? texts.noKeysThen : advice));
  }

  /** Return links to the keys that the user may read. */
  async #permissions() {
    const { ranges } = await call("readable", {}, this.signal).catch(() => ({ ranges: [] }));
    const item = ({ start, end, is_prefix }) => {
      if (is_prefix) return link({ prefix: start, key: "" }, {}, `${showShortKey(start)}…`);
      if (!end) return link({ page: "keys", prefix: "", key: start }, {}, showShortKey(start));
      return texts.keyRange(showShortKey(start), end === "\0" ? "" : showShortKey(end));
    };
    const items = ranges.map((range) => h("li", { class: "code" }, item(range)));
    const askForLogin = () =>
      refusals.dispatchEvent(new CustomEvent("login", { detail: { isOptional: true } }));
    const logIn = button(texts.otherUser, askForLogin);
    return h(
      "div",
      {},
      items.length > 0 && [h("p", {}, texts.mayRead(this.#about.user)), h("ul", {}, items)],
      logIn,
    );
  }

  /** Move the focus with the arrow keys, and open or close a branch. */
  #move(event) {
    const row = event.target.closest(".row");
    if (!row || !event.key.startsWith("Arrow") || event.altKey || event.metaKey) return;
    event.preventDefault();
    const rows = [...this.querySelectorAll(".row")];
    const isOpen = row.getAttribute("aria-expanded");
    if (event.key === "ArrowUp") rows[rows.indexOf(row) - 1]?.focus();
    else if (event.key === "ArrowDown") rows[rows.indexOf(row) + 1]?.focus();
    else if (isOpen === String(event.key === "ArrowLeft")) row.click();
    else if (event.key === "ArrowLeft") row.closest("ul").closest("li")?.firstChild.focus();
  }
}

customElements.define("key-tree", KeyTree);

/** The rows below a prefix. */
class Branch {
  #tree;
  #depth;
  /** By key: `item` and `element`. A branch also has `counter`, `count`, `revision`, and `branch` if open. */
  #rows = new Map();
  #wanted = ROWS;
  /** The revision of the last listing, or -1 before the first one. */
  #revision = -1;
  /** The first key after the rows, or null if there are no more. */
  #next = null;
  #loading = null;
  /** The keys that were created or deleted while a listing runs. */
  #waiting = [];
  #more = h(
    "li",
    {},
    button(texts.showMore, () => this.#showMore(), { class: "row more" }),
  );
  list = h("ul", {}, h("li", { class: "loading" }, texts.loading));
  /** Whether the branch needs another listing. */
  isStale = false;
  /** A listing before this revision may lack changes that the stream has not reported. */
  staleBefore = 0;

  constructor(tree, prefix, depth) {
    this.#tree = tree;
    this.prefix = prefix;
    this.#depth = depth;
  }

  get needsLoad() {
    return !this.#loading && (this.isStale || this.#revision < this.staleBefore);
  }

  get isEmpty() {
    return this.#revision >= 0 && this.#rows.size === 0;
  }

  /** Yield this branch and the open ones below it. */
  *openBranches() {
    yield this;
    for (const { branch } of [...this.#rows.values()]) if (branch) yield* branch.openBranches();
  }

  /** List the rows. This ends an earlier listing. Throws as `call` does. */
  async load(signal) {
    this.#loading?.abort();
    const loading = (this.#loading = new AbortController());
    const stop = AbortSignal.any([signal, loading.signal]);
    [this.isStale, this.staleBefore, this.#waiting] = [false, 0, []];
    try {
      await this.#list(stop);
      this.#waiting.splice(0).forEach((change) => this.#count(change));
    } catch (error) {
      if (!stop.aborted) {
        this.isStale = true;
        this.list.querySelector(":scope > .loading")?.remove();
      }
      throw error;
    } finally {
      if (this.#loading === loading) this.#loading = null;
    }
  }

  async #list(signal) {
    const isFirst = this.#revision < 0;
    const rows = [];
    let [start, revision] = ["", 0];
    while (start !== null && rows.length < this.#wanted) {
      const page = await call(
        "list",
        { prefix: this.prefix, separator: this.#tree.separator, revision: this.#tree.revision, start },
        signal,
      );
      rows.push(...page.rows);
      [start, revision] = [page.next, revision || page.revision];
      if (rows.length > this.#rows.size) this.#draw(rows, start);
    }
    this.#revision = revision;
    this.#draw(rows, start);
    if (isFirst) this.showSelection(rows.length === 1);
  }

  #showMore() {
    this.#wanted = this.#rows.size + ROWS;
    this.#tree.load(this);
  }

  #draw(found, next) {
    const rowOf = ({ key, count, revision }) => {
      const row = this.#rows.get(key) ?? this.#newRow(key, count);
      if (row.counter) row.counter.textContent = texts.number(count);
      return [key, Object.assign(row, { count, revision })];
    };
    [this.#rows, this.#next] = [new Map(found.map(rowOf)), next];
    const items = [...this.#rows.values()].map(({ item }) => item);
    fill(this.list, items, next !== null && this.#more);
  }

  #newRow(key, count) {
    const label = h("span", { class: "name" }, showShortKey(this.#nameOf(key)));
    const row = {};
    if (count === undefined) {
      const isCurrent = key === this.#tree.selected;
      row.element = link({ page: "keys", key }, { class: "row", "aria-current": String(isCurrent) }, label);
    } else {
      row.counter = h("span", { class: "count" });
      row.element = button([label, row.counter], () => this.#toggle(key), {
        class: "row",
        "aria-expanded": "false",
      });
    }
    row.item = h("li", {}, row.element);
    return row;
  }

  /** Return the part of a key after this branch's last separator, or the whole key if nothing follows. */
  #nameOf(key) {
    const { separator } = this.#tree;
    const at = separator ? this.prefix.lastIndexOf(separator) : -1;
    return at < 0 ? key : key.slice(at + separator.length) || key;
  }

  #toggle(key) {
    const row = this.#rows.get(key);
    if (row.branch) for (const branch of row.branch.openBranches()) branch.#loading?.abort();
    row.branch = row.branch ? null : new Branch(this.#tree, key, this.#depth + 1);
    row.element.setAttribute("aria-expanded", String(row.branch !== null));
    fill(row.item, row.element, row.branch?.list);
    if (row.branch) this.#tree.load(row.branch);
  }

  /** Mark the selected key, and open the branch that has it. `opensAll` opens each branch. */
  showSelection(opensAll = false) {
    const { selected } = this.#tree;
    for (const [key, row] of this.#rows) {
      const opens = (opensAll || selected.startsWith(key)) && this.#depth < SELF_OPENING_DEPTH;
      if (!row.counter) row.element.setAttribute("aria-current", String(key === selected));
      else if (opens && !row.branch) this.#toggle(key);
    }
  }

  /** Highlight the rows of changed keys for a moment, and count new and deleted keys. */
  apply(changes) {
    const own = changes.filter(({ key }) => key.startsWith(this.prefix));
    for (const row of new Set(own.map(({ key }) => this.#rows.get(this.#rowKey(key))))) {
      if (row && !row.branch) row.element.animate([{ backgroundColor: "var(--flash)" }, {}], 1200);
    }
    for (const change of own.filter(({ kind }) => kind !== "changed")) {
      if (!this.#loading) this.#count(change);
      else if (this.#waiting.length < WAITING_CHANGES) this.#waiting.push(change);
      else this.isStale = true;
    }
  }

  /** Add a new or deleted key to the count of its row. If it adds or removes a row, a listing is needed. */
  #count({ key, kind, revision }) {
    const row = this.#rows.get(this.#rowKey(key));
    if (revision <= (row?.revision ?? this.#revision) || (this.#next !== null && key >= this.#next)) return;
    if (row?.counter) {
      row.count += kind === "created" ? 1 : -1;
      row.counter.textContent = texts.number(row.count);
    }
    this.isStale ||= !row?.count;
  }

  #rowKey(key) {
    const { separator } = this.#tree;
    const at = separator ? key.indexOf(separator, this.prefix.length) : -1;
    return at < 0 ? key : key.slice(0, at + separator.length);
  }
}
