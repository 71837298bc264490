// The end of each member's log. Entries with the same index are in one column.

import { h, prose } from "../lib/dom.js";
import { texts } from "../texts/raft.js";
import { termAt } from "./story.js";
import { isRunning, nameOf, roleOf, shownMembers } from "./world.js";

/** The width of an entry with its gap, as in page.css. */
const COLUMN_PIXELS = 26;
const DIGIT_PIXELS = 7;
const TERM_COLOURS = 4;

/** Return the elements for all logs. */
export function logRows(world, width) {
  const members = shownMembers(world);
  const states = members.map(({ state }) => state).filter(Boolean);
  const columns = chooseColumns(states, Math.floor(width / COLUMN_PIXELS));
  const rows = members.map((member) => row(world, member, columns));
  return [h("ul", { class: "stack unmarked" }, rows), ruler(columns)];
}

/** Return the indexes before the end of each log and each commit index, with null for those left out. */
function chooseColumns(states, most) {
  const ends = [
    ...states.map(({ last, committed }) => last ?? committed),
    ...states.map(({ committed }) => committed),
  ];
  const chosen = new Set();
  let columns = [];
  for (let back = 0; back < most; back++)
    for (const end of new Set(ends)) {
      if (end <= back || chosen.has(end - back)) continue;
      const sorted = [...chosen.add(end - back)].sort((a, b) => a - b);
      const wider = sorted.flatMap((index, at) => (at && !chosen.has(index - 1) ? [null, index] : [index]));
      if (wider.length > most) return columns;
      columns = wider;
    }
  return columns;
}

function ruler(columns) {
  const span = Math.ceil(((String(columns.at(-1)).length + 1) * DIGIT_PIXELS) / COLUMN_PIXELS);
  let free = columns.length - 1;
  const labels = [];
  for (let at = free; at >= 0; at--) {
    const hasLabel = columns[at] !== null && at <= free && at >= span - 1;
    if (hasLabel) free = at - span;
    labels.unshift(h("i", {}, hasLabel && columns[at]));
  }
  return h("div", { class: "entries ruler", "aria-hidden": "true" }, labels);
}

function row(world, member, columns) {
  const { name, state, condition, problem } = member;
  const role = roleOf(world, member);
  const vote =
    state?.vote && (state.vote === member.id ? texts.ownVote : texts.vote(nameOf(world, state.vote)));
  return h(
    "li",
    { "data-role": role, class: !isRunning(member) && "stale" },
    h(
      "div",
      { class: "standing" },
      h("b", {}, name),
      h("span", { class: "role" }, texts.roles[role]),
      state && h("span", { class: "only-spoken" }, `${texts.term} ${state.term}`),
      h("span", {}, isRunning(member) && vote),
      condition === "stalled" && h("span", { class: "badge warning" }, texts.stalled),
      state && h("span", { class: "indexes" }, !isRunning(member) && texts.lastSeen, texts.indexes(state)),
    ),
    state &&
      h(
        "div",
        { class: "entries", "aria-hidden": "true" },
        columns.map((index) => entry(state, index)),
      ),
    problem && h("p", {}, prose(texts.problem(problem))),
    state?.refusal && h("p", {}, texts.onlyStatus(state.refusal)),
  );
}

function entry(state, index) {
  if (index === null) return h("i", { class: "skip" }, "⋯");
  if (index > (state.last ?? state.committed)) return h("i", { class: state.terms ? "missing" : "skip" });
  const term = termAt(state, index);
  let stage = "memory";
  if (index < state.first) stage = "snapshot";
  else if (index <= state.applied) stage = "applied";
  else if (index <= state.committed) stage = "committed";
  else if (index <= state.stored) stage = "stored";
  return h(
    "i",
    {
      class: state.changes?.includes(index) ? `${stage} change` : stage,
      "data-colour": term && term % TERM_COLOURS,
      title: texts.entry(index, term, stage),
    },
    term > 999 ? `’${String(term).slice(-2)}` : term,
  );
}

export function logLegend() {
  const item = ([stage, label]) => h("li", {}, h("i", { class: stage }), label);
  return h("ul", { class: "legend stages unmarked" }, Object.entries(texts.stages).map(item));
}
