// The texts of the frame, and those that several pages use. This folder has all texts of the console.

export const number = (value) => value.toLocaleString("en");
export const counted = (count, word) => `${number(count)} ${word}${count === 1 ? "" : "s"}`;

export function bytes(size) {
  const units = ["KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(size) / 10), units.length);
  return power < 1 ? counted(size, "byte") : `${(size / 1024 ** power).toFixed(1)} ${units[power - 1]}`;
}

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
  whyLogIn: "The cluster checks permissions. Use one of its users, as with etcdctl.",
  user: "User",
  password: "Password",

  // Several pages
  key: "Key",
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
  notCopied: "The browser has refused",
  download: "Download",
  states: {
    connecting: "Connecting…",
    live: "Live",
    busy: "Many changes: updated less often",
    stopped: "Not live",
    paused: "Paused",
  },
  silent: "the console does not answer",

  /** The advice for each kind of error (calls.py). */
  errors: {
    access: "Open the address that kvorum console has printed. It changes with each start.",
    compacted: "A compaction has removed this version.",
    conflict:
      "This call has changed nothing, because the key is not as it was shown. Close this dialog to see the key.",
    denied: "The user has no permission for this.",
    invalid: "The console cannot use this request.",
    login: "The login has failed. Check the user and the password.",
    long_history: "The history of this prefix is too large to read. Try a longer prefix.",
    needs_kvorum: "Only a member of Kvorum can show this. etcd does not offer the data.",
    offline: "The console does not answer. Check that the member, or kvorum console, is still running.",
    no_v2: "Start the members with --enable-v2. Kvorum, etcd 3.4 and etcd 3.5 have this API.",
    origin: "The console accepts calls only from its own pages. A proxy must pass on the Host header.",
    outdated: "This call has changed nothing, because the preview is out of date. Close it, and look again.",
    read_only: "This console cannot change anything.",
    refused: "The cluster has refused the call.",
    simulator: "The simulator has no result. python -m kvorum.sim runs a seed without the console's limits.",
    unavailable: "The cluster does not answer. Check the endpoints, and look at the members.",
    uncertain: "There was no confirmation, but the change may have happened. It is safe to try again.",
    unknown_outcome:
      "There was no confirmation, but the change may have happened. Check that before you try again.",
  },
};
