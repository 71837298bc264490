// The dialog before each write.

import { call, failure } from "./api.js";
import { showShortKey } from "./bytes.js";
import { button, errorBox, fill, h } from "./dom.js";
import { texts } from "./texts.js";

/**
 * Show what a write will change, and make the call if the user agrees.
 *
 * Returns "written", "conflict" or "cancelled" when the dialog is closed. The user may repeat a failed
 * call: it compares the key's revision, so it cannot be executed twice.
 */
export function confirmWrite(name, fields, { title, action, content, isDanger = false }) {
  let outcome = "cancelled";
  let writing = Promise.resolve();
  const write = async () => {
    agree.disabled = true;
    try {
      await call(name, fields);
      outcome = "written";
      dialog.close();
    } catch (error) {
      // The page cannot tell whether a call without an answer has reached the console.
      fill(
        problem,
        errorBox(failure(error).kind === "offline" ? { kind: "uncertain", message: error.message } : error),
      );
      if (error.kind === "conflict") outcome = "conflict";
      else if (["login", "access"].includes(error.kind)) dialog.close();
      agree.disabled = error.kind === "conflict";
      cancel.textContent = texts.close;
      cancel.focus();
    }
  };
  const agree = button(action, () => (writing = write()), { class: isDanger ? "primary danger" : "primary" });
  const cancel = button(texts.cancel, () => dialog.close());
  const problem = h("div");
  const dialog = h(
    "dialog",
    { "aria-label": title },
    h("h2", {}, title),
    h("p", { class: "code" }, showShortKey(fields.key)),
    content,
    problem,
    h("div", { class: "bar" }, h("span", { class: "gap" }), cancel, agree),
  );
  document.body.append(dialog);
  dialog.showModal();
  (isDanger ? cancel : agree).focus();
  return new Promise((resolve) => {
    dialog.addEventListener("close", async () => {
      dialog.remove();
      await writing;
      resolve(outcome);
    });
  });
}
