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
  const write = async () => {
    [agree.disabled, cancel.disabled, agree.textContent] = [true, true, texts.waiting];
    fill(problem);
    const error = await call(name, fields).then(() => null, failure);
    if (!error || error.kind === "conflict") outcome = error ? "conflict" : "written";
    [agree.disabled, cancel.disabled, agree.textContent] = [outcome !== "cancelled", false, action];
    if (!error || ["login", "access"].includes(error.kind)) return dialog.close();
    // The page cannot tell whether a call without an answer has reached the console.
    fill(problem, errorBox(error.kind === "offline" ? { kind: "uncertain", message: error.message } : error));
    cancel.textContent = texts.close;
    cancel.focus();
  };
  const agree = button(action, write, { class: isDanger ? "primary danger" : "primary" });
  const cancel = button(texts.cancel, () => dialog.close());
  const problem = h("div");
  // The key that has opened the dialog may still be down.
  const onkeydown = (event) => event.repeat && event.key === "Enter" && event.preventDefault();
  const dialog = h(
    "dialog",
    { "aria-label": title, onkeydown, oncancel: (event) => cancel.disabled && event.preventDefault() },
    h("h2", {}, title),
    h("p", { class: "code" }, showShortKey(fields.key, 600)),
    content,
    problem,
    h("div", { class: "bar" }, h("span", { class: "gap" }), cancel, agree),
  );
  document.body.append(dialog);
  dialog.showModal();
  (isDanger ? cancel : agree).focus();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      // A write that was sent cannot be cancelled. Browsers close a dialog anyway at the second Escape.
      if (cancel.disabled) return dialog.showModal();
      dialog.remove();
      resolve(outcome);
    });
  });
}
