// A "world" is the cluster at one moment. It is never changed, so a step backwards only shows an older one.
// raft_events.py describes the events.

import { revealHidden } from "../lib/bytes.js";

const NAME_LENGTH = 32;

export const EMPTY_WORLD = {
  /** By ID: `name`, `condition`, `problem`, and the last `state`. */
  members: new Map(),
  /** The newest membership that a member has applied. */
  config: { voters: [], outgoing: [], learners: [], applied: 0 },
  cuts: [],
  /** What the doctor says about the cuts of real members. */
  brokenLinks: "",
  /** When a member last left out messages. */
  sampledAt: -Infinity,
};

/** Return the world after an event. */
export function worldAfter(world, event) {
  if (event.members) return withRoster(world, event.members);
  if (event.cuts) return { ...world, cuts: event.cuts, brokenLinks: revealHidden(event.broken_links ?? "") };
  if (event.skipped) return { ...world, sampledAt: event.at };
  if (event.gap) {
    const members = [...world.members].map(([id, { name }]) => [id, { id, name, condition: "unknown" }]);
    const config = { ...world.config, applied: 0 };
    return { ...world, members: new Map(members), config, cuts: [], brokenLinks: "" };
  }
  const { member: id, state, condition, problem } = event;
  if (!world.members.has(id) || (!state && !condition)) return world;
  const member = { ...world.members.get(id), ...(state ? { state } : { condition, problem }) };
  const isNewest = state?.voters?.length && state.applied >= world.config.applied;
  return {
    ...world,
    members: new Map(world.members).set(id, member),
    config: isNewest ? state : world.config,
  };
}

function withRoster(world, roster) {
  const member = ({ id, name }) => [
    id,
    {
      id,
      condition: "unknown",
      ...world.members.get(id),
      name: shortened(name, NAME_LENGTH) || id.slice(0, 8),
    },
  ];
  const members = new Map(roster.map(member));
  if ([...members.values()].some((one) => one.condition !== "silent" && one.state?.voters))
    return { ...world, members };
  // The status of etcd has no membership.
  const ids = (learns) => roster.filter(({ is_learner }) => is_learner === learns).map(({ id }) => id);
  return { ...world, members, config: { ...EMPTY_WORLD.config, voters: ids(false), learners: ids(true) } };
}

export function shortened(text, most) {
  const characters = [...revealHidden(text)];
  if (characters.length <= most) return characters.join("");
  // Names of members often differ only at the end.
  return [...characters.slice(0, most - 5), "…", ...characters.slice(-4)].join("");
}

export function nameOf(world, id) {
  return world.members.get(id)?.name ?? id.slice(0, 8);
}

export function isRunning(member) {
  return Boolean(member?.state) && ["up", "stalled"].includes(member.condition);
}

export function votersOf({ voters, outgoing }) {
  return [...new Set([...voters, ...outgoing])];
}

/** Return "voter", "learner" or "outside". */
export function seatOf(config, id) {
  return votersOf(config).includes(id) ? "voter" : config.learners.includes(id) ? "learner" : "outside";
}

/** Return the members to draw. A removed one stays until it stops. */
export function shownMembers(world) {
  return [...world.members.values()].filter(
    (one) => isRunning(one) || seatOf(world.config, one.id) !== "outside",
  );
}

/** Return a key of `texts.roles`. */
export function roleOf(world, member) {
  if (!isRunning(member)) return member.condition === "up" ? "unknown" : member.condition;
  const seat = seatOf(world.config, member.id);
  return seat !== "voter" && ["follower", "leaderless"].includes(member.state.role)
    ? seat
    : member.state.role;
}
