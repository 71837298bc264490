// What the pages of leases and of locks share.

import { DataAge } from "../lib/age.js";
import { showShortKey } from "../lib/bytes.js";
import { Component, errorBox, fill, h, redraw } from "../lib/dom.js";
import { follow } from "../lib/live.js";
import { link } from "../lib/router.js";
import { texts } from "../texts/leases.js";

/** Shows a stream of polling.py that has the `times` of leases. `draw` returns elements for its other fields. */
export class TimedView extends Component {
  #source;
  #state = {};
  #age = new DataAge(texts.partsUpdatedAgo);

  /** `source` has the `name` and `fields` of the call, a `status`, `draw`, and the advice `whyDenied`. */
  constructor(source) {
    super();
    this.#source = source;
  }

  start() {
    const { name, fields, status, whyDenied } = this.#source;
    const fail = (error) => fill(this, errorBox(error, error.kind === "denied" && h("p", {}, whyDenied)));
    status.updatedAt = null;
    fill(this, h("p", { class: "loading" }, texts.loading));
    follow(name, fields, (changes) => this.#receive(changes), status, this.signal, fail);
  }

  #receive(changes) {
    const { times, age_seconds: age } = Object.assign(this.#state, changes);
    if (Object.keys(changes).some((name) => !["times", "age_seconds"].includes(name)))
      redraw(this, this.#age, this.#source.draw(this.#state));
    this.#age.show(age ? Date.now() - 1000 * age : null);
    for (const element of this.querySelectorAll(".countdown"))
      showTime(element, times[element.dataset.lease]);
  }
}

customElements.define("timed-view", TimedView);

/** Return an element in which a TimedView shows the time of a lease. */
export function countdown(id) {
  return h(
    "span",
    { class: "countdown", role: "timer", "data-lease": id },
    h("span"),
    h("span", { class: "hint" }),
  );
}

function showTime(element, time) {
  element.style.setProperty("--left", `${time ? (100 * time.remaining) / time.ttl : 0}%`);
  element.firstChild.textContent = time ? texts.duration(time.remaining) : texts.ended;
  element.lastChild.textContent = time ? texts.ofGranted(time.ttl) : "";
}

export function leaseLink(lease) {
  return link({ page: "leases", lease }, { class: "code id" }, lease);
}

/** Return the text for a key or value of which the page may have only the beginning. */
export function showHead({ head, size }) {
  return showShortKey(head, 120) + (head.length < size ? "…" : "");
}

/** Return the route to such a key. */
export function routeToKey({ head, size }) {
  return head.length < size ? { page: "keys", prefix: head, key: "" } : { page: "keys", key: head };
}
