// Keeps a page up to date through a stream, and shows whether that works.

import { texts } from "../texts/common.js";
import { DataAge } from "./age.js";
import { call, failure, stream } from "./api.js";
import { fill, h, prose } from "./dom.js";
import { sleep, whileVisible } from "./schedule.js";

/** The pause after a stream has ended. */
const RETRY_MS = 3000;
/** The wait for a repeated call after which its page is no longer live. A stream may be silent as long. */
const OVERDUE_MS = 15_000;

/** A line that says whether the page is live, and if it is not, how old its content is. */
export class LiveStatus extends HTMLElement {
  #words = h("span");
  #text = "";
  /** The time of the last message, or null before the first. */
  updatedAt = null;
  #age = new DataAge();

  /** Show a key of `texts.states`. */
  show(state, reason = "") {
    const text = texts.states[state] + (reason && `: ${reason}`);
    this.role = "status";
    this.dataset.state = state;
    // A screen reader announces each assignment.
    if (this.#text !== text) fill(this.#words, prose((this.#text = text)));
    this.#age.show(["live", "busy"].includes(state) ? null : this.updatedAt);
    fill(this, this.#words, this.#age);
  }
}

customElements.define("live-status", LiveStatus);

/**
 * Pass the messages of a stream to `receive` while the page is visible, and open it again after a failure.
 * Each attempt reads `fields` again, or calls it if it is a function. `onerror` gets each CallError.
 */
export function follow(name, fields, receive, status, signal, onerror = () => {}) {
  whileVisible(async (visible) => {
    status.show("connecting");
    while (!visible.aborted) {
      try {
        for await (const message of stream(name, typeof fields === "function" ? fields() : fields, visible)) {
          status.updatedAt = Date.now();
          if (status.dataset.state !== "busy") status.show("live");
          receive(message);
        }
      } catch (error) {
        if (!failure(error)) return;
        status.show("stopped", error.message);
        onerror(error);
      }
      await sleep(RETRY_MS, visible);
    }
  }, signal);
}

/** Return the answer to a read, or null. It is repeated while nothing responds. `onerror` gets each CallError. */
export async function callPatiently(name, fields, signal, onerror) {
  for (;;) {
    try {
      return await call(name, fields, signal);
    } catch (error) {
      if (failure(error)) onerror(error);
      if (!["unavailable", "offline"].includes(error.kind)) return null;
    }
    do await sleep(RETRY_MS, signal);
    while (document.hidden && !signal.aborted);
  }
}

/** Do the same as `follow` with a call that is repeated after each pause. */
export function repeat(name, fields, pauseMs, receive, status, signal, onerror) {
  whileVisible(async (visible) => {
    status.show("connecting");
    while (!visible.aborted) {
      const overdue = setTimeout(() => status.show("stopped", texts.silent), OVERDUE_MS);
      try {
        receive(await call(name, fields, visible));
        status.updatedAt = Date.now();
        status.show("live");
      } catch (error) {
        if (!failure(error)) return;
        status.show("stopped", error.message);
        onerror(error);
        if (error.kind === "denied") return; // each attempt would be a line in the audit log
      } finally {
        clearTimeout(overdue);
      }
      await sleep(pauseMs, visible);
    }
  }, signal);
}
