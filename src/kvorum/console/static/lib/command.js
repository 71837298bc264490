// Commands for the user's shell. They name the cluster of the page, because a default may be another one.

import { texts } from "../texts/common.js";
import { copyButton, h } from "./dom.js";
import { about } from "./permissions.js";

/** Return an element with a command of kvorumctl, which has the endpoints, TLS flags and user. */
export function command(words) {
  return h("code", { class: "code" }, `${about.kvorumctl} ${words}`);
}

/** Return a box with the command for a console that has the user's client certificate.
 * An empty `endpoint` is the address of this page. */
export function certificateAdvice(endpoint) {
  const text = texts.consoleCommand(endpoint || location.origin);
  return h(
    "div",
    { class: "notice" },
    h("p", {}, texts.whyCommand),
    h("code", { class: "code" }, text),
    copyButton(texts.copy, text),
  );
}
