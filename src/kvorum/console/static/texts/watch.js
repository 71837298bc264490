import { counted, number, texts as common, timeOfDay } from "./common.js";

const revisions = (first, last) => (first === last ? `revision ${first}` : `revisions ${first} to ${last}`);

export const texts = {
  ...common,

  about: "The changes of keys as they happen, newest first. Choose a revision to see the difference.",
  from: "From revision",
  watch: "Watch",
  filter: "Filter the rows",
  kind: "Change",
  allKinds: "All changes",
  kinds: { created: "Created", changed: "Changed", deleted: "Deleted" },
  pause: "Pause",
  resume: "Resume",
  clear: "Clear",
  events: "Events",
  received: "Received",
  time: timeOfDay,
  summary: (shown, count) => (shown < count ? `${number(shown)} of ` : "") + counted(count, "event"),
  noEvents: "No changes yet",
  whyNoEvents: "A row appears here as soon as a client writes or deletes a key with this prefix.",
  noMatches: "No row matches",
  whyNoMatches: "The filter compares the key and the beginning of the value.",
  moreFollow: "more events follow",
  gaps: {
    busy: (first, last) => `Skipped ${revisions(first, last)}: too many changes.`,
    large: (first, last) => `Skipped ${revisions(first, last)}: too much data at once. Try a longer prefix.`,
    behind: (first, last) => `Skipped ${revisions(first, last)}: the page was too far behind.`,
    compacted: (first, last) => `Skipped ${revisions(first, last)}: removed by a compaction.`,
    restored: (_, last) => `The store has gone back to revision ${last}, as after a restore from a backup.`,
  },
  replay: "Replay",
  furtherChanges: (count, revision) => `Skipped ${counted(count, "further change")} of revision ${revision}.`,
  changeTitle: (kind, revision) => `${kind} in revision ${revision}`,
};
