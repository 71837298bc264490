import { counted, number, texts as common, timeOfDay } from "./common.js";

const list = (words) => new Intl.ListFormat("en-GB").format(words);
const percent = (share) => `${Math.round(100 * share)} %`;
const entries = (first, last) =>
  first < last ? `entries ${number(first)} to ${number(last)}` : `entry ${number(last)}`;

/** For each type of message: the label of its dot, and what it says. */
const MESSAGES = {
  MsgApp: ({ index, count, committed }) =>
    count
      ? [`+${count}`, entries(index + 1, index + count)]
      : ["commit", `the commit index ${number(committed)}`],
  MsgAppResp: ({ index, reject }) =>
    reject
      ? ["no match", `its log does not match at entry ${number(index)}`]
      : index
        ? ["stored", `its log matches up to entry ${number(index)}`]
        : ["term", "its newer term"],
  MsgHeartbeat: () => ["", "a heartbeat"],
  MsgHeartbeatResp: () => ["", "the response to a heartbeat"],
  MsgPreVote: ({ term }) => ["pre-vote?", `would it get a vote in term ${term}`],
  MsgPreVoteResp: ({ reject }) =>
    reject ? ["no", "it would refuse its vote"] : ["yes", "it would give its vote"],
  MsgVote: ({ term }) => ["vote?", `a request for a vote in term ${term}`],
  MsgVoteResp: ({ reject }) => (reject ? ["no", "no vote"] : ["vote", "its vote"]),
  MsgProp: ({ count }) => ["write", `${counted(count, "request")} for the log`],
  MsgReadIndex: () => ["read?", "a request to confirm a read"],
  MsgReadIndexResp: ({ index }) => ["read", `the read must wait for entry ${number(index)}`],
  MsgSnap: () => ["snapshot", "a snapshot"],
  MsgTimeoutNow: () => ["take over", "a request to start an election"],
  MsgTransferLeader: () => ["hand over", "a request to hand over the leadership"],
};
const wordsFor = (message) => MESSAGES[message.type]?.(message) ?? ["", "a message"];

