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
    too_large: "Probably too large for --max-request-bytes",
    overwritten: "To overwrite",
    loses_lease: "Of these, detached from their present lease",
    skipped: "Skipped, because they exist",
    deleted: "To delete",
    leased: "Of these, with a lease",
    created: "To create",
    keeps_lease: "To expire with the lease of the original",
    unchanged: "Skipped, because they have this value",
  },
  amount: (count, size) => `${keys(count)}, ${bytes(size)}`,
  tooManyKeys: "the page cannot keep this many keys; select fewer",
  isInside: "The new prefix is inside the selection. Keys that are already there are included, too.",
  nothingToDo: "There is nothing to write.",
  oneTransaction: "This is one transaction. It does nothing if a key has changed since this preview.",
  manyTransactions: (count) =>
    `This takes ${number(count)} transactions, and clients see the states between them. It stops at a key that has changed since this preview. Finished transactions are not undone.`,

  // The report
  previewAgain: "Preview again",
  progress: (verb, done, all) => `${verb} ${done === all ? "" : `${number(done)} of `}${keys(all)}`,
  written: ({ batches, first, last }) =>
    `${counted(batches, "transaction")}, ${first === last ? `revision ${first}` : `revisions ${first} to ${last}`}`,
  othersWereGone: "The other keys no longer existed.",
  parts: { done: "Done", unknown: "Unknown, either all or none", notDone: "Not done" },
  part: (title, count) => `${title}: ${keys(count)}`,
  advice: {
    compacted: "A compaction has removed the revision that was being read. Try again with the current keys.",
    conflict: "The last transaction has done nothing. Preview again to see the current keys.",
    cut: "The export has ended early, and no file was saved. A compaction can cause that. Try again.",
    file: "The console cannot read this file. Use kvorumctl import.",
    invalid: "This change is not possible.",
    login: "You are no longer logged in. Close this, and log in again.",
  },

  // Files
  export: "Export",
  exportTitle: "Export keys",
  fileName: (revision) => `keys-${revision}.json`,
  exported: (count, revision, size) => `Exported ${keys(count)} as of revision ${revision} (${bytes(size)}).`,
  aboutExport: "The file has the format of etcdctl get -w json. Import reads it.",
  file: "File from an export, from etcdctl get -w json, or written by hand",
  fileTooLarge: (most) => `the file is larger than ${bytes(most)}`,
  encoding: "Encoding",
  encodings: { "": "As the file says", text: "Text", base64: "Base64" },
  leasedKeys: "Keys that had a lease",
  leasedChoices: { "": "Refuse the file", skip: "Leave them out", permanent: "Import them, never to expire" },
  acceptsPartial: "Accept a partial file",
  acceptsEmptyValues: "Accept missing values as empty",
  leasedAreSkipped: (count) => `Left out because of a lease: ${keys(count)}.`,
};
