import { bytes, texts as common, timeOfDay } from "./common.js";

const rounded = (value) =>
  value.toLocaleString("en", value < 100 ? { maximumSignificantDigits: 3 } : { maximumFractionDigits: 0 });

export const texts = {
  ...common,
  about: "Each member's own metrics, with one point every 5 seconds.",
  span: "Time span",
  spans: { 5: "5 min", 15: "15 min", 60: "1 hour" },
  statistic: "Durations",
  statistics: { mean: "Mean", p99: "99th percentile" },
  shownMembers: "Shown members",
  /** The title and the explanation of each chart. */
  charts: {
    reads: ["Reads", "range calls and v2 reads"],
    writes: ["Writes", "puts, deletes, all transactions and v2 writes"],
    read_latency: ["Read latency", "v3, from arrival to response"],
    write_latency: ["Write latency", "v3, from proposal to response"],
    fsync: ["Fsync", "one sync of the Raft log"],
    watchers: ["Watchers", "watched keys and ranges"],
    size: ["Database size", "with free pages"],
    size_in_use: ["Database in use", "without free pages"],
  },
  units: {
    rate: (value) => `${rounded(value)}/s`,
    seconds: (value) => (value < 1 ? `${rounded(1000 * value)} ms` : `${rounded(value)} s`),
    bytes,
    count: rounded,
  },
  minute: (time) => timeOfDay(time, "minutes"),
  second: timeOfDay,
  noValue: "–",
  noPoints: "Nothing was measured in this time",
  notRecorded: (names) =>
    `The past hour is not recorded by ${names.join(", ")}. The console reads /metrics while this page is visible.`,
  noLatency: (names) => `Start ${names.join(", ")} with --metrics=extensive to see the latency.`,
  problem: (name, problem) => `${name} sends no metrics: ${problem}`,
  howToRead: "Point at a chart, or use the arrow keys in it, to read earlier values.",
};
