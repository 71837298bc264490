// The texts about many keys: selection, export, import, copy, rename and deletion.

import { bytes, texts as common, counted, number } from "./common.js";

const keys = (count) => counted(count, "key");
const change = (verb, done) => ({
  opens: `${verb}…`,
  title: `${verb} keys`,
  action: (count) => `${verb} ${keys(count)}`,
  done,
});

export const texts = {
  ...common,

  // The selection
  select: "Select",
  howToSelect: "In the tree, Space selects a row, Shift a range, and Ctrl-A all keys.",
  all: "All keys",
  allBelowPrefix: "Whole prefix",
  selected: (count, branches) =>
    [branches && `${number(branches)} ${branches === 1 ? "branch" : "branches"}`, count && keys(count)]
      .filter(Boolean)
      .join(", ") || "None selected",
  changes: {
    copy: change("Copy", "Copied"),
    rename: change("Rename", "Renamed"),
    delete: change("Delete", "Deleted"),
    import: change("Import", "Imported"),
    restore: change("Restore", "Restored"),
    undo: { ...change("Revert", "Reverted"), title: "Undo this change" },
  },

  // The preview
  names: ["Old name", "New name"],
  prefixes: ["Old prefix", "New prefix"],
  noPrefix: "none",
  overwrites: "Overwrite keys that exist",
  preview: "Preview",
  reading: "Reading the keys. Nothing is written yet.",
  /** In the order of the preview. */
  keyGroups: {
    large: "Probably too large for --max-request-bytes",
    reset: "To overwrite",
    loses_lease: "Of these, detached from their present lease",
    delete: "To delete",
    leased: "Of these, with a lease",
    restore: "To create",
    original: "Originals to delete",
    keeps_lease: "To expire with the lease of the original",
    permanent: "Never to expire, because their lease has ended",
    exists: "Skipped, because they exist",
    unchanged: "Skipped, because they have this value",
    lease_gone: "Skipped, because their lease has ended",
    changed: "Skipped, because they have changed since the preview",
    changed_since: "Skipped, because they have changed since",
    too_large: "Skipped, because they exceed --max-request-bytes",
  },
  rowKinds: {
    reset: "Overwrite",
    delete: "Delete",
    restore: "Create",
    exists: "Exists",
    unchanged: "Same",
    lease_gone: "No lease",
    changed: "Changed",
    changed_since: "Skip",
    too_large: "Too large",
  },
  listed: "List",
  columns: ["Key", "Before", "After", "Change"],
  noKey: "no key",
  emptyValue: "empty",
  compare: "Compare",
  hasChanged: "This key has changed since the preview.",
  restoresExpired: "Also restore keys whose lease has ended, never to expire",
  revertsChanged: "Also revert keys that have changed since, and lose those changes",
  damagedLink: "the link is incomplete; copy all of it",
  mayBePart: ({ first, last, count }) =>
    `This may be only a part of a deletion. The revisions ${first} to ${last} have deleted ${counted(count, "more key")}. ` +
    "To restore those, too, enter these revisions above.",
  aboutRevert: (revision) =>
    `The selection returns to revision ${revision}. Keys that were created in its branches since then are deleted.`,
  aboutDeletion: (prefix) =>
    `This restores the keys that these revisions have deleted${prefix && `, as far as they begin with ${prefix}`}. ` +
    "If a script or another browser made the deletion in parts, enter the revisions of all of them.",
  fromRevision: "From revision",
  toRevision: "To revision",
  amount: (count, size) => `${keys(count)}, ${bytes(size)}`,
  tooManyKeys: "the page cannot keep this many keys; select fewer",
  isInside: "The new prefix is inside the selection. Keys that are already there are included, too.",
  nothingToDo: "There is nothing to write.",
  oneTransaction: "This is one transaction. A key that has changed since this preview is skipped.",
  oneUnlessChanged:
    "This is one transaction, unless a client first writes among these keys. It then takes several, and spares the written keys.",
  manyTransactions: (count) =>
    `This takes ${number(count)} transactions, and clients see the states between them. A key that has changed since this preview is skipped.`,

  // The report
  undo: "Undo…",
  progress: (verb, done, all) => `${verb} ${done === all ? "" : `${number(done)} of `}${keys(all)}`,
  doneByOthers: (count) => `Another client had already done this for ${keys(count)}.`,
  wasSplit:
    "Keys were changed or created here since the preview. They were spared, so the deletion took several transactions.",
  deletedIn: ({ first, last }) => `The transactions of this deletion are among the revisions ${first} to ${last}.`,
  undoLink: "this link",
  howToUndo: (link) => ["To undo this later, keep ", link, ". It works until a compaction removes the old values."],
  parts: { done: "Done", unknown: "Unknown", notDone: "Not done" },
  part: (title, count) => `${title}: ${keys(count)}`,
  advice: {
    compacted:
      "A compaction has removed the values that this needs. If the cluster has an archive, kvorumctl revert --archive-url can read older ones.",
    cut: "The export has ended early, and no file was saved. A compaction can cause that. Try again.",
    file: "Choose the file. If it has changed since you chose it, choose it again.",
    invalid: "This change is not possible.",
    uncertain:
      "There was no confirmation. Continue finds out which keys are written, and writes no key twice.",
    login: "You are no longer logged in. Close this, and log in again.",
  },

  // Files
  export: "Export",
  exportTitle: "Export keys",
  exported: (count, revision, size) => `Exported ${keys(count)} as of revision ${revision} (${bytes(size)}).`,
  exportName: (revision) => `keys-${revision}.jsonl`,
  aboutFormat:
    "The file has a line for each key, as from kvorumctl export --text. You can edit its text, and Import reads it.",
  byHand: "A file written by hand looks like this. Every value needs quotes, even a number.",
  example: '{"text": {\n  "app/color": "blue",\n  "app/port": "8080"\n}}',
  file: "File from an export, from etcdctl get -w json, or written by hand",
  noFile: "No file is chosen",
  repeatsKey: (key) => `the file repeats the key ${key} with another value`,
  encoding: "Encoding",
  encodings: { "": "As the file says", text: "Text", base64: "Base64" },
  leasedKeys: "Keys that had a lease",
  leasedChoices: { "": "Refuse the file", skip: "Leave them out", permanent: "Import them, never to expire" },
  acceptsPartial: "Accept a partial file",
  acceptsEmptyValues: "Accept missing values as empty",
  leasedAreSkipped: (count) => `Left out because of a lease: ${keys(count)}.`,
};
