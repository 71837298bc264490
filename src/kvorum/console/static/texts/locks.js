import { counted, number } from "./common.js";
import { texts as leases } from "./leases.js";

export const texts = {
  ...leases,

  heading: "Locks and elections",
  about: "The client with the oldest key holds the lock, or leads. The others follow in this order.",
  all: "All locks",
  kinds: { lock: "Lock", election: "Election" },
  first: { lock: "Holder", election: "Leader" },
  waiter: (place) => `Waiter ${place}`,
  waiting: (count) => `${number(count)} waiting`,
  place: "Place",
  since: "Since",
  showKey: "Show the key",
  noLease: "no lease",
  never: "does not expire",
  free: "No client holds this lock or leads this election.",
  hiddenPlaces: {
    denied: () => "The user may not read the keys below this name.",
    too_many: (count) => `There are ${counted(count, "key")} below this name. That is too many to sort them.`,
  },
  others: "Further names",
  searching: (examined, total, unit) =>
    `The search has examined ${number(examined)} of ${counted(total, unit)}. Type a name to see its queue at once.`,
  noLocks: "No locks or elections found",
  whyNoLocks: "They appear here while a client holds one. Try:",
  example: "lock reports",
  whyDenied:
    "The search needs the permission to read the keys of all leases. You can still find a lock by its name.",
};
