import { bytes, counted, texts as common } from "./common.js";

const quorum = (voters) => Math.floor(voters / 2) + 1;

/** Say how many more voters may fail. `canLose` is the doctor's answer, which a planned change lacks. */
function reserve({ voters, working, unknown, hasBrokenLink, canLose }) {
  if (unknown)
    return `The console cannot ask ${counted(unknown, "voter")}, so it cannot say how many may fail.`;
  if (working < quorum(voters)) return `With ${working} working, writes are impossible.`;
  if (hasBrokenLink && !canLose) return "A link is broken, so the next failure of a voter may stop all writes.";
  const spare = canLose ?? working - quorum(voters);
  if (spare === 0) return "The next failure of a voter stops all writes.";
  return `Writes continue if ${counted(spare, working < voters ? "more voter" : "voter")} ${spare === 1 ? "fails" : "fail"}.`;
}

const needed = (votes) => `${quorum(votes.voters)} of ${counted(votes.voters, "voter")}. ${reserve(votes)}`;

export const texts = {
  ...common,

  ledBy: (name) => `The leader is ${name}`,
  noLeader: "No voter reports a leader",
  answering: (count, total) =>
    `${count} of ${counted(total, "member")} ${total === 1 ? "responds" : "respond"}.`,
  quorum: (votes) => `The quorum is ${needed(votes)}`,
  noQuorum: ({ voters }) =>
    `The quorum is ${quorum(voters)} of ${counted(voters, "voter")}. Without a leader, the members that respond accept no writes.`,
  oneVoter: "The cluster has one voter, because learners do not vote. It needs three to continue after a failure.",
  alone: "The cluster has one member. It needs three to continue after a failure.",
  onlyLearners: "A learner does not list the other members. Connect the console to a voter to see them.",
  roles: { leader: "Leader", follower: "Follower", learner: "Learner" },
  health: {
    good: "Healthy",
    bad: "Unhealthy",
    warning: "Broken link",
    silent: common.unreachable,
    unknown: "Health unknown",
    unreachable: "Running, but unreachable",
  },
  unnamed: "New member",
  id: "ID",
  clientUrls: "Client URLs",
  peerUrls: "Peer URLs",
  release: "Release",
  releaseOf: ({ release, commit, version }) =>
    release ? `Kvorum ${release}${commit ? ` (${commit})` : ""}, as etcd ${version}` : version,
  term: "Term",
  committed: "Commit index",
  applied: "Applied index",
  lag: "Lag",
  entries: (count) => (count ? counted(count, "entry", "entries") : "none"),
  database: "Database",
  databaseSize: (size, inUse) => `${bytes(size)}\n${bytes(inUse)} in use`,

  alarm: (kind, name) => `Alarm ${kind}${name ? ` of ${name}` : ""}`,
  alarms: {
    NOSPACE:
      "The database has reached its quota, so the cluster refuses puts. A compaction helps only if history fills the quota. The overview shows the steps.",
    CORRUPT:
      "The members have different data, so the cluster refuses writes. The alarm does not prove which one is wrong, so keep all data directories, and follow the steps in the overview.",
  },
  disarm: "Disarm",
  disarmTitle: (kind) => `Disarm the alarm ${kind}?`,
  disarmed: (kind) => `The alarm ${kind} was disarmed.`,
  disarmEffects: {
    NOSPACE:
      "The cluster accepts puts again when no alarm is left. The alarm returns if the database is still too large.",
    CORRUPT:
      "The cluster accepts writes again when no alarm is left. This repairs nothing: a damaged member serves wrong data.",
  },

  newQuorum: (votes) => `The quorum will be ${needed(votes)}`,
  sameQuorum: "The quorum does not change.",
  moveLeader: "Make leader",
  moveTitle: (name) => `Make ${name} the leader?`,
  moveEffect:
    "The leader hands over to this member, and a new term begins. Writes may wait or fail for a moment.",
  moved: (name) => `The leadership was handed over to ${name}.`,
  promote: "Promote",
  promoted: (name) => `${name} was promoted.`,
  promoteTitle: (name) => `Promote ${name}?`,
  promoteEffect: "The learner becomes a voter. The leader refuses this until the learner has caught up.",
  remove: "Remove",
  removed: (name) => `${name} was removed.`,
  removeTitle: (name) => `Remove ${name}?`,
  removeEffect: "The member stops. It can return only as a new member, with an empty data directory.",
  removesLeader:
    "This is the leader, so writes may wait for an election. Make another member the leader first.",
  removesEndpoint: "This member is the only endpoint of the console. The console will lose the cluster.",

  addLearner: "Add a learner",
  add: "Add",
  added: "The learner was added.",
  addEffect:
    "A learner receives the data, but has no vote. This page then shows the flags to start it. Promote it when it has caught up.",
  peerUrlExample: "https://10.0.0.4:2380",
  defaultName: (id) => `member-${id.slice(0, 6)}`,
  howToStart:
    "Start kvorum or etcd with these flags and an empty data directory. Add its listen URLs, client URLs and certificates, and the settings that all members share, such as the cluster token and the quota.",
  copyFlags: "Copy the flags",

  compact: "Compact",
  compactTitle: "Compact the history?",
  compactEffect:
    "All members discard the versions that were replaced or deleted up to this revision. Current values stay. Reads and watches of older revisions fail. This cannot be undone.",
  oldestRevision: (newest) => `Oldest revision to keep (the store is at ${newest})`,
  compacted: (revision) =>
    `The history before revision ${revision} is removed. Defragment each member to shrink its file.`,
  defragment: "Defragment",
  defragmentTitle: (name) => `Defragment ${name}?`,
  defragmentEffect: (free) =>
    `The member copies its database, and returns about ${bytes(free)} to the file system. That can take minutes. Kvorum serves its clients meanwhile, but etcd blocks them.`,
  defragmented: (name) => `${name} is defragmented.`,

  snapshot: "Snapshot",
  snapshotTitle: "Download a snapshot",
  snapshotEffect: (name, size) =>
    `${name} sends a copy of its database, about ${bytes(size)}, and continues to serve. The file has all v3 keys and the hashes of all passwords. It is not encrypted.`,
  ownCopyEffect: (name, revision) =>
    `Without a quorum, ${name} cannot confirm that it has all acknowledged writes. Its own copy is at revision ${revision}, and lacks any later write that the other members have acknowledged. Keep their data directories.`,
  downloadOwnCopy: "Download its own copy",
  ownCopySaved: "It is one member's own copy, so it may lack acknowledged writes.",
  received: (size) => `${bytes(size)} received`,
  snapshotBroken: "The download has ended early, or its checksum is wrong. No file was saved.",
  snapshotSaved: (file, size) =>
    `${file} (${bytes(size)}) has the correct checksum. Restore it with kvorumutl or etcdutl.`,
};
