// The dialog for a change to many keys: the preview, the transactions one by one, and the report.

import { call, CallError, callOnce, failure, stream } from "../lib/api.js";
import { showShortKey } from "../lib/bytes.js";
import { checkbox, errorBox, fill, firstClickButton, h, warning } from "../lib/dom.js";
import { texts } from "../texts/bulk.js";
import { recordDeletion } from "./deletions.js";
import { Footprint, parseFootprint } from "./footprint.js";
import { load, Plan } from "./plan.js";

/** A batch is valid, so "invalid" is the error page of a proxy. */
const UNCERTAIN = ["invalid", "offline", "uncertain"];
/** How often a batch is sent without a result before the user is asked, and the pause between. */
const [ATTEMPTS, RETRY_MS] = [3, 1000];

/** Sends the event `end` when a change has ended or stopped. */
export const bulkWrites = new EventTarget();

/**
 * A `change` has these parts:
 *
 *     kind              a key of `texts.changes`
 *     inputs            optional: the elements of the form
 *     isReady           whether the preview begins at once
 *     read(limits, signal)   yields the messages of the preview
 *     selected          for a deletion: its rows
 *     notes()           optional: returns warnings for the preview
 */
export class ChangeDialog {
  #change;
  #words;
  #ondone;
  #plan;
  #limits;
  #reading = new AbortController();
  /** What the answered transactions have done. Null before the first one is sent. */
  #done = null;
  #footprint = new Footprint();
  #isWriting = false;
  #shallStop = false;
  #inputs = h("fieldset", { class: "stack", oninput: () => this.#ask() });
  #content = h("div", { class: "stack" });
  #summary = h("div", { class: "stack", "aria-live": "polite" });
  #buttons = h("div", { class: "bar buttons" });
  #leave = firstClickButton(texts.cancel, () => this.#stopOrClose());
  #dialog;

