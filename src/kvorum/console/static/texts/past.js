// The texts about the store as of a past revision.

import { moment } from "./common.js";
import { texts as keys } from "./keys.js";

export const texts = {
  ...keys,

  chooseTitle: "Show the store as it was",
  showRevision: "Show revision",
  span: ({ oldest, newest }) => `The store has the revisions ${oldest} to ${newest}.`,
  time: "Time in UTC",
  showTime: "Show time",
  aboutTime: "The page shows the last revision that the member has recorded up to that time.",
  noRevisionAt: (reason) => `There is no revision for this time: ${reason}`,

  madeAt: moment,
  madeBetween: (earliest, latest) => `between ${moment(earliest)} and ${moment(latest)}`,

  asOf: (revision, time) => `As of revision ${revision}${time ? `, ${moment(time)}` : ""}.`,
  isPast: ({ newest }) => `The store has reached revision ${newest}.`,
  isCompacted: ({ oldest }) => `A compaction has removed it. The oldest revision is ${oldest}.`,
  isFuture: ({ newest }) => `It does not exist yet. The newest revision is ${newest}.`,
  steps: { oldest: "Show the oldest", earlier: "Earlier", later: "Later" },
  backToNow: "Back to now",

  didNotExist: (revision) => `This key did not exist at revision ${revision}`,
  showCurrent: "Show its current value",
  sinceThen: "Since then",
  sameNow: "The key has the same value now.",
  deletedNow: "The key was deleted.",
  restorePast: (revision) => `Restore the value of revision ${revision}?`,
};
