// One open branch of the tree. A wide one shows only a part of its rows, which moves as the user scrolls.

import { call } from "../lib/api.js";
import { showShortKey } from "../lib/bytes.js";
import { button, fill, h } from "../lib/dom.js";
import { link } from "../lib/router.js";
import { texts } from "../texts/keys.js";
import { Measurement, measureRows } from "./sizes.js";

/** Rows that a branch shows at first, and by which its part grows or moves. */
const ROWS = 200;
/** With more rows, a branch removes its first ones. */
const MAX_ROWS = 3 * ROWS;
/** Changes that wait for the end of a listing. With more, the branch is listed again. */
const WAITING_CHANGES = 5000;
/** Branches open by themselves only to this depth. One key can have a million separators. */
const SELF_OPENING_DEPTH = 16;
/** In a busy store, the rest after a listing as a multiple of its time. So listings take 2 % of the time. */
const BUSY_REST_FACTOR = 49;
const LONGEST_BUSY_REST_MS = 300_000;

/** The rows below a prefix. */
export class Branch {
  #tree;
  #depth;
  /**
   * By key: `key`, `isBranch`, `item`, `element`, and `box` during a selection. A branch also has `counter`,
   * `count`, `revision`, and `branch` if it is open.
   */
  #rows = new Map();
  #wanted = ROWS;
  /** The last one is the first key of the part. The others lead back to the beginning. */
  #starts = [""];
  /** The start of a part that was chosen for the selected key. The rows before it are not known. */
  #jumpedTo = null;
  #currentAt = Date.now();
  #listedAt = 0;
  #listingMs = 0;
  /** The revision of the last listing, or -1 before the first one. */
  #revision = -1;
  /** The first key after the rows, or null if there are no more. */
  #next = null;
  #loading = null;
  #sizes = new Measurement();
  /** The keys that were created or deleted while a listing runs. */
  #waiting = [];
  #more = endItem(texts.showMore, () => this.#showMore());
  #earlier = endItem(texts.showEarlier, () => this.#showEarlier());
  #first = endItem(texts.showFirst, () => this.#showFrom(""), "row more manual");
  list = h("ul", { class: "unmarked" }, h("li", { class: "loading" }, texts.loading));
  /** Whether the branch needs another listing. */
  isStale = false;
  /** A listing before this revision may lack changes that the stream has not reported. */
  staleBefore = 0;
  /** Whether a listing was left out because the store is busy. */
  isBehind = false;

  constructor(tree, prefix, depth) {
    this.#tree = tree;
    this.prefix = prefix;
    this.#depth = depth;
  }

  get needsLoad() {
    return !this.#loading && (this.isStale || this.#revision < this.staleBefore);
  }

