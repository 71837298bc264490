// The dialogs for an operator (maintenance.py). Each gets the cluster as the page shows it. It returns a text about
// the result if the change was made.

import { confirmWrite } from "../lib/confirm.js";
import { codeInput, field, h, warning } from "../lib/dom.js";
import { texts } from "../texts/members.js";
import { nameOf, newest, votesOf } from "./cluster.js";

const paragraphs = (...sentences) => sentences.map((sentence) => h("p", {}, sentence));

/** Ask before a change that is not safe to repeat without a look at the cluster. Returns `result` if it was made. */
async function change(name, fields, { result, ...question }) {
  return (await confirmWrite(name, fields, { ...question, isRepeatable: false })) === "written" && result;
}

export function addLearner() {
  const urls = codeInput({ required: true, placeholder: texts.peerUrlExample });
  return change("add_learner", () => ({ peer_urls: urls.value }), {
    title: texts.addLearner,
    action: texts.add,
    content: [...paragraphs(texts.addEffect, texts.sameQuorum), field(texts.peerUrls, urls)],
    result: texts.added,
  });
}

export function promote({ members, voters }, member) {
  const after = members.map((one) => (one.id === member.id ? { ...one, is_learner: false } : one));
  return change(
    "promote_member",
    { id: member.id, voters },
    {
      title: texts.promoteTitle(nameOf(member)),
      action: texts.promote,
      content: paragraphs(texts.promoteEffect, texts.newQuorum(votesOf(after))),
      result: texts.promoted(nameOf(member)),
    },
  );
}

export function remove({ members, voters, leader }, member) {
  const after = members.filter(({ id }) => id !== member.id);
  const content = [
    h("p", { class: "code" }, `${texts.id} ${member.id}`),
    ...paragraphs(texts.removeEffect, member.is_learner ? texts.sameQuorum : texts.newQuorum(votesOf(after))),
    member.id === leader && warning(texts.removesLeader),
    member.is_only_endpoint && warning(texts.removesEndpoint),
  ];
  return change(
    "remove_member",
    { id: member.id, voters },
    {
      title: texts.removeTitle(nameOf(member)),
      action: texts.remove,
      isDanger: true,
      content,
      result: texts.removed(nameOf(member)),
    },
  );
}

export function moveLeader(_, member) {
  return change(
    "move_leader",
    { id: member.id },
    {
      title: texts.moveTitle(nameOf(member)),
      action: texts.moveLeader,
      content: paragraphs(texts.moveEffect, texts.sameQuorum),
      result: texts.moved(nameOf(member)),
    },
  );
}

export function defragment(_, member) {
  const free = Math.max(member.status.size - member.status.size_in_use, 0);
  return change(
    "defragment",
    { id: member.id },
    {
      title: texts.defragmentTitle(nameOf(member)),
      action: texts.defragment,
      content: paragraphs(texts.defragmentEffect(free), texts.sameQuorum),
      result: texts.defragmented(nameOf(member)),
    },
  );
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

export function disarm(_, alarm) {
  return change("disarm", alarm, {
    title: texts.disarmTitle(alarm.kind),
    action: texts.disarm,
    isDanger: alarm.kind === "CORRUPT",
    content: paragraphs(texts.disarmEffects[alarm.kind]),
    result: texts.disarmed(alarm.kind),
  });
}
