// The dialogs for an operator (maintenance.py). Each gets the cluster as the page shows it. It returns a text about
// the result if the change was made.

import { confirmWrite } from "../lib/confirm.js";
import { codeInput, field, h, warning } from "../lib/dom.js";
import { texts } from "../texts/members.js";
import { nameOf, newest, votesOf } from "./cluster.js";

const paragraphs = (...sentences) => sentences.map((sentence) => h("p", {}, sentence));

/** Ask before a change that is not safe to repeat without a look at the cluster. Returns whether it was made. */
async function change(name, fields, question) {
  return (await confirmWrite(name, fields, { ...question, isRepeatable: false })) === "written";
}

export async function addLearner() {
  const urls = codeInput({ required: true, placeholder: texts.peerUrlExample });
  const isDone = await change("add_learner", () => ({ peer_urls: urls.value }), {
    title: texts.addLearner,
    action: texts.add,
    content: [...paragraphs(texts.addEffect, texts.sameQuorum), field(texts.peerUrls, urls)],
  });
  return isDone && texts.added;
}

export async function promote({ members, voters }, member) {
  const after = members.map((one) => (one.id === member.id ? { ...one, is_learner: false } : one));
  const question = {
    title: texts.promoteTitle(nameOf(member)),
    action: texts.promote,
    content: paragraphs(texts.promoteEffect, texts.newQuorum(votesOf(after))),
  };
  const isDone = await change("promote_member", { id: member.id, voters }, question);
  return isDone && texts.promoted(nameOf(member));
}

export async function remove({ members, voters, leader }, member) {
  const after = members.filter(({ id }) => id !== member.id);
  const content = [
    h("p", { class: "code" }, `${texts.id} ${member.id}`),
    ...paragraphs(texts.removeEffect, member.is_learner ? texts.sameQuorum : texts.newQuorum(votesOf(after))),
    member.id === leader && warning(texts.removesLeader),
    member.is_only_endpoint && warning(texts.removesEndpoint),
  ];
  const question = {
    title: texts.removeTitle(nameOf(member)),
    action: texts.remove,
    isDanger: true,
    content,
  };
  const isDone = await change("remove_member", { id: member.id, voters }, question);
  return isDone && texts.removed(nameOf(member));
}

export async function moveLeader(_, member) {
  const question = {
    title: texts.moveTitle(nameOf(member)),
    action: texts.moveLeader,
    content: paragraphs(texts.moveEffect, texts.sameQuorum),
  };
  return (await change("move_leader", { id: member.id }, question)) && texts.moved(nameOf(member));
}

export async function defragment(_, member) {
  const free = Math.max(member.status.size - member.status.size_in_use, 0);
  const question = {
    title: texts.defragmentTitle(nameOf(member)),
    action: texts.defragment,
    content: paragraphs(texts.defragmentEffect(free), texts.sameQuorum),
  };
  return (await change("defragment", { id: member.id }, question)) && texts.defragmented(nameOf(member));
}

export async function compact({ members }) {
  const max = newest(members, "revision");
  const input = h("input", { type: "number", required: true, min: 1, max, value: max });
  let revision;
  const outcome = await confirmWrite("compact", () => ({ revision: (revision = input.valueAsNumber) }), {
    title: texts.compactTitle,
    action: texts.compact,
    isDanger: true,
    content: [...paragraphs(texts.compactEffect), field(texts.oldestRevision(max), input)],
  });
  return outcome === "written" && texts.compacted(revision);
}

export async function disarm(_, alarm) {
  const isDone = await change("disarm", alarm, {
    title: texts.disarmTitle(alarm.kind),
    action: texts.disarm,
    isDanger: alarm.kind === "CORRUPT",
    content: paragraphs(texts.disarmEffects[alarm.kind]),
  });
  return isDone && texts.disarmed(alarm.kind);
}
