// The texts of the overview, and of the pages of clients, slow requests and the audit log.

import { bytes, counted, number, texts as common } from "./common.js";

/** The singular of each kind of data besides keys (features/diagnostics/checkup.py). */
const ONE_RECORD = { leases: "lease", "users and roles": "user or role", "v2 keys": "v2 key" };

export const texts = {
  ...common,
  needsRoot: "Only a user with the role root can see this.",
  notAnswered: (member, problem) => `${member}: ${problem}`,
  time: "Time",
  client: "Client",
  address: "Address",
  method: "Method",
  member: "Member",
  result: "Result",
  namedUser: (name) => `user ${name}`,
  namedCertificate: (name) => `certificate ${name}`,
  anonymous: "anonymous",

  // The overview
  verdict: (actions, warnings) =>
    actions
      ? `${counted(actions, "finding")} ${actions === 1 ? "needs" : "need"} action`
      : warnings
        ? counted(warnings, "warning")
        : "No problem found",
  sameAsDoctor: "The checks of kvorumctl doctor, every few seconds.",
  levels: { action: "Action", warning: "Warning" },
  unchecked: ({ checks, members, reason }) =>
    `Not checked${members.length ? ` on ${members.join(", ")}` : ""}: ${checks.join(", ")} (${reason}).`,
  shown: "What the checks have shown",
  symptoms: "Symptoms",
  leaderless: "Has no leader",
  needsAction: "Needs action",
  oneVoter: "A single voter is enough to serve clients. It takes three to continue after a failure.",
  canLose: (count) =>
    count === null
      ? ""
      : count
        ? `The cluster tolerates the failure of ${counted(count, "more voter")}.`
        : "The next failure of a voter may stop all writes.",
  roles: { leader: "Leader", follower: "Follower", learner: "Learner" },
  memberStates: {
    down: common.unreachable,
    unknown: common.unreachable,
    unreachable: "Running, but unreachable",
  },
  quota: "Quota",
  quotaUse: ({ used_bytes: used, bytes: all }) =>
    `${bytes(used)} of ${bytes(all)} (${Math.round((100 * used) / all)}%)`,
  noQuota: "No limit is known.",
  space: "Space by prefix",
  measure: "Measure",
  largeStore: "The store is large, so the console measures it only when you ask.",
  noKeys: "The store has no keys.",
  noReadableKeys: "There are no keys that this user may read.",
  current: "Current values",
  history: "History",
  spaceOf: (usage) => bytes(usage.current_bytes + (usage.history_bytes ?? 0)),
  spaceParts: (usage) =>
    `${counted(usage.keys, "key")}, ${bytes(usage.current_bytes)}` +
    (usage.history_bytes ? `, and ${bytes(usage.history_bytes)} of history` : ""),
  otherData: (kinds) =>
    `Besides keys: ${kinds
      .map(({ kind, records, size_bytes: size }) => `${counted(records, ONE_RECORD[kind] ?? kind, kind)}${size ? ` (${bytes(size)})` : ""}`)
      .join(", ")}.`,
  largestKeys: "Largest keys, with their history",
  mostVersions: "Most versions",
  withoutHistory: "etcd does not report the history.",
  partial: "Only the keys that you may read are counted.",
  busiest: "Busiest clients",
  allClients: "All clients",

  // Clients
  aboutClients: "The last ten seconds of all members, as in kvorumctl top. ~ marks an estimate.",
  rates: {
    requests: "Requests/s",
    refused: "Refused/s",
    received: "In/s",
    sent: "Out/s",
    watches: "Watches",
  },
  rate: (value, isEstimate) =>
    (isEstimate ? "~" : "") + number(value < 10 ? +value.toFixed(1) : Math.round(value)),
  others: "all others",
  withoutConsoles: (rate) => `Not listed: ${rate} requests/s from consoles. kvorumctl top includes them.`,
  noClients: "No client has called in the last ten seconds.",

  // Slow requests
  aboutSlow:
    "Recent slow requests as in kvorumctl slow, by client and method. The group with the most time comes first.",
  requests: "Requests",
  requestCount: (count) => counted(count, "request"),
  requestsOf: (client, address, method) => `${method} requests of ${client} at ${address}`,
  longest: "Longest",
  mainCause: "Main cause",
  latest: "Latest",
  total: "Total",
  steps: { queue: "Queue", consensus: "Consensus", disk: "Disk", apply: "Apply", sending: "Sending" },
  milliseconds: (seconds) => `${number(Math.round(1000 * seconds))} ms`,
  noSlow: "No slow requests",

  // The audit log
  aboutAudit: "Changes, logins, refusals and administrative calls, as in kvorumctl audit.",
  onlyDeletions: "Only deletions",
  search: "Search",
  call: "Call",
  itself: "the cluster",
  deleted: (count) => ` (${number(count)} deleted)`,
  keysFrom: (start, end) => `from ${start}${end && ` before ${end}`}`,
  withPrefix: (prefix) => `prefix ${prefix}`,
  noLines: "No lines match",
  howToAudit: "Members write an audit log if they have --audit-log.",
};
