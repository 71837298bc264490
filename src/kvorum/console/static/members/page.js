// The page of members. Members have no stream for their status, so the page asks at intervals.

import { call, failure } from "../lib/api.js";
import { Component, errorBox, fill, h } from "../lib/dom.js";
import { sleep, whileVisible } from "../lib/schedule.js";
import { texts } from "../texts/members.js";

const INTERVAL_MS = 2000;

export default class MembersPage extends Component {
  #lastAnswer = "";

  start() {
    fill(this, h("p", { class: "loading" }, texts.loading));
    whileVisible((signal) => this.#poll(signal), this.signal);
  }

  async #poll(signal) {
    while (!signal.aborted) {
      const answer = await call("members", {}, signal).catch(failure);
      // An unchanged page keeps the text that the user has selected.
      const text = JSON.stringify(answer?.members ?? answer?.message);
      if (answer && text !== this.#lastAnswer) {
        this.#lastAnswer = text;
        fill(this, answer.members ? overview(answer.members) : errorBox(answer));
      }
      await sleep(INTERVAL_MS, signal);
    }
  }
}

customElements.define("members-page", MembersPage);

function overview(members) {
  const statuses = members.map(({ status }) => status).filter(Boolean);
  const newest = (name) => Math.max(0, ...statuses.map((status) => status[name]));
  // A former leader that is cut off still reports that it leads, but with an older term.
  const leader = members.find(({ status }) => status?.is_leader && status.term === newest("term"));
  const alarms = [...new Set(statuses.flatMap(({ errors }) => errors))];
  return [
    h("h2", {}, leader ? texts.ledBy(leader.name) : texts.noLeader),
    h("p", { class: "hint" }, texts.answering(statuses.length, members.length)),
    ...alarms.map((alarm) => h("p", { class: "notice bad", role: "alert" }, alarm)),
    h(
      "ul",
      { class: "members" },
      members.map((member) => card(member, member === leader, newest("committed"))),
    ),
  ];
}

function card({ id, name, is_learner, client_urls, peer_urls, status, problem }, isLeader, committed) {
  const role = !status ? "silent" : isLeader ? "leader" : is_learner ? "learner" : "follower";
  const row = (label, value, attributes = {}) => [h("dt", {}, label), h("dd", attributes, value)];
  const code = { class: "code" };
  const rows = [
    row(texts.id, id, code),
    row(texts.clientUrls, client_urls.join("\n") || "–", code),
    row(texts.peerUrls, peer_urls.join("\n"), code),
  ];
  if (status) {
    rows.push(
      row(texts.release, status.version),
      row(texts.term, texts.number(status.term)),
      row(texts.applied, texts.appliedEntries(status.applied, Math.max(committed - status.applied, 0))),
      row(texts.revision, status.revision),
      row(texts.database, texts.databaseSize(status.size, status.size_in_use)),
    );
  }
  const heading = [
    h("h3", { class: "gap" }, name || texts.unnamed),
    h("span", { class: `badge ${role}` }, texts.roles[role]),
  ];
  return h(
    "li",
    {},
    h("div", { class: "bar" }, heading),
    h("dl", {}, rows.flat()),
    problem && h("p", { class: "notice" }, problem),
  );
}
