// The texts of the frame, and those that several pages use. This folder has all texts of the console.

export const number = (value) => value.toLocaleString("en");
export const counted = (count, one, several = `${one}s`) => `${number(count)} ${count === 1 ? one : several}`;

const BYTE_UNITS = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];

/** Return a size in powers of 1000, as etcdctl, kvorumctl and the doctor's findings do (base/golang.py). */
export function bytes(size) {
  if (size < 10) return `${Math.round(size)} B`;
  const power = BYTE_UNITS.findLastIndex((_, at) => size >= 1000 ** at);
  const value = Math.round((size / 1000 ** power) * 10) / 10;
  // Go and Python round a half to the even number.
  const whole = value % 1 === 0.5 ? 2 * Math.round(value / 2) : Math.round(value);
  return `${value < 10 ? value.toFixed(1) : whole} ${BYTE_UNITS[power]}`;
}

// All times are in UTC, as in the members' logs and in kvorumctl. These functions take milliseconds since 1970.
const inUtc = (time, start, end) =>
  `${new Date(time).toJSON()?.slice(start, end).replace("T", " ") ?? "?"} UTC`;
export const moment = (time) => inUtc(time, 0, 19);
/** Return the time without its date, for what happens now. */
export const timeOfDay = (time, precision = "seconds") =>
  inUtc(time, 11, { minutes: 16, seconds: 19, milliseconds: 23 }[precision]);

const TIME_UNITS = [
  ["d", 86_400],
  ["h", 3600],
  ["min", 60],
  ["s", 1],
];

/** Return a time in its two largest units. */
function duration(seconds) {
  if (seconds < 100) return `${seconds} s`;
  const [[large, size], [small, smallSize]] = TIME_UNITS.filter(([, size]) => size <= seconds);
  const rest = Math.floor((seconds % size) / smallSize);
  return `${number(Math.floor(seconds / size))} ${large}${rest ? ` ${rest} ${small}` : ""}`;
}

export const texts = {
  number,
  bytes,
  duration,
  moment,

  // The frame
  product: "Kvorum",
  title: (page, endpoint) => `${page} · ${endpoint} · Kvorum`,
  groups: { diagnosis: "Diagnosis", data: "Data", coordination: "Coordination", cluster: "Cluster" },
  pages: {
    overview: "Overview",
    clients: "Clients",
    slow: "Slow requests",
    audit: "Audit log",
    keys: "Keys",
    search: "Search",
    deleted: "Deleted keys",
    watch: "Watch",
    transaction: "Transaction",
    v2: "v2 keys",
    leases: "Leases",
    locks: "Locks",
    members: "Members",
    raft: "Raft",
    charts: "Charts",
    users: "Users",
  },
  cluster: "Cluster",
  theme: "Theme",
  themes: { auto: "Auto theme", light: "Light", dark: "Dark" },
  needsKvorum: "Needs Kvorum",
  readOnly: "Read-only",
  loading: "Loading…",
  retry: "Try again",
  cancel: "Cancel",
  waiting: "Waiting for the cluster…",
  close: "Close",
  noAccess: "This browser has no access",
  logIn: "Log in",
  logOut: (user) => `Log out ${user}`,
  whyCommand:
    "This console cannot act as the user of your client certificate. For that, run this on your machine, with your own files:",
  consoleCommand: (endpoint) =>
    `kvorum console --endpoints ${endpoint} --cacert ca.crt --cert client.crt --key client.key`,
  whyLogIn: "Authentication is enabled. Log in as a user of the cluster, as with etcdctl.",
  noQuorumTitle: "No quorum.",
  whyNoQuorum:
    "The members that the console uses have been without a leader for longer than an election takes, so writes, current reads and logins fail.",
  quorumSteps: "The overview has the next steps.",
  user: "User",
  password: "Password",

  // Several pages
  key: "Key",
  keys: "Keys",
  value: "Value",
  prefix: "Prefix",
  name: "Name",
  size: "Size",
  lease: "Lease",
  now: "now",
  delete: "Delete",
  rowActions: "Actions",
  andMore: (count) => `and ${number(count)} more`,
  allKeys: "all keys",
  permittedPrefixes: "The user may read these prefixes:",
  progress: "Progress",
  stop: "Stop",
  continue: "Continue",
  revision: "Revision",
  revisionNumber: (revision) => `revision ${revision}`,
  previousPart: "Previous",
  nextPart: "Next",
  part: (name, start, count, total) =>
    `${name} ${number(start + 1)}–${number(start + count)} of ${number(total)}`,
  showMore: "Show more",
  copy: "Copy",
  copied: "Copied",
  notCopied: "The browser refused to copy",
  download: "Download",
  states: {
    connecting: "Connecting…",
    live: "Live",
    busy: "Many changes: updated less often",
    stopped: "Not live",
    paused: "Paused",
  },
  updatedAgo: (seconds) => `Updated ${duration(seconds)} ago`,
  /** The state of a member that does not respond, on all pages. It may be dead, or only cut off. */
  unreachable: "Unreachable",
  silent: "the console does not respond",

  // Drafts
  discardTitle: "Discard your changes?",
  unsaved: (count) => `${count === 1 ? "An editor has" : `${count} editors have`} unsaved changes.`,
  keepEditing: "Keep editing",
  discard: "Discard",

  /** What became of a write without a response (lib/outcome.js). */
  lostResponse: {
    written: "The change is saved. Its response was lost, so the console has checked the key.",
    overwritten: "The change was saved, although its response was lost. The key has changed again since.",
    conflict: "This call has changed nothing, because another change of the key came first.",
    unknown:
      "There was no confirmation, and the key has changed. The console cannot tell whether this change was part of that, so check the key.",
  },

  /** The advice for each kind of error (calls.py). */
  errors: {
    access: "Open the address that kvorum console has printed. It changes with each start.",
    compacted: "A compaction has removed this version.",
    conflict:
      "This call has changed nothing, because the key is not as it was shown. Close this dialog to see the key.",
    denied: "The user has no permission for this.",
    invalid: "The console cannot use this request.",
    login: "Authentication failed. Check the user and the password.",
    long_history: "The history of this prefix is too large to read. Try a longer prefix.",
    needs_kvorum: "Only a member of Kvorum can show this. etcd does not offer the data.",
    offline: "The console does not respond. Check that the member, or kvorum console, is still running.",
    no_quorum: "A login needs a quorum, so the password was not checked. Start the members that are down.",
    no_v2: "Start the members with --enable-v2. Kvorum, etcd 3.4 and etcd 3.5 have this API.",
    origin: "The console accepts calls only from its own pages. A proxy must pass on the Host header.",
    outdated: "This call has changed nothing, because the preview is out of date. Close it, and check again.",
    read_only: "This console cannot change anything.",
    refused: "The cluster has refused the call.",
    simulator: "The simulator has no result. python -m kvorum.sim runs a seed without the console's limits.",
    unavailable: "The cluster does not respond. Check the endpoints, and the members.",
    uncertain: "There was no confirmation, but the change may have happened. It is safe to try again.",
    unknown_outcome:
      "There was no confirmation, but the change may have happened. Check that before you try again.",
  },
};
