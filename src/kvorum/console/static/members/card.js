import { fromText, showKey } from "../lib/bytes.js";
import { bar, button, codeInput, copyButton, field, fill, h, prose } from "../lib/dom.js";
import { keptElements } from "../lib/lists.js";
import { texts } from "../texts/members.js";
import * as actions from "./actions.js";
import { nameOf, newest, showText } from "./cluster.js";

export class MemberCard extends HTMLElement {
  #run;
  #member;
  #list = h("dl");
  #bar = h("div", { class: "bar actions" });
  #headings = keptElements(heading);
  #rows = keptElements(([label, kind]) => h("div", {}, h("dt", {}, label), h("dd", { class: kind })));
  #problems = keptElements((text) => h("p", { class: "notice" }, prose(showText(text.trim()))));
  #flags = keptElements((peers) => startFlags(this.#member, peers));
  #buttons = keptElements((name) =>
    button(texts[name], () => this.#run(actions[name], this.#member), {
      class: name === "remove" ? "quiet danger" : "quiet",
    }),
  );

  /** `run` runs an action for a member. It is null if the console is read-only. */
  constructor(run) {
    super();
    this.#run = run;
    this.className = "card";
    this.role = "listitem";
  }

  show(member, cluster) {
    const { id, name, is_learner, status, problem } = (this.#member = member);
    const role = is_learner ? "learner" : id === cluster.leader ? "leader" : status?.has_leader && "follower";
    const peers = cluster.members.map(({ id, name, peer_urls }) => ({ id, name, peer_urls }));
    fill(
      this,
      this.#headings([[nameOf(member), role, healthOf(member, cluster)]]),
      this.#showFacts(facts(member, newest(cluster.members, "committed"))),
      name ? this.#problems(status?.errors ?? [problem]) : this.#flags([peers]),
      this.#run && fill(this.#bar, this.#buttons(possibleActions(member, cluster))),
    );
  }

  #showFacts(shown) {
    const rows = this.#rows(shown.map(([label, , kind]) => [label, kind]));
    for (const [at, [, text]] of shown.entries()) {
      if (rows[at].lastChild.textContent !== text) rows[at].lastChild.textContent = text;
    }
    return fill(this.#list, rows);
  }
}

customElements.define("member-card", MemberCard);

/** Return a key of `texts.health`. */
function healthOf(member, { members, alarms, voters, leader }) {
  const { id, status, is_barred, is_connected } = member;
  if (is_connected) return "unreachable";
  if (!status) return is_barred && is_connected === null ? "unknown" : "silent";
  const hasNoLeader = voters && leader === "0"; // a learner does not report that
  if (hasNoLeader || status.errors.length || alarms.some((alarm) => alarm.id === id)) return "bad";
  // The links to a member that is cut off count against that member alone.
  const isApart = (peer) => peer.cannot_reach.includes(id) || member.cannot_reach.includes(peer.id);
  return members.some((peer) => peer.status?.has_leader !== false && isApart(peer)) ? "warning" : "good";
}

function heading([name, role, health]) {
  return bar(
    h("h3", { class: "gap" }, name),
    role && h("span", { class: `badge ${role}` }, texts.roles[role]),
    h("span", { class: health === "good" ? "badge" : `badge ${health}` }, texts.health[health]),
  );
}

function facts({ id, client_urls, peer_urls, status }, committed) {
  const lines = (urls) => urls.map((url) => showText(url)).join("\n") || "–";
  const listed = [
    [texts.id, id, "code"],
    [texts.clientUrls, lines(client_urls), "code"],
    [texts.peerUrls, lines(peer_urls), "code"],
  ];
  if (!status) return listed;
  return [
    ...listed,
    [texts.release, showText(texts.releaseOf(status))],
    [texts.term, texts.number(status.term)],
    [texts.committed, texts.number(status.committed)],
    [texts.applied, texts.number(status.applied)],
    [texts.lag, texts.entries(Math.max(committed - status.applied, 0))],
    [texts.revision, String(status.revision)],
    [texts.database, texts.databaseSize(status.size, status.size_in_use)],
  ];
}

/** Return names of functions in actions.js. */
function possibleActions({ id, name, is_learner, status }, { leader, voters }) {
  if (!voters) return [];
  return [
    is_learner && name && "promote",
    !is_learner && status?.has_leader && id !== leader && "moveLeader",
    !is_learner && status && "defragment",
    voters !== id && "remove",
  ].filter(Boolean);
}

/** Return the flags for a member that has not started yet, with an input for its name. */
function startFlags({ id, peer_urls }, peers) {
  const output = h("div", { class: "stack flags" });
  const oninput = () => {
    const nameFor = (peer) => (peer.id === id ? input.value.trim() : peer.name) || texts.defaultName(peer.id);
    const cluster = peers.flatMap((peer) => peer.peer_urls.map((url) => `${nameFor(peer)}=${url}`));
    const flags = [
      `--name=${forShell(nameFor({ id }))}`,
      `--initial-advertise-peer-urls=${forShell(peer_urls.join(","))}`,
      `--initial-cluster=${forShell(cluster.join(","))}`,
      "--initial-cluster-state=existing",
    ].join(" \\\n");
    fill(output, h("pre", {}, flags), copyButton(texts.copyFlags, flags));
  };
  const input = codeInput({ placeholder: texts.defaultName(id), oninput });
  oninput();
  return h("div", { class: "stack" }, h("p", {}, texts.howToStart), field(texts.name, input), output);
}

/** Quote a text, so that a shell cannot run the name of a member as a command. */
function forShell(text) {
  return /^[\w.,:=/-]+$/.test(text) ? text : `$'${showKey(fromText(text)).replaceAll("'", "\\x27")}'`;
}
