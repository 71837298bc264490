// The command for a console that has the user's client certificate. A member's own console has none.

import { texts } from "../texts/common.js";
import { copyButton, h } from "./dom.js";

/** Return a box with the command. An empty `endpoint` is the address of this page. */
export function certificateAdvice(endpoint) {
  const command = texts.consoleCommand(endpoint || location.origin);
  return h(
    "div",
    { class: "notice" },
    h("p", {}, texts.whyCommand),
    h("code", { class: "code" }, command),
    copyButton(texts.copy, command),
  );
}
