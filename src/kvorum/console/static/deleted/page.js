// The page of deleted keys (deleted.py).

import { restoreDeletion } from "../bulk/actions.js";
import { recordedDeletion } from "../bulk/deletions.js";
import { bulkWrites, undoEarlierChange } from "../bulk/dialog.js";
import { CallError, call, failure, refusals } from "../lib/api.js";
import { parseKey, showKey, showShortKey } from "../lib/bytes.js";
import { confirmWrite } from "../lib/confirm.js";
import {
  button,
  codeInput,
  Component,
  emptyState,
  errorBox,
  field,
  fill,
  h,
  pageHeading,
  warning,
} from "../lib/dom.js";
import { queryForm, Results, revisionIn, revisionInput } from "../lib/query.js";
import { revisionTime } from "../lib/revision-time.js";
import { link, navigate } from "../lib/router.js";
import { mayWrite } from "../lib/permissions.js";
import { actionsTitle, codeCell, numberCell, table, tr } from "../lib/table.js";
import { texts } from "../texts/deleted.js";
import { diffView } from "../values/diff-view.js";
import { previewOf } from "../values/preview.js";

/** The change of a link whose dialog has given way to the login, as in each new tab. */
let interruptedUndo = "";

export default class DeletedPage extends Component {
  #prefix = codeInput({ placeholder: texts.allKeys });
  #until = revisionInput(texts.now);
  #results = h("div");

  start() {
    const changes = () => ({ prefix: parseKey(this.#prefix.value), until: this.#until.value });
    const form = queryForm(
      texts.list,
      changes,
      field(texts.prefix, this.#prefix),
      field(texts.until, this.#until),
    );
    fill(this, pageHeading(texts.pages.deleted, texts.about), form, this.#results);
  }

  show({ prefix, until, undo }) {
    [undo, interruptedUndo] = [undo || interruptedUndo, ""];
    if (undo) {
      navigate({ undo: "" }, { replace: true });
      undoEarlierChange(undo);
      const keep = () => (interruptedUndo = undo);
      refusals.addEventListener("login", keep);
      const forget = () => refusals.removeEventListener("login", keep);
      return document.querySelector("dialog.bulk").addEventListener("close", forget);
    }
    this.#prefix.value = showKey(prefix);
    this.#until.value = revisionIn(until) || "";
    fill(this.#results, new DeletedKeys(prefix, revisionIn(until)));
  }
}

class DeletedKeys extends Results {
  #prefix;
  /** The revisions at which the list begins and continues, and the oldest one of the history. */
  #until = null;
  #next;
  #oldest;
  #count = 0;
  /** The `key` and the last `cell` of each row. A key may have been deleted several times. */
  #actions = [];
  #isRestoring = false;
  #rows = h("tbody");
  #table = table(
    texts.pages.deleted,
    [texts.deletedIn, texts.key, texts.lastValue, actionsTitle()],
    this.#rows,
  );

  constructor(prefix, until) {
    super();
    [this.#prefix, this.#next] = [prefix, until];
  }

  start() {
    super.start();
    const listAgain = () => this.replaceWith(new DeletedKeys(this.#prefix, this.#until ?? this.#next));
    bulkWrites.addEventListener("end", listAgain, { signal: this.signal });
  }

  request() {
    return ["deleted", { prefix: this.#prefix, until: this.#next }];
  }

  receive({ next, oldest, deletion }) {
    [this.#until, this.#next, this.#oldest] = [this.#until ?? next, next, oldest];
    if (!deletion) return;
    const { revision, count, rows } = deletion;
    this.#count += count;
    if (count > 1) {
      const restore = () => restoreDeletion(this.#prefix, rows[0].key, revision);
      // Only the browser that has made a deletion knows all its parts.
      const { selected } = recordedDeletion(rows[0].key, revision) ?? {};
      const isWhole = selected?.every(({ key }) => key.startsWith(this.#prefix));
      const label = isWhole ? texts.restoreAll : texts.restoreRevision(count);
      const note = h(
        "td",
        { colspan: 3 },
        texts.manyKeys(rows.length, count),
        rows.every(({ key }) => mayWrite(key)) && button(label, restore),
      );
      this.#rows.append(
        h("tr", { class: "note" }, h("td", { "data-label": texts.revision }, revision), note),
      );
    }
    this.#rows.append(...rows.map((row) => this.#row(row, revision)));
  }

  view() {
    if (this.#until === null) return {};
    const isComplete = this.#next <= this.#oldest;
    const nothing = isComplete && emptyState(texts.noDeletions, h("p", {}, texts.whyNoDeletions));
    return {
      summary: texts.summary(this.#count, this.#next + 1, this.#until, this.#oldest),
      share: isComplete ? 1 : (this.#until - this.#next) / (this.#until - this.#oldest),
      isComplete,
      content: this.#count ? this.#table : nothing,
    };
  }

  #row({ key, exists, preview, size }, revision) {
    const hasValue = size !== undefined;
    const value = h(
      "td",
      { class: "code hint one-line" },
      hasValue ? previewOf(preview, size) : h("em", {}, texts.neverStored),
    );
    const restore =
      hasValue && mayWrite(key) && button(texts.restore, () => this.#restore(key, revision - 1, value, cell));
    const cell = numberCell(exists ? existsAgain(key) : restore);
    const name = link({ page: "keys", key, revision: String(revision - 1) }, {}, showShortKey(key));
    this.#actions.push({ key, cell });
    return tr(
      h("td", { "data-label": texts.revision }, revision, revisionTime(revision)),
      codeCell(name),
      value,
      cell,
    );
  }

  async #restore(key, revision, valueCell, actionCell) {
    if (this.#isRestoring) return;
    this.#isRestoring = true;
    valueCell.querySelector(".notice")?.remove();
    try {
      if ((await confirmRestore(key, revision, this.signal)) === "cancelled") return;
      for (const action of this.#actions) if (action.key === key) fill(action.cell, existsAgain(key));
      actionCell.firstChild.focus();
    } catch (error) {
      if (failure(error)) valueCell.append(errorBox(error));
    } finally {
      this.#isRestoring = false;
    }
  }
}

customElements.define("deleted-keys", DeletedKeys);

function existsAgain(key) {
  return link({ page: "keys", key }, { class: "badge good" }, texts.existsAgain);
}

/** Offer to create a key with its value as of a revision. Returns what `confirmWrite` returns. */
async function confirmRestore(key, revision, signal) {
  const { kv } = await call("get", { key, revision }, signal);
  if (!kv) throw new CallError("compacted", texts.notInHistory);
  const content = [kv.lease && warning(texts.losesLease), diffView(null, kv.value)];
  const question = { title: texts.restoreKey, action: texts.restore, content };
  return confirmWrite("put", { key, value: kv.value, mod_revision: 0 }, question);
}