  /** The last time at which the rows were seen to be current. */
  get currentAt() {
    if (!this.isBehind && !this.isStale && !this.#loading) this.#currentAt = Date.now();
    return this.#currentAt;
  }

  get sizesCurrentAt() {
    return this.#sizes.currentAt;
  }

  get hasRows() {
    return this.#rows.size > 0;
  }

  get isEmpty() {
    return this.#revision >= 0 && this.#rows.size === 0 && this.#starts.length === 1;
  }

  /** Return whether a busy store may be listed again. All open branches share the time. */
  hasRested(openCount) {
    const restMs = Math.min(BUSY_REST_FACTOR * openCount * this.#listingMs, LONGEST_BUSY_REST_MS);
    return !this.#loading && performance.now() > this.#listedAt + restMs;
  }

  /** Yield the rows of this branch and of the open ones below it, from top to bottom. */
  *rows() {
    for (const row of this.#rows.values()) {
      yield row;
      if (row.branch) yield* row.branch.rows();
    }
  }

  /** Yield this branch and the open ones below it. */
  *openBranches() {
    yield this;
    for (const { branch } of [...this.#rows.values()]) if (branch) yield* branch.openBranches();
  }

  /**
   * List the rows, or with `appends` only further ones. This ends an earlier listing. Returns whether it was
   * the first listing of this part. Throws as `call` does.
   */
  async load(signal, appends) {
    const [began, now] = [performance.now(), Date.now()];
    this.#loading?.abort();
    const loading = (this.#loading = new AbortController());
    const stop = AbortSignal.any([signal, loading.signal]);
    this.#waiting = [];
    if (!appends) [this.isStale, this.isBehind, this.staleBefore] = [false, false, 0];
    let isFirst;
    try {
      isFirst = await this.#list(stop, appends);
      this.#waiting.splice(0).forEach((change) => this.#count(change));
      this.#sizes.isStale = true;
      if (!appends) this.#currentAt = now;
    } catch (error) {
      if (!stop.aborted) {
        this.isStale = true;
        this.list.querySelector(":scope > .loading")?.remove();
      }
      throw error;
    } finally {
      if (this.#loading === loading) this.#loading = null;
      this.#listedAt = performance.now();
      this.#listingMs = this.#listedAt - began;
    }
    const isNew = this.#jumpedTo === null;
    if (isFirst) this.showSelection(isNew && this.#rows.size === 1, isNew);
    return isFirst;
  }

  /** Show the bytes of the rows, if they may have changed. `isUrgent` does not wait for the end of a rest. */
  measure(openCount, isUrgent) {
    const fields = { prefix: this.prefix, separator: this.#tree.separator };
    const work = (signal) => measureRows(this.#rows, fields, signal);
    if (this.#revision >= 0) this.#sizes.run(work, this.#tree.signal, openCount, isUrgent);
  }

  async #list(signal, appends) {
    const isFirst = this.#revision < 0;
    const isTop = isFirst && this.#depth === 0;
    const fields = { prefix: this.prefix, separator: this.#tree.separator, revision: this.#tree.revision };
    const rows = appends ? [...this.#rows.values()] : [];
    let [start, revision] = appends ? [this.#next, this.#revision] : [this.#starts.at(-1), 0];
    while (start !== null && rows.length < this.#wanted) {
      const page = await call("list", { ...fields, start, looks_ahead: isTop && rows.length === 0 }, signal);
      rows.push(...page.rows);
      [start, revision] = [page.next, revision || page.revision];
      if (rows.length > this.#wanted) start = rows.splice(this.#wanted)[0].key;
      if (rows.length > this.#rows.size) this.#draw(rows, start);
    }
    if (rows.length > MAX_ROWS) {
      rows.splice(0, ROWS);
      this.#starts.push(rows[0].key);
    }
    [this.#revision, this.#wanted] = [revision, Math.min(this.#wanted, MAX_ROWS)];
    this.#draw(rows, start);
    for (const { key, has_one_child } of rows) if (has_one_child) this.#tree.reopens.add(key);
    return isFirst;
  }

  /** Replace the rows by those from a key on. */
  #showFrom(start) {
    [this.#starts, this.#jumpedTo, this.#wanted] = [start ? ["", start] : [""], start, ROWS];
    this.#revision = -1;
    this.#tree.load(this);
  }

  #showMore() {
    if (this.#loading) return;
    this.#wanted = Math.min(this.#rows.size, MAX_ROWS) + ROWS;
    this.#tree.load(this, !this.isStale);
  }

  #showEarlier() {
    if (this.#loading) return;
    if (this.#starts.length > 1) this.#starts.pop();
    this.#wanted = MAX_ROWS;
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
    const back = this.#starts.at(-1) === this.#jumpedTo ? this.#first : this.#earlier;
    this.#tree.keepPosition(() =>
      fill(this.list, this.#starts.length > 1 && back, items, next !== null && this.#more),
    );
    this.#tree.keepTabStop();
  }

  #newRow(key, count) {
    const label = h("span", { class: "name" }, showShortKey(this.#nameOf(key)));
    const row = { key, isBranch: count !== undefined };
    if (!row.isBranch) {
      const isCurrent = key === this.#tree.selected;
      row.element = link({ page: "keys", key }, { class: "row", "aria-current": String(isCurrent) }, label);
    } else {
      row.counter = h("span", { class: "count" });
      row.element = button([label, row.counter], () => this.#toggle(key), {
        class: "row",
        "aria-expanded": "false",
      });
    }
    row.element.tabIndex = -1;
    row.item = h("li", {}, row.element);
    this.#tree.drawBox(row);
    this.#tree.drawDraft(row);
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
    for (const branch of row.branch?.openBranches() ?? []) {
      branch.#loading?.abort();
      branch.#sizes.stop();
    }
    row.branch = row.branch ? null : new Branch(this.#tree, key, this.#depth + 1);
    row.element.setAttribute("aria-expanded", String(row.branch !== null));
    fill(row.item, row.box, row.element, row.branch?.list);
    this.#tree.keepTabStop();
    if (row.branch) this.#tree.load(row.branch);
  }

  /**
   * Mark the selected key, and open the branch that has it. `opensAll` opens each branch. With `mayJump`, a
   * wide branch moves its part to that key.
   */
  showSelection(opensAll = false, mayJump = true) {
    const { selected, reopens } = this.#tree;
    const wanted = this.#rowKey(selected);
    const isOutside = wanted < this.#starts.at(-1) || (this.#next !== null && wanted >= this.#next);
    if (mayJump && selected && selected.startsWith(this.prefix) && isOutside) return this.#showFrom(wanted);
    for (const [key, row] of this.#rows) {
      const opens =
        (reopens.delete(key) || opensAll || selected.startsWith(key)) && this.#depth < SELF_OPENING_DEPTH;
      if (!row.counter) row.element.setAttribute("aria-current", String(key === selected));
      else if (opens && !row.branch) this.#toggle(key);
    }
  }

  /** Highlight the rows of changed keys for a moment, and count new and deleted keys. */
  apply(changes) {
    const own = changes.filter(({ key }) => key.startsWith(this.prefix));
    this.#sizes.isStale ||= own.length > 0;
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
    if (key < this.#starts.at(-1)) return;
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

/** Return the item at an end of a branch that leads to further rows. */
function endItem(label, onclick, look = "row more") {
  return h("li", {}, button(label, onclick, { class: look, tabindex: -1 }));
}
