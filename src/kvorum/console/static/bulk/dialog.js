// The dialog for a change to many keys: the preview, the transactions one by one, and the report.

import { call, failure } from "../lib/api.js";
import { showShortKey } from "../lib/bytes.js";
import { button, errorBox, fill, h, onFirstClick, warning } from "../lib/dom.js";
import { texts } from "../texts/bulk.js";
import { Plan } from "./plan.js";

/** Sends the event `end` when a change has ended or stopped. */
export const bulkWrites = new EventTarget();

/**
 * A `change` has these parts:
 *
 *     kind              a key of `texts.changes`
 *     inputs            the elements of the form. Without them, the preview begins at once
 *     read(limits, signal)   yields the messages of the preview
 *     write(items)      makes the call for one batch
 *     notes()           optional: returns warnings for the preview
 */
export class ChangeDialog {
  #change;
  #words;
  #ondone;
  #plan;
  #reading = new AbortController();
  /** What the answered transactions have done. Null before the first one is sent. */
  #done = null;
  #isWriting = false;
  #shallStop = false;
  #inputs = h("fieldset", { class: "stack" });
  #content = h("div", { class: "stack" });
  #summary = h("div", { class: "stack", "aria-live": "polite" });
  #buttons = h("div", { class: "bar" });
  #leave = button(
    texts.cancel,
    onFirstClick(() => this.#stopOrClose()),
  );
  #dialog;

  /** Open the dialog. `ondone` is called after the last transaction. */
  constructor(change, ondone = () => {}) {
    [this.#change, this.#words, this.#ondone] = [change, texts.changes[change.kind], ondone];
    const only = (handle) => (event) => {
      event.preventDefault();
      handle();
    };
    const form = h(
      "form",
      { onsubmit: only(() => this.#preview()), oninput: () => this.#ask() },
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
      oncancel: only(() => this.#stopOrClose()),
    };
    this.#dialog = h("dialog", attributes, h("h2", {}, this.#words.title), form);
    document.body.append(this.#dialog);
    this.#ask();
    this.#dialog.showModal();
    if (!change.inputs) this.#preview();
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
    fill(this.#buttons, h("span", { class: "gap" }), this.#leave, action);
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
    const plan = new Plan();
    [this.#done, this.#inputs.disabled] = [null, false];
    this.#show(
      [h("p", { class: "hint" }, texts.reading), h("progress", { "aria-label": texts.preview })],
      texts.cancel,
    );
    try {
      for await (const message of this.#change.read(await call("request_limits", {}, signal), signal)) {
        plan.add(message);
        fill(this.#content, plan.draw());
      }
      if (!signal.aborted) this.#offer(plan);
    } catch (error) {
      if (failure(error) && !signal.aborted) this.#ask(problemBox(error));
    }
  }

  #offer(plan) {
    this.#plan = plan;
    if (!plan.keys) return this.#show(h("p", {}, texts.nothingToDo), texts.close);
    fill(this.#content, this.#change.notes?.().map(warning), plan.draw());
    const count = plan.batches.length;
    const summary = count === 1 ? h("p", {}, texts.oneTransaction) : warning(texts.manyTransactions(count));
    const look = this.#change.kind === "delete" ? "primary danger" : "primary";
    const agree = onFirstClick(() => this.#write());
    this.#show(summary, texts.cancel, button(this.#words.action(plan.keys), agree, { class: look }));
  }

  async #write() {
    const { batches, keys } = this.#plan;
    const done = (this.#done ??= { batches: 0, keys: 0, first: 0, last: 0 });
    const progress = h("progress", { max: batches.length, "aria-label": this.#words.title });
    const counter = h("p", { "aria-live": "off" });
    const keepPage = (event) => event.preventDefault();
    [this.#isWriting, this.#shallStop, this.#inputs.disabled] = [true, false, true];
    fill(this.#content);
    this.#show([counter, progress], texts.stop);
    addEventListener("beforeunload", keepPage);
    try {
      for (; done.batches < batches.length && !this.#shallStop; done.batches++) {
        [progress.value, counter.textContent] = [
          done.batches,
          texts.progress(this.#words.done, done.keys, keys),
        ];
        const answer = await this.#change.write(batches[done.batches].items);
        done.keys += answer.keys;
        if (answer.keys) [done.first, done.last] = [done.first || answer.revision, answer.revision];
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

  #report(error) {
    const [{ batches, keys }, done] = [this.#plan, this.#done];
    const lines = [
      h("h3", {}, texts.progress(this.#words.done, done.keys, keys)),
      done.keys > 0 && h("p", { class: "hint" }, texts.written(done)),
    ];
    if (done.batches === batches.length) {
      this.#show([...lines, done.keys < keys && h("p", {}, texts.othersWereGone)], texts.close);
      return this.#ondone();
    }
    // A batch is valid, so "invalid" is the error page of a proxy.
    const isUncertain = ["invalid", "offline", "uncertain"].includes(error?.kind);
    const unsent = done.batches + Number(isUncertain);
    const parts = [
      describe(texts.parts.done, batches.slice(0, done.batches)),
      describe(texts.parts.unknown, batches.slice(done.batches, unsent)),
      describe(texts.parts.notDone, batches.slice(unsent)),
    ];
    const problem =
      error && problemBox(isUncertain ? { kind: "unknown_outcome", message: error.message } : error);
    const needsPreview = isUncertain || error?.kind === "conflict";
    const proceed = onFirstClick(() => (needsPreview ? this.#preview() : this.#write()));
    const next = button(needsPreview ? texts.previewAgain : texts.continue, proceed);
    this.#show([...lines, ...parts, problem], texts.close, next);
  }
}

/** Return the number of keys in successive batches, with the first and the last one. */
function describe(title, batches) {
  if (!batches.length) return null;
  const keys = batches.reduce((sum, batch) => sum + batch.keys, 0);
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
