import { counted, texts as common } from "./common.js";

export const texts = {
  ...common,
  partsUpdatedAgo: (seconds) => `Long lists were updated up to ${common.duration(seconds)} ago`,

  about: "A lease deletes its keys when it expires. A client renews it to keep them.",
  leaseId: "Lease ID",
  idForm: "hexadecimal",
  find: "Find",
  all: "All leases",
  timeLeft: "Time left",
  ofGranted: (ttl) => ` of ${common.duration(ttl)}`,
  ended: "ended",
  keyCount: (count) => counted(count, "key"),
  manyKeys: (count) =>
    `${counted(count, "key")}. A long list is updated less often. Press Find to update it now.`,
  noKeys: "no keys",
  hiddenKeys: {
    denied: "The user may not read all keys of this lease.",
    too_many: "The lease has too many keys to list them.",
  },
  noLeases: "There are no leases",
  whyNoLeases: "Leases appear here when clients get them. Try:",
  example: "lease grant 60",
  noSuchLease: "This lease does not exist",
  whyNoSuchLease: "It has expired, it was revoked, or the ID is wrong.",
  whyDenied:
    "The list needs the permission to read the keys of all leases. You can still find a lease by its ID.",
  revoke: "Revoke",
  revoked: (id) => `The lease ${id} was revoked.`,
  revokeTitle: (id) => `Revoke the lease ${id}?`,
  revokeEffect: (count) =>
    `This revokes the lease, and deletes ${count === null ? "all its keys" : counted(count, "key")}. Its client loses each lock that it holds with the lease.`,
};
