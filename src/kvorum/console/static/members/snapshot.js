import { failure, fetchFile } from "../lib/api.js";
import { button, errorBox, fill, h, openDialog, saveFile, warning } from "../lib/dom.js";
import { texts } from "../texts/members.js";
import { nameOf } from "./cluster.js";

/**
 * Offer a snapshot of the voter that has applied the most. Returns a text about the file, if one was saved.
 * Without a quorum, or after the member has failed to reach one, the offer is the member's own copy.
 */
export function downloadSnapshot({ members, leader }, pageSignal) {
  const [member] = members
    .filter(({ status, is_learner }) => status && !is_learner)
    .sort((one, other) => other.status.applied - one.status.applied);
  const state = h("div", { class: "stack" });
  const caveat = h("div");
  let isStale = false;
  const offerOwnCopy = () => {
    isStale = true;
    fill(caveat, warning(texts.ownCopyEffect(nameOf(member), member.status.revision)));
    fill(agree, texts.downloadOwnCopy);
  };
  const download = async () => {
    agree.disabled = true;
    cancel.focus();
    const outcome = await save(member, isStale, state, closed);
    if (typeof outcome === "string") dialog.close(outcome);
    else if (outcome?.kind === "unavailable") offerOwnCopy();
    agree.disabled = false;
  };
  const agree = button(texts.download, download, { class: "primary" });
  const cancel = button(texts.cancel, () => dialog.close());
  const effect = h("p", {}, texts.snapshotEffect(nameOf(member), member.status.size));
  const { dialog, closed } = openDialog(texts.snapshotTitle, [effect, state, caveat], [cancel, agree]);
  if (leader === "0") offerOwnCopy();
  pageSignal.addEventListener("abort", () => dialog.close(), { signal: closed });
  return new Promise((resolve) =>
    closed.addEventListener("abort", () => resolve(dialog.returnValue || null)),
  );
}

/** Download the file, and show the progress or the error in `state`. Returns a text, or the error. */
async function save({ id, status }, isStale, state, signal) {
  const bar = h("progress", { max: status.size, "aria-label": texts.snapshot });
  const amount = h("p", { class: "hint" }, texts.waiting);
  const onprogress = (size) => ([bar.value, amount.textContent] = [size, texts.received(size)]);
  const name = `snapshot-${new Date().toISOString().replace(/[-:]|\.\d+/g, "")}${isStale ? "-stale" : ""}.db`;
  fill(state, bar, amount);
  try {
    const file = await fetchFile("snapshot", { id, allow_stale: isStale }, onprogress, signal);
    saveFile(file, name);
    return texts.snapshotSaved(name, file.size) + (isStale ? ` ${texts.ownCopySaved}` : "");
  } catch (error) {
    if (failure(error)) fill(state, bar.value ? warning(texts.snapshotBroken) : errorBox(error));
    return failure(error);
  }
}
