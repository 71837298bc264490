// All texts of the pages.

const number = (value) => value.toLocaleString("en");
const counted = (count, word) => `${number(count)} ${word}${count === 1 ? "" : "s"}`;

function bytes(size) {
  const units = ["KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(size) / 10), units.length);
  return power < 1 ? counted(size, "byte") : `${(size / 1024 ** power).toFixed(1)} ${units[power - 1]}`;
}

export const texts = {
  number,
  bytes,

  // The frame
  product: "Kvorum",
  title: (page, endpoint) => `${page} · ${endpoint} · Kvorum`,
  keys: "Keys",
  members: "Members",
  readOnly: "Read-only",
  loading: "Loading…",
  retry: "Try again",
  cancel: "Cancel",
  waiting: "Waiting for the cluster…",
  close: "Close",
  noAccess: "This browser has no access",
  logIn: "Log in",
  logOut: (user) => `Log out ${user}`,
  whyLogIn: "The cluster checks permissions. Use one of its users, as with etcdctl.",
  user: "User",
  password: "Password",

  /** The advice for each kind of error (calls.py). */
  errors: {
    access: "Open the address that kvorum console has printed. It changes with each start.",
    compacted: "A compaction has removed this version.",
    conflict: "This call has changed nothing, because the key is not as it was shown. Close this to see it.",
    denied: "The user has no permission for this.",
    invalid: "The console cannot use this request.",
    login: "The login has failed. Check the user and the password.",
    offline: "The console does not answer. Check that kvorum console is still running.",
    origin: "The console accepts calls only from its own pages. A proxy must pass on the Host header.",
    read_only: "This console cannot change keys.",
    refused: "The cluster has refused the call.",
    unavailable: "The cluster does not answer. Check the endpoints, and look at the members.",
    uncertain: "There was no answer, but the change may have happened. It is safe to try again.",
  },

  // The tree
  prefix: "Prefix",
  allKeys: "all keys",
  separator: "Separator",
  newKey: "New key",
  showMore: "Show more",
  noKeys: "No keys",
  noKeysYet: "Keys appear here as soon as a client writes them.",
  noKeysBelowPrefix: "No key begins with this prefix.",
  mayRead: (user) => `${user} may read:`,
  keyRange: (start, end) => (end ? `from ${start} to before ${end}` : `from ${start} on`),
  otherUser: "Log in as another user",
  states: {
    connecting: "Connecting…",
    live: "Live",
    busy: "Many changes: updated every few seconds",
    stopped: "Not live",
  },

  // One key
  back: "‹ Keys",
  noKeyChosen: "No key is open",
  chooseKey: "Choose a key to see its value and history. The arrow keys move through the tree.",
  noSuchKey: "This key does not exist",
  whyNoSuchKey: "It appears here as soon as a client writes it.",
  wasDeleted: "This key was deleted",
  restoreLast: "Restore the value that was shown last",
  key: "Key",
  value: "Value",
  version: "Version",
  changedAt: "Changed in revision",
  createdAt: "Created in revision",
  size: "Size",
  lease: "Lease",
  form: "Form of the value",
  forms: { json: "JSON", text: "Text", hex: "Hex" },
  emptyValue: "The value is empty.",
  showAll: "Show the whole value",
  copy: "Copy",
  copied: "Copied",
  notCopied: "The browser has refused",
  download: "Download",

  // The history
  history: "History",
  versionNumber: (version) => `Version ${number(version)}`,
  revisionNumber: (revision) => `revision ${revision}`,
  current: "current",
  since: (version) => `Changes from version ${number(version)} to the current value`,
  olderVersions: "Show older versions",
  olderAreCompacted: "A compaction has removed the older versions.",
  difference: "Difference",
  sameValue: "The values are equal.",
  unchangedLines: (count) => counted(count, "unchanged line"),
  moreLines: (count) => `and ${counted(count, "more line")}`,
  omitted: (count) => `[${counted(count, "character")}]`,
  comparedAsJson: "Shown as indented JSON. Spaces and line breaks outside strings are not compared.",
  diffIsCut: "The rest of the difference is too long to show.",

  // Changes
  edit: "Edit",
  delete: "Delete",
  deleteTitle: "Delete this key?",
  restore: "Restore",
  restoreTitle: (version) => `Restore version ${number(version)}?`,
  losesLease: "The key had a lease. The restored key has no lease, so it will not expire.",
  review: "Review and save",
  save: "Save",
  saveTitle: "Save this value?",
  formatJson: "Format JSON",
  notJson: "The value is not a JSON object or array.",
  noLongerJson: "The old value is JSON, but the new one is not.",
  invalidHex: "Write each byte as two hexadecimal digits.",
  notText: "The text editor cannot show these bytes, or would change them.",
  keyIsEmpty: "The key is empty. Type its name.",
  keyExists: "This key exists already. Choose another name, or open the key and edit it.",
  changedMeanwhile:
    "The key has changed. Your edit is kept. Review it again to compare it with the new value.",
  deletedMeanwhile:
    "The key was deleted. Your edit is kept. If you save it, it creates the key again, without a lease.",

  // Members
  ledBy: (name) => `The leader is ${name}`,
  noLeader: "No leader answers",
  answering: (count, total) =>
    `${count} of ${counted(total, "member")} ${total === 1 ? "answers" : "answer"}.`,
  roles: { leader: "Leader", follower: "Follower", learner: "Learner", silent: "No status" },
  unnamed: "New member",
  id: "ID",
  clientUrls: "Client URLs",
  peerUrls: "Peer URLs",
  release: "Release",
  term: "Term",
  applied: "Applied index",
  appliedEntries: (index, behind) => number(index) + (behind ? ` (${number(behind)} behind)` : ""),
  revision: "Revision",
  database: "Database",
  databaseSize: (size, inUse) => `${bytes(size)} (${bytes(inUse)} in use)`,
};
