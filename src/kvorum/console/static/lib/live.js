// Keeps a page up to date through a stream, and shows whether that works.

import { texts } from "../texts/common.js";
import { failure, stream } from "./api.js";
import { sleep, whileVisible } from "./schedule.js";

/** The pause after a stream has ended. */
const RETRY_MS = 3000;
/** The silence after which a page is not live: three times QUIET_SECONDS of limits.py. */
const SILENT_MS = 15_000;

/** A line that says whether the page is live. */
export class LiveStatus extends HTMLElement {
  #hasSignsOfLife;
  #silence;

  /** `hasSignsOfLife` is for a stream that also has messages while nothing changes. */
  constructor({ hasSignsOfLife = false } = {}) {
    super();
    this.#hasSignsOfLife = hasSignsOfLife;
  }

  /** Show a key of `texts.states`. */
  show(state, reason = "") {
    const text = texts.states[state] + (reason && `: ${reason}`);
    this.role = "status";
    this.dataset.state = state;
    // A screen reader announces each assignment.
    if (this.textContent !== text) this.textContent = text;
    clearTimeout(this.#silence);
    if (this.#hasSignsOfLife && (state === "live" || state === "busy"))
      this.#silence = setTimeout(() => this.show("stopped", texts.silent), SILENT_MS);
  }
}

customElements.define("live-status", LiveStatus);

/**
 * Pass the messages of a stream to `receive` while the page is visible, and open it again after a failure.
 * `fields` returns the fields for each attempt. `onerror` gets each CallError.
 */
export function follow(name, fields, receive, status, signal, onerror = () => {}) {
  whileVisible(async (visible) => {
    status.show("connecting");
    while (!visible.aborted) {
      try {
        for await (const message of stream(name, fields(), visible)) {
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
