import { number } from "./common.js";
import { texts as values } from "./values.js";

export const texts = {
  ...values,

  // The tree
  separator: "Separator",
  noKeys: "No keys",
  noKeysYet: "Keys appear here when a client writes them. Try:",
  example: "put app/colour red",
  noKeysBelowPrefix: "No key begins with this prefix.",
  noKeysThen: "There were no such keys at this revision.",
  storedBytes: (current, history) => `Keys and values: ${current}${history ? `. History: ${history}` : ""}`,
  sizesUpdatedAgo: (seconds) => `Sizes updated ${values.duration(seconds)} ago`,
  draft: "draft",
  showFirst: "Go to the first rows",
  showEarlier: "Show earlier rows",
  import: "Import…",
  showPast: "As of…",
  mayRead: (user) => `${user} may read:`,
  keyRange: (start, end) => (end ? `from ${start} to before ${end}` : `from ${start} on`),
  otherUser: "Log in as another user",

  // One key
  back: "‹ Keys",
  noKeyChosen: "No key is open",
  chooseKey:
    "Choose a key to see its value and history. The arrow keys move through the tree, and Space selects.",
  noSuchKey: "This key does not exist",
  whyNoSuchKey: "It appears here as soon as a client writes it.",
  wasDeleted: "This key was deleted",
  restoreLast: "Restore the value that was shown last",
  mayBeOutdated: "What is shown below was read earlier, and may be out of date.",
  version: "Version",
  changedAt: "Changed in revision",
  createdAt: "Created in revision",

  // The history
  history: "History",
  versionNumber: (version) => `Version ${number(version)}`,
  current: "current",
  deletion: "Deleted",
  compareWith: "Compare with",
  currentValue: "the current value",
  wholeValue: "nothing: show the value",
  versionAt: ({ version, mod_revision }) => `version ${number(version)}, revision ${mod_revision}`,
  changesBetween: (older, newer) => `Changes from revision ${older} to revision ${newer}`,
  searchVersions: "Look for deleted versions",
  readingRevision: (revision) => `Reading back from revision ${revision}…`,
  historyIsComplete: "The key has no earlier versions.",
  noneSinceCompaction: "The key has no earlier versions since the last compaction.",
  newerVersions: "There are newer versions. They appear when you close the chosen one.",
  olderVersions: "Show older versions",
  olderAreCompacted: "A compaction has removed the older versions.",

  // Changes
  deleteTitle: "Delete this key?",
  restore: "Restore",
  restoreTitle: (version) => `Restore version ${number(version)}?`,
  losesLease: "The key had a lease. The restored key has no lease, so it will not expire.",
  format: "Format",
  goToProblem: "Go there",
  noLongerJson: "The old value is JSON, but the new one is not.",
  notText: "The text editor cannot show these bytes.",
  outdatedEdit: (opened, now) =>
    `This editor began with version ${number(opened.version)}. The key ` +
    (now ? `is now at version ${number(now.version)} (revision ${now.mod_revision}).` : "has been deleted."),
  editNewest: "Edit the current value",
  savedAs: (version) => `The value is saved as version ${number(version)}.`,
  keyIsEmpty: "The key is empty. Type its name.",
  keyExists: "This key exists already. Choose another name, or open the key and edit it.",
  changedMeanwhile:
    "The key has changed. Your edit is kept. Review it again to compare it with the new value.",
  deletedMeanwhile:
    "The key was deleted. Your edit is kept. If you save it, it creates the key again, without a lease.",
};
