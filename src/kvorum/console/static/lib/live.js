// Keeps a page up to date through a stream, and shows whether that works.

import { texts } from "../texts/common.js";
import { call, failure, stream } from "./api.js";
import { sleep, whileVisible } from "./schedule.js";

/** The pause after a stream has ended. */
const RETRY_MS = 3000;

/** A line that says whether the page is live. */
export class LiveStatus extends HTMLElement {
  /** Show a key of `texts.states`. */
  show(state, reason = "") {
    const text = texts.states[state] + (reason && `: ${reason}`);
    this.role = "status";
    this.dataset.state = state;
    // A screen reader announces each assignment.
    if (this.textContent !== text) this.textContent = text;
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

/** Do the same with a call that is repeated after each pause. */
export function repeat(name, fields, pauseMs, receive, status, signal, onerror) {
  whileVisible(async (visible) => {
    status.show("connecting");
    while (!visible.aborted) {
      try {
        receive(await call(name, fields, visible));
        status.show("live");
      } catch (error) {
        if (!failure(error)) return;
        status.show("stopped", error.message);
        onerror(error);
        if (error.kind === "denied") return; // each attempt would be a line in the audit log
      }
      await sleep(pauseMs, visible);
    }
  }, signal);
}
