// The dialog before each write.

import { callOnce, failure } from "./api.js";
import { showShortKey } from "./bytes.js";
import { bar, button, errorBox, fill, firstClickButton, h } from "./dom.js";
import { findOutcome } from "./outcome.js";
import { texts } from "../texts/common.js";

/**
 * Show what a write will change, and make the call if the user agrees.
 *
 * Returns "written", "conflict" or "cancelled" when the dialog is closed. `fields` may be a function, for a
 * dialog with inputs. `onanswer` gets the answer. `isRepeatable` says that a second call cannot do the change
 * twice, for example because it compares a revision. `isReady` runs before the call, and may return false after
 * it has added something to the dialog that the user must see first.
 */
export function confirmWrite(
  name,
  fields,
  { title, action, content, isDanger = false, isRepeatable = true, onanswer, isReady },
) {
  let outcome = "cancelled";
  const write = async () => {
    if (![...dialog.querySelectorAll("input")].every((input) => input.reportValidity())) return;
    [agree.disabled, cancel.disabled, agree.textContent] = [true, true, texts.waiting];
    fill(problem);
    if (isReady && !(await isReady())) {
      [agree.disabled, cancel.disabled, agree.textContent] = [false, false, action];
      return cancel.focus();
    }
    const [agreed, sentAt] = [{ ...(typeof fields === "function" ? fields() : fields) }, performance.now()];
    const error = await callOnce(name, agreed)
      .then(onanswer)
      .then(() => null, failure);
    if (!error || error.kind === "conflict") outcome = error ? "conflict" : "written";
    dialog.classList.add("uncertain"); // the check may find that the login has ended
    const found = await findOutcome(name, agreed, error, sentAt);
    if (found) return showFound(found);
    [agree.disabled, cancel.disabled, agree.textContent] = [outcome !== "cancelled", false, action];
    if (!error || ["login", "access"].includes(error.kind)) return dialog.close();
    // The page cannot tell whether a call without an answer has reached the console.
    const isUncertain = ["offline", "uncertain"].includes(error.kind) && !error.isUnsent;
    const kind = !isUncertain ? error.kind : isRepeatable ? "uncertain" : "unknown_outcome";
    agree.disabled ||= kind === "unknown_outcome";
    dialog.classList.toggle("uncertain", isUncertain); // it then stays open if the login ends
    fill(problem, errorBox({ kind, message: error.message }));
    cancel.textContent = texts.close;
    cancel.focus();
  };
  const showFound = (found) => {
    outcome = ["written", "overwritten"].includes(found) ? "written" : "conflict";
    [agree.hidden, cancel.disabled, cancel.textContent] = [true, false, texts.close];
    const look = outcome === "written" ? "notice good" : "notice bad";
    fill(problem, h("p", { class: look, role: "alert" }, texts.lostResponse[found]));
    cancel.focus();
  };
  const agree = firstClickButton(action, write, { class: isDanger ? "primary danger" : "primary" });
  const cancel = button(texts.cancel, () => dialog.close());
  const problem = h("div");
  const onkeydown = (event) => {
    if (event.key !== "Enter" || event.isComposing) return;
    const confirms = !isDanger && event.target.matches("input");
    // A key that repeats may be the one that has opened the dialog.
    if (confirms || event.repeat) event.preventDefault();
    if (confirms && !event.repeat) agree.click();
  };
  const dialog = h(
    "dialog",
    { "aria-label": title, onkeydown, oncancel: (event) => cancel.disabled && event.preventDefault() },
    h("h2", {}, title),
    fields.key !== undefined && h("p", { class: "code" }, showShortKey(fields.key, 600)),
    content,
    problem,
    bar(h("span", { class: "gap" }), cancel, agree),
  );
  document.body.append(dialog);
  dialog.showModal();
  (dialog.querySelector("input, select") ?? (isDanger ? cancel : agree)).focus();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      // A write that was sent cannot be cancelled. Browsers close a dialog anyway at the second Escape.
      if (cancel.disabled) return dialog.showModal();
      dialog.remove();
      resolve(outcome);
    });
  });
}
