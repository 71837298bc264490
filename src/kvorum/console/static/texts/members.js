// The texts of the page of members.

import { bytes, counted, number, texts as common } from "./common.js";

export const texts = {
  ...common,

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
  database: "Database",
  databaseSize: (size, inUse) => `${bytes(size)} (${bytes(inUse)} in use)`,
};
