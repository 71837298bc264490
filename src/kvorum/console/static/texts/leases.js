// The texts of the page of leases.

import { counted, number, texts as common } from "./common.js";

const UNITS = [
  ["d", 86_400],
  ["h", 3600],
  ["min", 60],
  ["s", 1],
];

/** Return a time in its two largest units. */
function duration(seconds) {
  if (seconds < 100) return `${seconds} s`;
  const [[large, size], [small, smallSize]] = UNITS.filter(([, size]) => size <= seconds);
  const rest = Math.floor((seconds % size) / smallSize);
  return `${number(Math.floor(seconds / size))} ${large}${rest ? ` ${rest} ${small}` : ""}`;
}

export const texts = {
  ...common,

  about: "A lease deletes its keys when its time ends. A client renews it to keep them.",
  lease: "Lease",
  leaseId: "Lease ID",
  idForm: "hexadecimal",
  find: "Find",
  all: "All leases",
  timeLeft: "Time left",
  duration,
  ofGranted: (ttl) => ` of ${duration(ttl)}`,
  ended: "ended",
  keys: "Keys",
  actions: "Actions",
  keyCount: (count) => counted(count, "key"),
  manyKeys: (count) =>
    `${counted(count, "key")}. So many keys are read less often. Press Find to read them now.`,
  noKeys: "no keys",
  more: (count) => `and ${number(count)} more`,
  hiddenKeys: {
    denied: "The user may not read all keys of this lease.",
    too_many: "The lease has too many keys to list them.",
  },
  noLeases: "There are no leases",
  whyNoLeases: "Leases appear here when clients get them. Try: kvorumctl lease grant 60",
  noSuchLease: "This lease does not exist",
  whyNoSuchLease: "It has expired, it was revoked, or the ID is wrong.",
  whyDenied:
    "The list needs the permission to read the keys of all leases. You can still find a lease by its ID.",
  revoke: "Revoke",
  revokeTitle: (id) => `Revoke the lease ${id}?`,
  revokeEffect: (count) =>
    `This ends the lease, and deletes ${count === null ? "all its keys" : counted(count, "key")}. Its client loses each lock that it holds with the lease.`,
};
