// What a user can do with selected keys. `selected` is a sorted list, as selection.py reads it.

import { call, failure, fetchFile, stream } from "../lib/api.js";
import { parseKey, showKey, showShortKey } from "../lib/bytes.js";
import { bar, button, checkbox, codeInput, field, fill, h, openDialog, saveFile } from "../lib/dom.js";
import { revisionIn, revisionInput } from "../lib/query.js";
import { texts } from "../texts/bulk.js";
import { recordedDeletion } from "./deletions.js";
import { ChangeDialog, problemBox, restoreDialog } from "./dialog.js";

export function deleteKeys(selected, ondone) {
  const read = (limits, signal) => stream("plan_delete", { ...limits, selected }, signal);
  new ChangeDialog({ kind: "delete", isReady: true, read, selected }, ondone);
}

/** Make keys and branches as they were at a revision, as `kvorumctl revert` does. */
export function revertKeys(selected, revision) {
  const read = (fields, signal) => stream("plan_revert", { ...fields, selected, revision }, signal);
  restoreDialog("restore", [h("p", {}, texts.aboutRevert(revision))], read);
}

/** Restore all keys below a prefix of the deletion that has removed a key in a revision. */
export function restoreDeletion(prefix, key, revision) {
  const known = recordedDeletion(key, revision) ?? { first: revision, last: revision };
  const [first, last] = [revisionInput(""), revisionInput("")];
  [first.value, last.value, first.required, last.required] = [known.first, known.last, true, true];
  const overwrites = h("input", { type: "checkbox" });
  const read = (fields, signal) => {
    const span = { first: revisionIn(first.value), last: revisionIn(last.value) };
    // The recorded selection leaves out what other clients have deleted between the recorded parts.
    const bounds = span.first === known.first && span.last === known.last ? known : {};
    const more = { ...bounds, ...span, prefix, overwrites: overwrites.checked };
    return stream("plan_restore", { ...fields, ...more }, signal);
  };
  const inputs = [
    h("p", {}, texts.aboutDeletion(prefix && showShortKey(prefix))),
    bar(field(texts.fromRevision, first), field(texts.toRevision, last)),
    checkbox(texts.overwrites, overwrites),
  ];
  restoreDialog("restore", inputs, read);
}

/** Copy or rename keys, as `kind` says. The user replaces the branch that has them all. */
export function copyKeys(kind, selected, separator, ondone) {
  const source = sharedBranch(selected, separator);
  const [from, to] = selected.length === 1 && !selected[0].is_branch ? texts.names : texts.prefixes;
  const target = codeInput({ value: showKey(source) });
  const overwrites = h("input", { type: "checkbox" });
  const inputs = [
    h(
      "div",
      { class: "field" },
      h("span", {}, from),
      h("p", { class: "code" }, showShortKey(source) || h("em", {}, texts.noPrefix)),
    ),
    field(to, target),
    checkbox(texts.overwrites, overwrites),
  ];
  let names;
  const read = (limits, signal) => {
    names = { source, target: parseKey(target.value), renames: kind === "rename" };
    return stream("plan_copy", { ...limits, ...names, selected, overwrites: overwrites.checked }, signal);
  };
  const hasTarget = ({ key, is_branch }) => is_branch && names.target.startsWith(key);
  const notes = () => (selected.some(hasTarget) ? [texts.isInside] : []);
  new ChangeDialog({ kind, inputs, notes, read }, ondone);
  target.select();
}

function sharedBranch(selected, separator) {
  const [first, last] = [selected[0].key, selected.at(-1).key];
  if (selected.length === 1) return first;
  let length = 0;
  while (length < first.length && first[length] === last[length]) length++;
  const at = first.slice(0, length).lastIndexOf(separator);
  return at < 0 ? "" : first.slice(0, at + separator.length);
}

/** Save the keys of a revision as a file. 0 is now. */
export async function exportKeys(selected, revision) {
  const size = h("p", {}, texts.loading);
  const content = h("div", { class: "stack" }, size, h("progress", { "aria-label": texts.exportTitle }));
  const leave = button(texts.cancel, () => dialog.close());
  const { dialog, closed } = openDialog(texts.exportTitle, content, leave, { class: "bulk" });
  try {
    revision ||= (await call("export_revision", { selected }, closed)).revision;
    const file = await fetchFile("export", { selected, revision }, (bytes) => fill(size, texts.bytes(bytes)), closed);
    const [, count] = /"count":(\d+)}\n$/.exec(await file.slice(-40).text());
    saveFile(file, texts.exportName(revision));
    const result = h("p", { role: "alert" }, texts.exported(Number(count), revision, file.size));
    fill(content, result, h("p", { class: "hint" }, texts.aboutFormat));
  } catch (error) {
    if (failure(error))
      fill(content, problemBox(error.kind === "offline" ? { kind: "cut", message: error.message } : error));
  }
  leave.textContent = texts.close;
}
