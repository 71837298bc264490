// Turns events into sentences.

import { texts } from "../texts/raft.js";
import { isRunning, nameOf, seatOf, votersOf } from "./world.js";

const { says } = texts;

/** Return what is notable about an event: pairs of a kind and a sentence. */
export function notable(before, event) {
  const { world, member: id } = event;
  const name = id && nameOf(world, id);
  const old = before.members.get(id);
  return [
    event.gap && ["fault", says.gap],
    event.lost && ["fault", says.lost(name, event.lost)],
    event.fault && [texts.isRepair(event.fault) ? "repair" : "fault", texts.fault(event.fault)],
    event.broken_links && ["fault", world.brokenLinks],
    event.broken_links === "" && ["repair", says.noBrokenLink],
    event.verdict &&
      (event.verdict.what ? ["violation", says.failed(event.verdict.what)] : ["repair", says.passed]),
    event.condition === "silent" && old?.condition !== "silent" && ["fault", says.silent(name)],
    event.condition === "up" && says.back[old?.condition] && ["repair", says.back[old.condition](name)],
    ...(event.state ? stateNotes(world, name, old, event.state) : []),
    ...(event.sent ?? []).map((message) => messageNote(name, nameOf(world, message.to), message)),
    ...membershipNotes(before, world),
  ].filter(Boolean);
}

function* stateNotes(world, name, member, state) {
  const [old, { role, term, leader }] = [member?.state, state];
  if (!old) return yield role === "leader" && ["leader", says.leads(name, term)];
  const isNew = role !== old.role || term !== old.term;
  if (old.role === "leader" && isNew && member.condition !== "down")
    yield ["election", says.stepsDown(name, old.term)];
  if (isNew && role !== "follower")
    yield [role === "leader" ? "leader" : "election", says.becomes[role](name, term)];
  if (role === "follower" && leader && (leader !== old.leader || term !== old.term))
    yield ["follow", says.follows(name, nameOf(world, leader), term)];
  const [was, is] = [termAt(old, old.last), termAt(state, old.last)];
  if (was && (state.last < old.last || (is && is !== was))) yield ["log", says.drops(name, old.last, was)];
}

/** Return the term of an entry, or undefined if the state does not have it. */
export function termAt(state, index) {
  return index <= state.last ? state.terms.findLast(([first]) => first <= index)?.[1] : undefined;
}

function messageNote(name, to, { type, term, reject }) {
  if (type === "MsgVoteResp") return ["vote", (reject ? says.refuses : says.votes)(name, to, term)];
  if (type === "MsgTimeoutNow") return ["election", says.handsOver(name, to)];
  return type === "MsgSnap" && ["log", says.snapshot(name, to)];
}

function* membershipNotes(before, world) {
  const [old, config] = [before.config, world.config];
  if (old === config || !old.voters.length) return;
  if (!old.outgoing.length !== !config.outgoing.length)
    yield ["membership", config.outgoing.length ? says.joint : says.notJoint];
  for (const id of new Set([old, config].flatMap((one) => [...votersOf(one), ...one.learners]))) {
    const seat = seatOf(config, id);
    const name = nameOf(seat === "outside" ? before : world, id);
    if (seat !== seatOf(old, id)) yield ["membership", says.seats[seat](name)];
  }
}

/** Return the sentences for one step, also if it is not notable. */
export function describe(recording, number) {
  const [before, event] = [recording.world(number - 1), recording.event(number)];
  const notes = recording.notes.filter((note) => note.number === number).map(({ sentence }) => sentence);
  if (notes.length || !event?.member) return notes.join(" ");
  const name = nameOf(event.world, event.member);
  if (event.state) return says.progress(name, before.members.get(event.member)?.state ?? {}, event.state);
  const groups = Map.groupBy(event.sent ?? [], texts.message);
  const receivers = (messages) => [...new Set(messages.map(({ to }) => nameOf(event.world, to)))].sort();
  return [...groups]
    .slice(0, 3)
    .map(([what, messages]) => says.sends(name, receivers(messages), what))
    .join(" ");
}

/** Return a title and a sentence about the whole cluster. */
export function summary(world) {
  const members = [...world.members.values()];
  if (members.every(({ condition }) => condition === "unknown")) return [texts.waiting, ""];
  const running = members.filter(isRunning).sort((a, b) => b.state.term - a.state.term);
  const find = (role) => running.find(({ state }) => state.role === role);
  const [leader, candidate] = [find("leader"), find("candidate")];
  const followed = running.find(({ state }) => state.leader && !isRunning(world.members.get(state.leader)));
  // The console cannot ask some members, and a learner does not list the others.
  const isUnknown = (id) => (world.members.get(id)?.condition ?? "unknown") === "unknown";
  let title = texts.noLeader;
  if (leader) title = texts.ledBy(leader.name, leader.state.term);
  else if (candidate) title = texts.election(candidate.state.term);
  else if (followed && isUnknown(followed.state.leader))
    title = texts.following(followed.name, nameOf(world, followed.state.leader), followed.state.term);
  else if (followed) title = texts.leaderAway(nameOf(world, followed.state.leader));
  const { voters, outgoing } = world.config;
  if (!voters.length) return [title, ""];
  if (outgoing.length) return [title, says.joint];
  const voting = running.filter(({ id }) => voters.includes(id));
  const unknown = voters.filter(isUnknown).length;
  return [title, texts.majority(voting.length, unknown, voters.length, obstacle(world, voting, leader))];
}

/** Return why voters that respond to the console do not all work together, or "". */
function obstacle({ cuts, config }, voting, leader) {
  const between = cuts.filter((ends) => ends.every((id) => config.voters.includes(id)));
  const links = new Set(between.map((ends) => ends.toSorted().join()));
  if (links.size) return texts.brokenLinks(links.size);
  // This shows at once, whereas the members need some seconds to report a broken link.
  const apart = leader ? voting.filter((one) => one !== leader && one.state.leader !== leader.id) : [];
  return apart.length ? texts.notFollowing(apart.map(({ name }) => name)) : "";
}
