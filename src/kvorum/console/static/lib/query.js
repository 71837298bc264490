// Parts of the pages that ask a question about a prefix: the form, the progress, and the permitted prefixes.

import { texts } from "../texts/common.js";
import { DataAge } from "./age.js";
import { call, failure, stream } from "./api.js";
import { showShortKey } from "./bytes.js";
import { button, codeInput, Component, errorBox, fill, h } from "./dom.js";
import { about } from "./permissions.js";
import { currentRoute, link, navigate } from "./router.js";

/** Questions of one page that keep their results. A watch may have 32 MiB of keys. */
const KEPT_RESULTS = 3;

/** Return a form that puts `changes()` into the route. */
export function queryForm(action, changes, ...fields) {
  const onsubmit = () => {
    const isSame = Object.entries(changes()).every(([name, part]) => part === (currentRoute()[name] ?? ""));
    navigate({ ...changes(), key: "" }, { replace: isSame });
  };
  return h("form", { class: "controls query", onsubmit }, fields, h("button", { class: "primary" }, action));
}

/** The results of a page's last questions, which stay while the user is elsewhere. */
export class KeptResults {
  /** By question, oldest first. */
  #results = new Map();
  #isSubmitted = false;

  /** Let each question that a page's form submits get new results. */
  renewOnSubmit(page) {
    page.addEventListener("submit", () => (this.#isSubmitted = true), { capture: true });
  }

  /** Return the kept results of the user's question, or else those of `create()`. */
  of(question, create) {
    const name = JSON.stringify([about.user, question]);
    const results = (!this.#isSubmitted && this.#results.get(name)) || create();
    this.#isSubmitted = false;
    this.#results.delete(name);
    this.#results.set(name, results);
    if (this.#results.size > KEPT_RESULTS) this.#results.delete(this.#results.keys().next().value);
    return results;
  }
}

export function revisionInput(placeholder) {
  return codeInput({ placeholder, inputmode: "numeric", pattern: "[1-9][0-9]{0,14}", size: 10 });
}

/** Return the revision in a part of the route, or 0. */
export function revisionIn(part) {
  return /^\d{1,15}$/.test(part) ? Number(part) : 0;
}

/** Return the box for an error. After a missing permission, it gets links to the permitted prefixes. */
export function prefixError(error, signal) {
  const box = errorBox(error);
  const item = ({ start }) => h("li", { class: "code" }, link({ prefix: start }, {}, showShortKey(start)));
  const add = ({ ranges }) => {
    const items = ranges.filter((range) => range.is_prefix).map(item);
    if (items.length) box.append(h("div", {}, texts.permittedPrefixes, h("ul", {}, items)));
  };
  if (error.kind === "denied") call("readable", {}, signal).then(add, failure);
  return box;
}

/**
 * The results of a stream that the user can stop and continue. A subclass has these methods:
 *
 * - `request()` returns the name and the fields of the next stream.
 * - `receive(message)` handles a message.
 * - `view()` returns a `summary`, the `share` that is done, `isComplete`, and the `content`.
 */
export class Results extends Component {
  #running = null;
  #problem = null;
  #summary = h("p", { class: "gap hint", role: "status" });
  /** Results are as old as their first message, because a stream continues at its revision. */
  #age = null;
  #progress = h("progress", { "aria-label": texts.progress });
  #button = button("", () => (this.#running ? this.#running.abort() : this.#run()));
  #bar = h("div", { class: "bar query-status" });

  start() {
    this.classList.add("stack");
    if (!this.#age) this.#run(); // kept results continue on request
  }

  async #run() {
    [this.#running, this.#problem] = [new AbortController(), null];
    const messages = stream(...this.request(), AbortSignal.any([this.signal, this.#running.signal]));
    this.#draw();
    try {
      for await (const message of messages) {
        if (!this.#age) (this.#age = new DataAge()).show();
        this.receive(message);
        this.#draw();
      }
    } catch (error) {
      this.#problem = failure(error) && prefixError(error, this.signal);
    }
    this.#running = null;
    this.#draw();
  }

  #draw() {
    const { summary, share, isComplete, content } = this.view();
    this.#summary.ariaBusy = String(Boolean(this.#running));
    this.#summary.textContent = summary ?? (this.#running ? texts.loading : "");
    this.#progress.value = share || 0;
    this.#button.textContent = this.#running ? texts.stop : this.#problem ? texts.retry : texts.continue;
    fill(this.#bar, this.#summary, this.#age, !isComplete && [this.#running && this.#progress, this.#button]);
    fill(this, this.#bar, this.#problem, content);
  }
}
