// The dialog that downloads a snapshot.

import { failure, fetchFile } from "../lib/api.js";
import { button, errorBox, fill, h, saveFile, warning } from "../lib/dom.js";
import { texts } from "../texts/members.js";
import { nameOf } from "./cluster.js";

/** Offer a snapshot of the voter that has applied the most. Returns a text about the file, if one was saved. */
export function downloadSnapshot({ members }, pageSignal) {
  const [member] = members
    .filter(({ status, is_learner }) => status && !is_learner)
    .sort((one, other) => other.status.applied - one.status.applied);
  const controller = new AbortController();
  const state = h("div", { class: "stack" });
  const download = async () => {
    agree.disabled = true;
    cancel.focus();
    const outcome = await save(member, state, controller.signal);
    if (outcome) dialog.close(outcome);
    agree.disabled = false;
  };
  const agree = button(texts.download, download, { class: "primary" });
  const cancel = button(texts.cancel, () => dialog.close());
  const dialog = h(
    "dialog",
    { "aria-label": texts.snapshotTitle },
    h("h2", {}, texts.snapshotTitle),
    h("p", {}, texts.snapshotEffect(nameOf(member), member.status.size)),
    state,
    h("div", { class: "bar" }, h("span", { class: "gap" }), cancel, agree),
  );
  document.body.append(dialog);
  dialog.showModal();
  pageSignal.addEventListener("abort", () => dialog.close(), { signal: controller.signal });
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      controller.abort();
      dialog.remove();
      resolve(dialog.returnValue || null);
    });
  });
}

/** Download the file, and show the progress or the error in `state`. */
async function save({ id, status }, state, signal) {
  const bar = h("progress", { max: status.size, "aria-label": texts.snapshot });
  const amount = h("p", { class: "hint" }, texts.waiting);
  const onprogress = (size) => ([bar.value, amount.textContent] = [size, texts.received(size)]);
  const name = `snapshot-${new Date().toISOString().replace(/[-:]|\.\d+/g, "")}.db`;
  fill(state, bar, amount);
  try {
    const file = await fetchFile("snapshot", { id }, onprogress, signal);
    saveFile(file, name);
    return texts.snapshotSaved(name, file.size);
  } catch (error) {
    if (failure(error)) fill(state, bar.value ? warning(texts.snapshotBroken) : errorBox(error));
    return null;
  }
}
