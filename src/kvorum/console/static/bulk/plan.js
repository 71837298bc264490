// What a change to many keys will do: its totals, and each key in pages. bulk_plan.py describes the batches.

import { call, CallError, failure } from "../lib/api.js";
import { showShortKey } from "../lib/bytes.js";
import { button, errorBox, field, fill, h, redraw, select, warning } from "../lib/dom.js";
import { pager } from "../lib/lists.js";
import { actionsTitle, codeCell, table, td, tr } from "../lib/table.js";
import { texts } from "../texts/bulk.js";
import { diffView } from "../values/diff-view.js";
import { excerptOf, previewOf } from "../values/preview.js";

const PAGE_ROWS = 50;
/** The part of a new value that a row shows: PREVIEW_BYTES of limits.py, in Base64. */
const PREVIEW_CHARACTERS = 160;
const WRITES = ["restore", "reset", "delete"];

const sizeOf = (base64) => (base64.length / 4) * 3 - base64.slice(-2).split("=").length + 1;

/** Return the keys of `texts.keyGroups` to which a row belongs. */
function groupsOf({ kind, lease, before_lease, is_permanent, is_large, source }) {
  if (!WRITES.includes(kind)) return [kind];
  return [
    kind,
    source && "original",
    lease && "keeps_lease",
    before_lease && before_lease !== lease && (kind === "delete" ? "leased" : "loses_lease"),
    is_permanent && "permanent",
    is_large && "large",
  ].filter(Boolean);
}

export class Plan {
  #totals = {};
  /** Each has its `counts` by group, and its message as a `blob`, which a browser can keep on its disk. */
  #parts = [];
  #list = h("div", { class: "stack" });
  #shown = null;
  /** The parts that are written, with their number of `keys`, and the `first` and `last` one. */
  batches = [];
  /** The number of keys in all batches. */
  keys = 0;

  async add(message) {
    const { rows } = message;
    if (!rows?.length) return;
    const counts = { "": rows.length };
    for (const row of rows) {
      const size = row.key.length + (row.value === undefined ? row.before_size : sizeOf(row.value));
      for (const name of groupsOf(row)) {
        const total = (this.#totals[name] ??= { keys: 0, bytes: 0 });
        total.keys++;
        total.bytes += size;
        counts[name] = (counts[name] ?? 0) + 1;
      }
    }
    const [first, last] = [rows[0], rows.at(-1)].map((row) => row.source ?? row.key);
    const blob = new Blob([JSON.stringify(message)]);
    await textOf(blob.slice(-1)); // a browser that has no room fails only when the blob is read
    this.#parts.push({ counts, blob, keys: rows.length, first, last });
    if (!WRITES.includes(rows[0].kind)) return;
    this.batches.push(this.#parts.at(-1));
    this.keys += rows.length;
  }

  #groups() {
    return Object.entries(texts.keyGroups).filter(([name]) => this.#totals[name]);
  }

  totals() {
    const group = ([name, title]) => {
      const { keys, bytes } = this.#totals[name];
      return h(
        "div",
        { class: `group bar ${name}` },
        h("h3", { class: "gap" }, title),
        texts.amount(keys, bytes),
      );
    };
    return this.#groups().map(group);
  }

  /** Return the keys, with a choice of their group. Call this when the plan is complete. */
  list() {
    if (!this.#parts.length) return [];
    this.#showPage("", 0);
    const onchange = ({ target }) => this.#showPage(target.value, 0);
    const choice = select({ "": texts.all, ...Object.fromEntries(this.#groups()) }, "", { onchange });
    return [this.#groups().length > 1 && field(texts.listed, choice), this.#list];
  }

  async #showPage(group, start) {
    const shown = (this.#shown = []);
    let total = 0;
    try {
      for (const part of this.#parts) {
        const [count, from] = [part.counts[group] ?? 0, Math.max(start - total, 0)];
        total += count;
        if (from >= count || shown.length === PAGE_ROWS) continue;
        const rows = (await load(part)).rows.filter((row) => !group || groupsOf(row).includes(group));
        shown.push(...rows.slice(from, from + PAGE_ROWS - shown.length));
      }
    } catch (error) {
      return fill(this.#list, errorBox(failure(error)));
    }
    if (shown !== this.#shown) return;
    const page = { start, count: shown.length, size: PAGE_ROWS, total };
    redraw(
      this.#list,
      table(texts.pages.keys, [...texts.columns, actionsTitle()], shown.map(drawRow)),
      pager(texts.pages.keys, page, (to) => this.#showPage(group, to)),
    );
  }
}

/** Return the message of a batch. */
export async function load({ blob }) {
  return JSON.parse(await textOf(blob));
}

function textOf(blob) {
  return blob.text().catch(() => Promise.reject(new CallError("invalid", texts.tooManyKeys)));
}

function drawRow(row) {
  const { kind, key, source, before, before_size, value, excerpts = [] } = row;
  const cell = (bytes, size, excerpt) => {
    const preview = () => (excerpt ? excerptOf(excerpt, bytes, size) : previewOf(bytes, size));
    const text = size === undefined ? h("em", {}, texts.noKey) : preview();
    return h("td", { class: "code one-line" }, size === 0 ? h("em", {}, texts.emptyValue) : text);
  };
  const compare = async ({ target }) => {
    const isOpen = target.ariaPressed === "true";
    target.ariaPressed = String(!isOpen);
    if (isOpen) return details.remove();
    line.after(details);
    fill(details.firstChild, await comparison(row).catch((error) => errorBox(failure(error))));
  };
  const details = tr(h("td", { colspan: 5 }, texts.loading));
  const line = tr(
    codeCell(source && `${showShortKey(source)} → `, showShortKey(key)),
    cell(before, before_size, excerpts[0]),
    value === undefined ? cell() : cell(atob(value.slice(0, PREVIEW_CHARACTERS)), sizeOf(value), excerpts[1]),
    td(texts.rowKinds[kind]),
    td(button(texts.compare, compare, { "aria-pressed": "false" })),
  );
  return line;
}

/** Return the difference of the whole values. */
async function comparison({ key, revision, before = null, before_size = 0, value }) {
  if (before?.length < before_size) {
    const { kv } = await call("get", { key, revision: 0 });
    if (kv?.mod_revision !== revision) return warning(texts.hasChanged);
    before = kv.value;
  }
  return diffView(before, value === undefined ? null : atob(value));
}
