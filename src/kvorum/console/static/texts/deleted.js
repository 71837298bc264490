import { counted, number } from "./common.js";
import { texts as keys } from "./keys.js";

export const texts = {
  ...keys,

  about: "A deleted key stays in the history until a compaction. The newest deletions come first.",
  until: "Up to revision",
  list: "List",
  deletedIn: "Deleted in",
  lastValue: "Last value",
  summary: (count, first, last, oldest) =>
    (first <= last ? `${counted(count, "deletion")} in revisions ${first} to ${last}. ` : "") +
    (oldest > 1 ? `The history is compacted up to revision ${oldest}.` : "The history was never compacted."),
  existsAgain: "Exists again",
  neverStored: "created by the same transaction",
  manyKeys: (shown, count) =>
    `This revision deleted ${counted(count, "key")}${shown < count ? `, of which the list has ${number(shown)}` : ""}. `,
  restoreAll: "Restore the whole deletion…",
  restoreRevision: (count) => `Restore these ${counted(count, "key")}…`,
  noDeletions: "No deleted keys",
  whyNoDeletions: "This part of the history has no deletion of a key with this prefix.",
  restoreKey: "Restore this key?",
  notInHistory: "the history no longer has this value",
};
