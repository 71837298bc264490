// The watch page (events.py). A pause ends the stream, and the next one continues after the last revision.

import { parseKey, showKey } from "../lib/bytes.js";
import { button, codeInput, Component, field, fill, h, pageHeading } from "../lib/dom.js";
import { follow, LiveStatus } from "../lib/live.js";
import { KeptResults, prefixError, queryForm, revisionIn, revisionInput } from "../lib/query.js";
import { texts } from "../texts/watch.js";
import { EventList } from "./event-list.js";

const watches = new KeptResults();

export default class WatchPage extends Component {
  #prefix = codeInput({ placeholder: texts.allKeys });
  #from = revisionInput(texts.now);
  #status = h("span");
  #content = h("div");

  start() {
    const changes = () => ({ prefix: parseKey(this.#prefix.value), from: this.#from.value });
    const form = queryForm(
      texts.watch,
      changes,
      field(texts.prefix, this.#prefix),
      field(texts.from, this.#from),
    );
    watches.renewOnSubmit(this);
    fill(this, pageHeading(texts.pages.watch, texts.about, this.#status), form, this.#content);
  }

  /** Continue the last watch with this question, unless the form asks for a new one. */
  show(route) {
    const from = revisionIn(route.from);
    this.#prefix.value = showKey(route.prefix);
    this.#from.value = from || "";
    const watch = watches.of([route.prefix, from], () => new PrefixWatch(route.prefix, from));
    fill(this.#status, watch.status);
    fill(this.#content, watch);
  }
}

/** The rows of one question. It follows the stream while it is in the document, unless it is paused. */
class PrefixWatch extends Component {
  status = new LiveStatus();
  #pauseButton = button(texts.pause, () => (this.#running ? this.#pause() : this.#resume()));
  #problem = h("div");
  #list = new EventList(this.#pauseButton);
  /** The fields of the next stream. */
  #fields;
  /** Null during a pause. */
  #running = new AbortController();
  /** Messages without `busy` that must come before the page is live again. Each sample begins with one. */
  #doubts = 0;

  constructor(prefix, from) {
    super();
    // Revision 1 has no events.
    this.#fields = { prefix, after: from && Math.max(from - 1, 1), replay: from > 0 };
    this.#list.clear();
    fill(this, this.#problem, this.#list);
  }

  start() {
    if (this.#running || this.#problem.hasChildNodes()) this.#resume();
  }

  #resume() {
    this.#running?.abort();
    [this.#running, this.#doubts] = [new AbortController(), 0];
    this.#pauseButton.textContent = texts.pause;
    fill(this.#problem);
    const signal = AbortSignal.any([this.signal, this.#running.signal]);
    const onerror = (error) => {
      if (error.kind !== "denied") return;
      this.#pause();
      fill(this.#problem, prefixError(error, this.signal));
    };
    follow("events", this.#fields, (message) => this.#receive(message), this.status, signal, onerror);
  }

  #pause(reason) {
    this.#running.abort();
    this.#running = null;
    this.#pauseButton.textContent = texts.resume;
    this.status.show("paused", reason);
  }

  #receive(message) {
    this.#fields.after = message.after;
    this.#fields.has_events ||= message.events?.length > 0;
    this.#list.add(message);
    if (message.gap) return;
    if (message.busy && this.#fields.replay) return this.#pause(texts.moreFollow);
    this.#doubts = message.busy ? 2 : Math.max(this.#doubts - 1, 0);
    this.status.show(this.#doubts ? "busy" : "live");
  }
}

customElements.define("prefix-watch", PrefixWatch);