  /** Open the dialog. `ondone` is called after the last transaction. */
  constructor(change, ondone = () => {}) {
    [this.#change, this.#words, this.#ondone] = [change, texts.changes[change.kind], ondone];
    const form = h(
      "form",
      { onsubmit: () => this.#preview() },
      fill(this.#inputs, change.inputs),
      this.#content,
      this.#summary,
      this.#buttons,
    );
    // The report must stay if the login ends, and if the browser closes the dialog at the second Escape.
    const onclose = () => (this.#done && this.#dialog.isConnected ? this.#dialog.showModal() : this.#close());
    const attributes = {
      class: "bulk",
      "aria-label": this.#words.title,
      onclose,
      // A held Enter would also press the next buttons: Stop, and then Close.
      onkeydown: (event) => event.key === "Enter" && event.repeat && event.preventDefault(),
      oncancel: (event) => {
        event.preventDefault();
        if (event.target === this.#dialog) this.#stopOrClose(); // an input for a file has this event, too
      },
    };
    this.#dialog = h("dialog", attributes, h("h2", {}, this.#words.title), form);
    document.body.append(this.#dialog);
    this.#ask();
    this.#dialog.showModal();
    if (change.isReady) this.#preview();
  }

  #stopOrClose() {
    if (!this.#isWriting) return this.#close();
    this.#shallStop = true;
    this.#leave.textContent = texts.waiting;
  }

  #close() {
    this.#reading.abort();
    this.#dialog.close();
    this.#dialog.remove();
  }

  #show(summary, leaveLabel, action) {
    fill(this.#summary, summary);
    this.#leave.textContent = leaveLabel;
    fill(this.#buttons, h("span", { class: "gap" }), this.#leave, ...[action].flat());
    if (!this.#dialog.contains(document.activeElement)) this.#leave.focus({ preventScroll: true });
  }

  /** Discard the preview, so that the inputs never differ from what is written. */
  #ask(problem) {
    this.#reading.abort();
    fill(this.#content);
    this.#show(problem, texts.cancel, h("button", { class: "primary" }, texts.preview));
  }

  async #preview() {
    this.#reading.abort();
    const { signal } = (this.#reading = new AbortController());
    const [plan, notes] = [new Plan(), []];
    fill(this.#content);
    this.#show(
      [h("p", { class: "hint" }, texts.reading), h("progress", { "aria-label": texts.preview })],
      texts.cancel,
    );
    try {
      const limits = await call("request_limits", {}, signal);
      for await (const message of this.#change.read(limits, signal)) {
        if (message.adjoining) notes.push(texts.mayBePart(message.adjoining));
        await plan.add(message);
        signal.throwIfAborted();
        fill(this.#content, plan.totals());
      }
      if (!signal.aborted) this.#offer(plan, limits, [...notes, ...(this.#change.notes?.() ?? [])]);
    } catch (error) {
      if (failure(error) && !signal.aborted) this.#ask(problemBox(error));
    }
  }

  #offer(plan, limits, notes) {
    [this.#plan, this.#limits] = [plan, limits];
    fill(this.#content, notes.map(warning), plan.totals(), plan.list());
    if (!plan.keys) return this.#show(h("p", {}, texts.nothingToDo), texts.close);
    const count = plan.batches.length;
    const isDeletion = this.#change.kind === "delete";
    const one = isDeletion && plan.keys > limits.max_ops ? texts.oneUnlessChanged : texts.oneTransaction;
    const summary = count === 1 ? h("p", {}, one) : warning(texts.manyTransactions(count));
    const look = isDeletion ? "primary danger" : "primary";
    const agree = firstClickButton(this.#words.action(plan.keys), () => this.#write(), { class: look });
    this.#content.prepend(summary); // below the list it would be out of sight
    this.#show([], texts.cancel, agree);
  }

  async #write() {
    const { batches, keys } = this.#plan;
    const done = (this.#done ??= { batches: 0, keys: 0, found: 0, skipped: new Plan(), left: new Set() });
    const progress = h("progress", { max: batches.length, "aria-label": this.#words.title });
    const counter = h("p", { "aria-live": "off" });
    const keepPage = (event) => event.preventDefault();
    [this.#isWriting, this.#shallStop] = [true, false];
    fill(this.#inputs);
    fill(this.#content);
    this.#show([counter, progress], texts.stop);
    addEventListener("beforeunload", keepPage);
    try {
      for (; done.batches < batches.length && !this.#shallStop; done.batches++) {
        progress.value = done.batches;
        counter.textContent = texts.progress(this.#words.done, done.keys, keys);
        await this.#writeBatch(done);
      }
      this.#report(null);
    } catch (error) {
      this.#report(failure(error));
    } finally {
      this.#isWriting = false;
      bulkWrites.dispatchEvent(new Event("end"));
      removeEventListener("beforeunload", keepPage);
    }
  }

  /** Write the next batch. If an answer is lost, a further call finds out which keys are written. */
  async #writeBatch(done) {
    const { batches } = this.#plan;
    const batch = await load(batches[done.batches]);
    const fields = { ...this.#limits, ...batch };
    fields.rows = batch.rows.map(withoutOldValue);
    let answer;
    for (let attempt = 1; !answer; attempt++) {
      try {
        answer = await callOnce("write_batch", { ...fields, has_doubt: Boolean(done.hasDoubt) });
      } catch (error) {
        done.hasDoubt ||= UNCERTAIN.includes(error.kind);
        const mayPass = [...UNCERTAIN, "unavailable"].includes(error.kind);
        if (!mayPass || attempt === ATTEMPTS || this.#shallStop) throw error;
        await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      }
    }
    const reasons = new Map(answer.skipped.map(({ key, kind }) => [key, kind]));
    const rows = batch.rows.filter(({ key }) => reasons.has(key));
    await done.skipped.add({ rows: rows.map((row) => ({ ...row, kind: reasons.get(row.key) })) });
    for (const { key } of rows) done.left.add(key);
    done.keys += answer.written;
    done[done.hasDoubt ? "keys" : "found"] += answer.found;
    done.isSplit ||= answer.is_split;
    done.hasDoubt = false;
    batches[done.batches].spans = answer.spans;
    const written = batch.rows.filter(({ key }) => !reasons.has(key));
    this.#footprint.add(written, answer.spans);
    const [{ spans }, { selected }] = [this.#footprint, this.#change];
    if (!selected || !spans.length) return;
    done.deletion = { first: spans[0].first, last: spans.at(-1).last, selected };
    recordDeletion(done.deletion);
  }

  #report(error) {
    const [{ batches, keys }, done] = [this.#plan, this.#done];
    const later = h("a", { href: this.#footprint.address, target: "_blank" }, texts.undoLink);
    const lines = [
      h("h3", {}, texts.progress(this.#words.done, done.keys, keys)),
      done.found > 0 && h("p", {}, texts.doneByOthers(done.found)),
      done.isSplit && warning(texts.wasSplit),
      done.deletion?.first < done.deletion?.last && h("p", {}, texts.deletedIn(done.deletion)),
      done.keys > 0 && !done.hasDoubt && h("p", { class: "hint" }, texts.howToUndo(later)),
    ];
    const skipped = [...done.skipped.totals(), ...done.skipped.list()];
    const unsent = done.batches + Number(Boolean(done.hasDoubt));
    const undo = (done.keys > 0 || done.hasDoubt) && firstClickButton(texts.undo, () => this.#undo(unsent));
    if (done.batches === batches.length) {
      this.#show([...lines, ...skipped], texts.close, [undo]);
      return this.#ondone();
    }
    const parts = [
      describe(texts.parts.done, batches.slice(0, done.batches), done.left.size),
      describe(texts.parts.unknown, batches.slice(done.batches, unsent)),
      describe(texts.parts.notDone, batches.slice(unsent)),
    ];
    const problem =
      error &&
      problemBox(UNCERTAIN.includes(error.kind) ? { kind: "uncertain", message: error.message } : error);
    const next = firstClickButton(texts.continue, () => this.#write());
    this.#show([...lines, ...parts, ...skipped, problem], texts.close, [undo, next]);
  }

  /** Offer to undo the first batches. This report is then no longer true, so the new one replaces it. */
  #undo(count) {
    const [batches, { left }] = [this.#plan.batches.slice(0, count), this.#done];
    async function* read(fields, signal) {
      for (const batch of batches) {
        const { rows, revision } = await load(batch);
        const written = rows.filter(({ key }) => !left.has(key)).map(withoutOldValue);
        // A batch without an answer may be in any later revision.
        const { spans = [{ first: revision + 1, last: Number.MAX_SAFE_INTEGER }] } = batch;
        if (spans.length) yield* stream("plan_undo", { ...fields, rows: written, spans }, signal);
      }
    }
    undoDialog(read, () => this.#close());
  }
}

const withoutOldValue = (row) => ({ ...row, before: undefined, excerpts: undefined });

function undoDialog(read, ondone) {
  const overwrites = h("input", { type: "checkbox" });
  const readChosen = (fields, signal) => read({ ...fields, overwrites: overwrites.checked }, signal);
  restoreDialog("undo", [checkbox(texts.revertsChanged, overwrites)], readChosen, ondone);
}

/** Offer to undo the change that the address of a `Footprint` describes. */
export function undoEarlierChange(part) {
  undoDialog((fields, signal) => {
    const footprint = parseFootprint(part);
    if (!footprint) throw new CallError("invalid", texts.damagedLink);
    return stream("plan_undo", { ...fields, ...footprint }, signal);
  });
}

/** Open the dialog for a change that brings back old keys, which may have had leases. */
export function restoreDialog(kind, inputs, read, ondone) {
  const expired = h("input", { type: "checkbox" });
  const change = {
    kind,
    isReady: true,
    inputs: [...inputs, checkbox(texts.restoresExpired, expired)],
    read: (limits, signal) => read({ ...limits, restores_expired: expired.checked }, signal),
  };
  new ChangeDialog(change, ondone);
}

/** Return the number of keys in successive batches, with the first and the last one. */
function describe(title, batches, skipped = 0) {
  if (!batches.length) return null;
  const keys = batches.reduce((sum, batch) => sum + batch.keys, -skipped);
  const ends = [...new Set([batches[0].first, batches.at(-1).last])].map((key) => showShortKey(key));
  return h(
    "div",
    { class: "group" },
    h("p", {}, texts.part(title, keys)),
    h("p", { class: "code" }, ends.join(" … ")),
  );
}

/** Do the same as `errorBox`, with the advice for many keys. */
export function problemBox(error) {
  const box = errorBox(error);
  if (texts.advice[error.kind]) box.firstChild.textContent = texts.advice[error.kind];
  return box;
}
