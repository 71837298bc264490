// The rows of the watch page, their filter, and the difference of one event.

import { call, failure } from "../lib/api.js";
import { showShortKey } from "../lib/bytes.js";
import {
  button,
  codeInput,
  Component,
  emptyState,
  errorBox,
  fill,
  h,
  openDialog,
  select,
} from "../lib/dom.js";
import { link } from "../lib/router.js";
import { codeCell, table, td, tr } from "../lib/table.js";
import { texts } from "../texts/watch.js";
import { diffView } from "../values/diff-view.js";
import { previewOf } from "../values/preview.js";

/** The rows that are kept, and the bytes of their keys. */
const [ROWS, KEY_BYTES] = [1000, 32 * 1024 * 1024];
const BADGES = { created: "badge good", changed: "badge", deleted: "badge bad" };

export class EventList extends Component {
  /** Newest first. Each has a `row`. Those of events also have `key`, `kind` and the `text` for the filter. */
  #entries = [];
  #count = 0;
  #filter = codeInput({
    type: "search",
    placeholder: texts.filter,
    "aria-label": texts.filter,
    oninput: () => this.#draw(),
  });
  #kind = select({ "": texts.allKinds, ...texts.kinds }, "", {
    "aria-label": texts.kind,
    onchange: () => this.#draw(),
  });
  #summary = h("p", { class: "gap hint" });
  #bar;
  #rows = h("tbody");
  #table = table(
    texts.events,
    [texts.revision, texts.kind, texts.key, texts.value, texts.received],
    this.#rows,
  );

  constructor(pauseButton) {
    super();
    this.className = "stack";
    const controls = [this.#filter, this.#kind, pauseButton, button(texts.clear, () => this.clear())];
    this.#bar = h("div", { class: "bar query-status" }, this.#summary, controls);
  }

  clear() {
    [this.#entries, this.#count] = [[], 0];
    this.#draw();
  }

  /** Add the rows for a message of the stream. */
  add({ events = [], omitted, gap, first, after }) {
    const time = texts.time(Date.now());
    const added = events.map((event) => this.#entry(event, time));
    if (omitted) added.push(note(texts.furtherChanges(omitted, after)));
    if (gap) {
      const replay = ["busy", "behind"].includes(gap) && link({ from: String(first) }, {}, texts.replay);
      added.push(note(texts.gaps[gap](first, after), " ", replay));
    }
    if (!added.length) return;
    let size = 0;
    const fits = ({ key = "" }, at) => at < ROWS && (size += key.length) < KEY_BYTES;
    this.#entries = [...added.reverse(), ...this.#entries].filter(fits);
    this.#count += events.length;
    this.#draw();
  }

  #draw() {
    const [text, kind] = [this.#filter.value.toLowerCase(), this.#kind.value];
    const matches = (entry) => (!kind || entry.kind === kind) && entry.text.includes(text);
    const shown = this.#entries.filter((entry) => !entry.kind || matches(entry));
    const [title, advice] = this.#count
      ? [texts.noMatches, texts.whyNoMatches]
      : [texts.noEvents, texts.whyNoEvents];
    this.#summary.textContent = texts.summary(shown.filter((entry) => entry.kind).length, this.#count);
    fill(
      this.#rows,
      shown.map((entry) => entry.row),
    );
    fill(this, this.#bar, shown.length ? this.#table : emptyState(title, h("p", {}, advice)));
  }

  #entry(event, time) {
    const { key, kind, revision, preview, size } = event;
    const [name, value] = [showShortKey(key), previewOf(preview, size)];
    const route = { page: "keys", key, revision: kind === "deleted" ? String(revision - 1) : "" };
    const row = tr(
      td(button(revision, () => showChange(event, this.signal), { "aria-haspopup": "dialog" })),
      td(h("span", { class: BADGES[kind] }, texts.kinds[kind])),
      codeCell(link(route, {}, name)),
      h("td", { class: "code hint one-line" }, value),
      h("td", { class: "hint moment" }, time),
    );
    return { row, key, kind, text: `${name}\n${value}`.toLowerCase() };
  }
}

customElements.define("event-list", EventList);

function note(...content) {
  return { row: h("tr", { class: "note" }, h("td", { colspan: 5 }, content)) };
}

/** Open a dialog with the difference that an event has made. Both values come from the history. */
async function showChange({ key, kind, revision }, signal) {
  const title = texts.changeTitle(texts.kinds[kind], revision);
  const content = h("p", { class: "loading" }, texts.loading);
  const close = () => dialog.close();
  const name = h("p", { class: "code" }, showShortKey(key, 600));
  const { dialog, closed } = openDialog(title, [name, content], button(texts.close, close));
  signal.addEventListener("abort", close, { signal: closed });
  const valueAt = async (at) => (await call("get", { key, revision: at }, closed)).kv?.value ?? null;
  try {
    const before = kind === "created" ? null : await valueAt(revision - 1);
    content.replaceWith(diffView(before, kind === "deleted" ? null : await valueAt(revision)));
  } catch (error) {
    if (failure(error)) content.replaceWith(errorBox(error));
  }
}