/** Replacements for those lines of the simulator's trace that are too short for a reader. */
const FAULTS = [
  [/split: (nobody .*|.* nobody)/, "a split of the network leaves all members on one side"],
  [/split: (.*) \| (.*)/, "the network splits: $1 cannot reach $2"],
  [/(\w+) is the bridge of .*nobody.*/, "a split of the network around $1 cuts no link"],
  [/(\w+) is the bridge of (.*) and (.*)/, "$2 cannot reach $3; only $1 reaches all"],
  [/(m\d+) (?=m\d)/g, "$1, "],
  [/^healed: /, "this fault ends: "],
  [/^the storm is over/, "all faults end"],
  [/disk takes (.*)/, "disk takes $1 s for each sync"],
  [/'s turns take (.*)/, " is busy: each turn of its loop takes $1 s"],
  [/ (for|take) [\d.]+$/, "$& s"],
  [
    /^messages: (.*) lost, (.*) doubled/,
    (_, lost, doubled) =>
      `the network loses ${percent(lost)} of the messages, and duplicates ${percent(doubled)}`,
  ],
  [/^connections break: .*/, "connections break at random"],
  [/'s next commit fails: (.*)/, "'s next commit of its database will fail, with the data $1"],
  [
    /loses its power in (\d+) calls/,
    (_, calls) => `will lose its power after ${counted(Number(calls), "disk operation")}`,
  ],
  [/loses its power when/, "will lose its power when"],
  [/^(?!m\d)./, (letter) => letter.toUpperCase()],
];

function progress(name, old, state) {
  const grown = (part) => state[part] > old[part] && entries(old[part] + 1, state[part]);
  const parts = [
    state.term > old.term && `enters term ${state.term}`,
    state.vote && state.vote !== old.vote && "chooses its vote",
    state.granted?.length > old.granted?.length && `counts ${counted(state.granted.length, "vote")}`,
    state.refused?.length > old.refused?.length && `counts ${counted(state.refused.length, "refusal")}`,
    ...(state.first > old.last + 1
      ? [`replaces its log by a snapshot of entry ${number(state.first - 1)}`]
      : [
          grown("last") && `appends ${grown("last")}`,
          grown("stored") && `has ${grown("stored")} on its disk`,
          grown("committed") && `marks ${grown("committed")} as committed`,
          grown("applied") && `applies ${grown("applied")}`,
          grown("first") && "drops old entries that a snapshot covers",
        ]),
  ].filter(Boolean);
  return `${name} ${parts.length ? list(parts) : `is in term ${state.term}`}.`;
}

export const texts = {
  ...common,

  source: "Source",
  sources: { cluster: "This cluster", simulator: "Simulator" },
  about: {
    cluster: "How the members elect a leader and agree on one log.",
    simulator: "Kvorum's own code on simulated machines that fail.",
  },

  // The controls
  play: "Play",
  pause: "Pause",
  stepBack: "Step back",
  stepForward: "Step forward",
  previousEvent: "Previous event",
  nextEvent: "Next event",
  slowMotion: "Slow motion",
  heartbeats: "Heartbeats",
  goLive: "Back to now",
  timeline: "Timeline",
  time: (seconds, isLive) => (isLive ? timeOfDay(1000 * seconds, "milliseconds") : `${seconds.toFixed(3)} s`),
  timeOfDay: (seconds) => timeOfDay(1000 * seconds),
  timeOfRun: (time, end) => `${time} of ${end.toFixed(3)} s`,
  behind: (time, seconds, hasSkipped) =>
    `${hasSkipped ? "The replay was too far behind, and has skipped a part. " : ""}${time}, ${seconds.toFixed(0)} s ago`,
  help:
    "← and → step, with Shift from event to event. Space pauses the picture, never the members. " +
    "The arcs around a member are its votes. A dot is a message that was sent; its speed is not to scale.",

  // The ring
  ring: "The members and their messages",
  term: "term",
  roles: {
    leader: "Leader",
    follower: "Follower",
    candidate: "Candidate",
    pre_candidate: "Pre-candidate",
    leaderless: "Has no leader",
    learner: "Learner",
    outside: "Not a member",
    down: common.unreachable,
    paused: "Paused",
    silent: common.unreachable,
    unknown: "No data",
  },
  ledBy: (name, term) => `${name} leads term ${term}`,
  election: (term) => `Election for term ${term}`,
  following: (name, leader, term) => `${name} follows ${leader} in term ${term}`,
  leaderAway: (name) => `The leader ${name} is unreachable`,
  noLeader: "No leader",
  brokenLinks: (count) => `${counted(count, "link")} ${count === 1 ? "is" : "are"} broken`,
  notFollowing: (names) => `${list(names)} ${names.length === 1 ? "does" : "do"} not follow the leader`,
  majority: (count, unknown, total, obstacle) =>
    `${count} of ${counted(total, "voter")} ${obstacle ? "run" : "respond"}${count === 1 ? "s" : ""}` +
    (obstacle && `, but ${obstacle}`) +
    `${unknown ? `, and the state of ${unknown} is unknown` : ""}. The quorum is ${Math.floor(total / 2) + 1}.`,
  alone: "A single member is its own quorum, and sends no messages. The simulator shows larger clusters.",
  sampled: "The cluster is busy: appends, reads and heartbeats are a sample, and each log may be 0.1 s old.",
  untraced: (names) =>
    `Only the status of ${list(names)} is shown, without messages, votes and the terms of entries.`,
  problem: (reason) => `Reason: ${reason}`,
  onlyStatus: (reason) => `Only its status is shown: ${reason}`,
  messageKinds: {
    heartbeat: "Heartbeat",
    append: "Append",
    vote: "Vote",
    request: "Request",
    snapshot: "Snapshot",
    refusal: "Refusal",
    answer: "Response",
  },
  label: (message) => wordsFor(message)[0],
  message: (message) => `${wordsFor(message)[1]} (${message.type})`,

  // The logs
  logs: "Logs",
  aboutLogs: "Each entry shows its term. Its index is below.",
  vote: (name) => `voted for ${name}`,
  ownVote: "voted for itself",
  lastSeen: "last seen: ",
  stalled: "Disk stalls",
  indexes: ({ committed, applied }) => `committed ${number(committed)} · applied ${number(applied)}`,
  stages: {
    memory: "In memory",
    stored: "On disk",
    committed: "Committed",
    applied: "Applied",
    snapshot: "Snapshot",
    change: "Membership",
  },
  entry: (index, term, stage) =>
    `Entry ${number(index)}${term ? ` of term ${term}` : ""}: ${texts.stages[stage].toLowerCase()}`,

  // The events
  events: "Events",
  aboutEvents: "Choose one to replay from there.",
  noEvents: "Elections, failures and changes of the members will appear here.",
  fault: (line) => `${FAULTS.reduce((text, [pattern, words]) => text.replace(pattern, words), line)}.`,
  isRepair: (line) => /^(healed|the storm is over)/.test(line),
  says: {
    leads: (name, term) => `${name} is the leader of term ${term}.`,
    becomes: {
      leader: (name, term) => `${name} wins the election, and leads term ${term}.`,
      candidate: (name, term) => `${name} starts an election for term ${term}.`,
      pre_candidate: (name) => `${name} hears no leader, and asks whether it could win.`,
      leaderless: (name, term) => `${name} has no leader in term ${term}.`,
    },
    stepsDown: (name, term) => `${name} no longer leads term ${term}.`,
    follows: (name, leader, term) => `${name} follows ${leader} in term ${term}.`,
    votes: (name, candidate, term) => `${name} votes for ${candidate} in term ${term}.`,
    refuses: (name, candidate, term) => `${name} refuses to vote for ${candidate} in term ${term}.`,
    handsOver: (name, to) => `${name} asks ${to} to take over.`,
    snapshot: (name, to) => `${name} sends a snapshot to ${to}.`,
    drops: (name, index, term) =>
      `${name} has dropped the end of its log, up to entry ${number(index)} of term ${term}.`,
    silent: (name) => `${name} is unreachable for the console.`,
    noBrokenLink: "The voters that run report no broken link between them.",
    back: {
      silent: (name) => `${name} responds to the console.`,
      down: (name) => `${name} starts again.`,
      paused: (name) => `${name} continues.`,
      stalled: (name) => `${name}'s disk works again.`,
    },
    seats: {
      voter: (name) => `${name} becomes a voter.`,
      learner: (name) => `${name} becomes a learner.`,
      outside: (name) => `${name} is removed from the cluster.`,
    },
    joint: "Decisions need a majority of the old voters and of the new ones.",
    notJoint: "The new voters decide alone.",
    gap: "The recording is interrupted. Events may be missing here.",
    lost: (name, count) =>
      `${name} has left out ${counted(count, "event")}, which may include votes and roles.`,
    passed: "The run ends. All checks have passed.",
    failed: (what) => `Violation of ${what}`,
    sends: (name, receivers, what) => `${name} to ${list(receivers)}: ${what}.`,
    progress,
  },

  // The simulator
  seed: "Seed",
  seedFormat: "A number of up to 15 digits",
  bug: "Planted bug",
  /** Some bugs of sim/bugs/injected_bugs.py. Each breaks a rule of Raft. */
  bugs: {
    "": "None",
    "vote-twice": "A member votes twice in a term",
    "vote-for-short-log": "A member votes without comparing logs",
    "ignore-term": "Members ignore terms",
    "forget-hard-state": "A restart loses term and vote",
    "commit-old-term": "Copies commit an old term (figure 8)",
    "no-log-matching": "Logs are compared by index alone",
    "keep-conflicting-tail": "A follower keeps replaced entries",
    "heartbeat-commits-all": "A heartbeat commits too much",
    "skip-fsync": "The log is not synced",
    "send-before-persist": "A member responds before it syncs",
    "read-without-quorum": "A leader reads without a quorum",
    "two-changes-at-once": "Two membership changes overlap",
    "joint-by-new-majority": "New voters decide alone too early",
  },
  run: "Run",
  noRun: "Run a seed",
  aboutRuns:
    "The seed chooses the members, their clients and the faults. The same seed always gives the same run. " +
    "Plant a bug to see what a rule of Raft prevents. A run does not touch your cluster.",
  running: "The simulator runs",
  simulated: (seconds) =>
    seconds ? `${seconds.toFixed(1)} s are simulated.` : "It starts when other runs have ended.",
  passed: "All checks passed",
  failed: "A check failed",
  notFound: "This seed misses the bug",
  nextSeed: "Next seed",
  digest: (digest) => `trace ${digest}`,
  command: (seed, bug) => `python -m kvorum.sim --seed ${seed}${bug && ` --bug ${bug}`} --verbose`,
};
