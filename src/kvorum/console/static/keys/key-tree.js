// The tree of keys. Each open branch lists its own rows, so the size of the store does not matter.

import { bulkWrites } from "../bulk/dialog.js";
import { Selection } from "../bulk/selection.js";
import { DataAge } from "../lib/age.js";
import { call, failure, offerLogin } from "../lib/api.js";
import { showShortKey } from "../lib/bytes.js";
import { command } from "../lib/command.js";
import { button, Component, emptyState, errorBox, fill, h } from "../lib/dom.js";
import { link } from "../lib/router.js";
import { throttled } from "../lib/schedule.js";
import { about } from "../lib/permissions.js";
import { texts } from "../texts/keys.js";
import { Branch } from "./branch.js";
import { isCrowded, Measurement, showSize, surveyCrowded } from "./sizes.js";

/** The distance from the visible rows at which a branch lists more. */
const AHEAD = "800px 0px";
/** How often the tree looks for sizes that may have changed. */
const SIZES_MS = 2000;
/** The delay from which the tree shows the age of its rows or sizes. */
const BEHIND_MS = 5000;

export class KeyTree extends Component {
  #root;
  #problem = h("div");
  #hasWatched = false;
  /** Presses the buttons at the ends of wide branches when they come near. */
  #ends;
  /** The row at which a range of selected rows begins. */
  #anchor = null;
  #tabStop = null;
  /** The keys with unsaved changes. */
  #drafts = [];
  #survey = new Measurement();
  /** The sizes of the branches with very many keys, by prefix. */
  #crowded = new Map();
  /** Whether the tree scrolls to the selected key. That ends when the user takes over. */
  #reveals = false;
  #revealed = null;
  #rowsAge = new DataAge();
  #sizesAge = new DataAge(texts.sizesUpdatedAgo);
  /** The ages of what is behind the store. */
  ages = [this.#rowsAge, this.#sizesAge];
  /** The key that the page shows. */
  selected = "";
  /** The prefixes of branches that open when they first appear. */
  reopens = new Set();

  constructor({ prefix, separator, revision }) {
    super();
    /** The revision that the tree shows, or 0 for now. */
    this.revision = Number(revision);
    this.separator = separator;
    this.#root = new Branch(this, prefix, 0);
    this.selection = new Selection({ prefix, separator, revision }, () => {
      this.classList.toggle("selects", this.selection.isActive);
      for (const row of this.#root.rows()) this.drawBox(row);
    });
    this.addEventListener("keydown", (event) => this.#move(event));
    this.addEventListener("keydown", (event) => this.#selectByKey(event));
    this.addEventListener("focusin", ({ target }) => target.matches(".row") && this.keepTabStop(target));
  }

  start() {
    fill(this, this.#problem, this.#root.list);
    this.refresh = throttled(() => this.#refresh(), this.signal);
    const press = (ends) =>
      ends.forEach(({ target, isIntersecting }) => isIntersecting && this.#reach(target));
    this.#ends = new IntersectionObserver(press, { root: this.parentElement, rootMargin: AHEAD });
    this.signal.addEventListener("abort", () => this.#ends.disconnect());
    // A large change makes the stream pause, but its author expects to see the result.
    bulkWrites.addEventListener("end", () => this.refreshBefore(0, false), { signal: this.signal });
    for (const name of ["pointerdown", "wheel", "keydown"]) {
      const options = { signal: this.signal, passive: true };
      this.parentElement.addEventListener(name, () => (this.#reveals = false), options);
    }
    const timer = setInterval(() => {
      if (document.hidden || this.revision) return;
      this.#showAges();
      this.#measure();
    }, SIZES_MS);
    this.signal.addEventListener("abort", () => clearInterval(timer));
    this.load(this.#root);
  }

  get openPrefixes() {
    return new Set([...this.reopens, ...Array.from(this.#root.openBranches(), ({ prefix }) => prefix)]);
  }

  /** Mark a key, open the branches above it, and scroll to it. */
  select(key) {
    if (key === this.selected) return;
    this.selected = key;
    for (const branch of this.#root.openBranches()) branch.showSelection();
    [this.#reveals, this.#revealed] = [true, null];
    this.#reveal();
  }

  #reveal() {
    if (!this.#reveals) return;
    this.#revealed = this.querySelector('.row[aria-current="true"]');
    if (!this.#revealed) return;
    const [row, pane] = [this.#revealed, this.parentElement].map((one) => one.getBoundingClientRect());
    if (row.top < pane.top || row.bottom > pane.bottom)
      this.parentElement.scrollTop += row.top - pane.top - pane.height / 2;
    this.keepTabStop(this.#revealed);
  }

  #showAges() {
    const branches = [...this.#root.openBranches()].filter(({ hasRows }) => hasRows);
    const show = (age, time) => age.show(Date.now() - time > BEHIND_MS ? time : null);
    const [rows, sizes] = ["currentAt", "sizesCurrentAt"].map((name) => branches.map((one) => one[name]));
    if (this.#root.rows().some(isCrowded)) sizes.push(this.#survey.currentAt);
    show(this.#rowsAge, Math.min(...rows));
    show(this.#sizesAge, Math.min(...sizes));
  }

  /** Show changes from the stream. */
  apply(changes) {
    this.#survey.isStale ||= changes.length > 0;
    for (const branch of this.#root.openBranches()) {
      branch.isStale ||= branch.isBehind;
      branch.apply(changes);
    }
    this.refresh();
  }

  /**
   * List the branches again that may lack changes before a watch that has begun at a revision. After the
   * first watch, these are all branches: the cluster may have been restored, with lower revisions.
   * While the store is busy, each branch first rests.
   */
  refreshBefore(revision, isBusy) {
    const branches = [...this.#root.openBranches()];
    for (const branch of branches) {
      branch.isBehind = isBusy && !branch.hasRested(branches.length);
      if (branch.isBehind) continue;
      branch.staleBefore = revision;
      branch.isStale ||= this.#hasWatched;
    }
    this.#survey.isStale ||= this.#hasWatched;
    this.#hasWatched = true;
    this.refresh();
  }

  async #refresh() {
    for (const branch of this.#root.openBranches()) if (branch.needsLoad) await this.load(branch);
  }

  /** Bring the sizes up to date. The branch `urgent` has new rows. Members have no sizes of the past. */
  #measure(urgent = null) {
    if (this.revision) return;
    const branches = [...this.#root.openBranches()];
    for (const branch of urgent ? [urgent] : branches) branch.measure(branches.length, branch === urgent);
    const crowded = () => [...this.#root.rows()].filter(isCrowded);
    const show = () => crowded().forEach((row) => showSize(row, this.#crowded.get(row.key)));
    const survey = async (signal) => {
      const fields = { prefix: this.#root.prefix, separator: this.separator };
      const [sizes, age] = await surveyCrowded(fields, signal);
      this.#crowded = sizes;
      show();
      return age;
    };
    show();
    if (crowded().length > 0) this.#survey.run(survey, this.signal, 1);
  }

  /** List a branch, and show the error if that fails. */
  async load(branch, appends = false) {
    try {
      const isUrgent = !branch.needsLoad || !branch.hasRows; // otherwise only the store has changed
      const isFirst = await branch.load(this.signal, appends);
      if (isFirst || !this.#revealed) this.#reveal();
      this.#measure(isUrgent ? branch : null);
      this.#ends.disconnect();
      for (const end of this.querySelectorAll(".more:not(.manual)")) this.#ends.observe(end);
      fill(this.#problem, this.#root.isEmpty && this.#emptyState());
      if (branch.needsLoad) this.refresh();
    } catch (error) {
      if (!failure(error)) return;
      const more =
        error.kind === "denied" ? await this.#permissions() : button(texts.retry, () => this.load(branch));
      fill(this.#problem, errorBox(error, more));
    }
  }

  /** Press the button at an end of a branch, unless the user has passed the branch. It would stay near for ever. */
  #reach(end) {
    const isPassed =
      end.closest("ul")?.getBoundingClientRect().bottom <
      this.parentElement?.getBoundingClientRect().top + 3 * end.offsetHeight;
    if (!isPassed) end.click();
  }

  /** Change rows without moving the visible ones. Not all browsers do that by themselves. */
  keepPosition(change) {
    const pane = this.parentElement;
    if (!pane || (!pane.scrollTop && !this.querySelector("li:first-child > .more"))) return change();
    const top = (element) => element.getBoundingClientRect().top;
    const edge = top(pane);
    const visible = [...this.querySelectorAll(".row:not(.more)")].find((row) => top(row) >= edge);
    const before = visible && top(visible);
    const focused = this.querySelector(".more:focus")?.parentElement;
    const neighbour = (focused?.previousSibling ?? focused?.nextSibling)?.querySelector(".row");
    neighbour?.focus({ preventScroll: true }); // the button moves past the new rows
    change();
    if (visible?.isConnected) pane.scrollTop += top(visible) - before;
  }

  /** Let Tab reach only one row, or else it would never leave a wide branch. The fallback is the first row. */
  keepTabStop(row = this.#tabStop) {
    this.#tabStop?.setAttribute("tabindex", -1);
    this.#tabStop = this.contains(row) ? row : this.querySelector(".row");
    this.#tabStop?.setAttribute("tabindex", 0);
  }

  showDrafts(keys) {
    this.#drafts = keys;
    for (const row of this.#root.rows()) this.drawDraft(row);
  }

  /** Mark the row of a key with unsaved changes, and those of the branches above it. */
  drawDraft({ key, isBranch, element }) {
    const badge = element.querySelector(".badge");
    if (!this.#drafts.some((one) => (isBranch ? one.startsWith(key) : one === key))) badge?.remove();
    else if (!badge) element.firstChild.after(h("span", { class: "badge warning" }, texts.draft));
  }

  /** Show whether a row is selected. */
  drawBox(row) {
    if (!this.selection.isActive) {
      row.box?.remove();
      row.box = null;
      return;
    }
    if (!row.box) {
      const onclick = ({ shiftKey }) => this.#selectRow(row, shiftKey);
      row.box = h("input", { type: "checkbox", tabindex: -1, "aria-label": showShortKey(row.key), onclick });
      row.item.prepend(row.box);
    }
    row.box.checked = this.selection.has(row);
    row.box.disabled = this.selection.isInherited(row);
    row.box.indeterminate = !row.box.checked && this.selection.hasPartOf(row);
  }

  /** Select a row, or end its selection. `isRange` does the same for all rows since the previous one. */
  #selectRow(row, isRange) {
    const rows = [...this.#root.rows()];
    const ends = [row, isRange && rows.includes(this.#anchor) ? this.#anchor : row].map((end) =>
      rows.indexOf(end),
    );
    this.selection.set(
      withoutCutBranches(rows.slice(Math.min(...ends), Math.max(...ends) + 1)),
      !this.selection.has(row),
    );
    this.#anchor = row;
    row.element.focus();
  }

  /** Select with Space, Ctrl-A, or Shift and an arrow key, which has already moved the focus. */
  #selectByKey(event) {
    const rowOf = (target) => [...this.#root.rows()].find(({ element }) => element === target);
    const row = rowOf(event.target);
    const isAll = event.key === "a" && (event.ctrlKey || event.metaKey);
    const isStep = event.shiftKey && ["ArrowUp", "ArrowDown"].includes(event.key);
    if (event.key === "Escape") return this.selection.activate(false);
    if (!row || !(isAll || isStep || event.key === " ")) return;
    event.preventDefault();
    if (!this.selection.isActive) this.selection.activate(true);
    if (isAll) this.selection.selectAll(true);
    else if (isStep) this.selection.set([row, rowOf(document.activeElement) ?? row], true);
    else this.#selectRow(row, event.shiftKey);
  }

  #emptyState() {
    if (this.revision) return emptyState(texts.noKeys, h("p", {}, texts.noKeysThen));
    if (this.#root.prefix) return emptyState(texts.noKeys, h("p", {}, texts.noKeysBelowPrefix));
    return emptyState(texts.noKeys, h("p", {}, texts.noKeysYet), command(texts.example));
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
    const logIn = button(texts.otherUser, offerLogin);
    return h(
      "div",
      {},
      items.length > 0 && [h("p", {}, texts.mayRead(about.user)), h("ul", {}, items)],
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
    else if (event.key === "ArrowLeft") row.closest("ul").closest("li")?.querySelector(".row").focus();
  }
}

customElements.define("key-tree", KeyTree);

/** Leave out the branches in which a range of rows ends. They also have keys after the range. */
function withoutCutBranches(rows) {
  const last = rows.at(-1);
  return rows.filter((row) => row === last || !row.item.contains(last.item));
}
