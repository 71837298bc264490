// The page of members: their status, the alarms, and the buttons for an operator (members.py).

import { button, Component, errorBox, fill, h, pageHeading } from "../lib/dom.js";
import { keptElements } from "../lib/lists.js";
import { follow, LiveStatus } from "../lib/live.js";
import { isRoot, mayAdminister } from "../lib/permissions.js";
import { texts } from "../texts/members.js";
import { addLearner, compact, disarm } from "./actions.js";
import { MemberCard } from "./card.js";
import { nameOf, showText, votesOf } from "./cluster.js";
import { downloadSnapshot } from "./snapshot.js";

export default class MembersPage extends Component {
  /** The newest value of each field of the stream. */
  #cluster = {};
  #status = new LiveStatus();
  #buttons = h("div", { class: "bar", hidden: true });
  #outcome = h("div", { class: "notice good outcome", "aria-live": "polite" });
  #list = h("div", { class: "members", role: "list" });
  #title = new Text();
  #sentence = new Text();
  #heading = pageHeading(this.#title, this.#sentence, this.#status, this.#buttons);
  #alarms = keptElements((alarm) => this.#alarm(alarm));
  #cards = keptElements(() => new MemberCard(mayAdminister() ? this.#run : null));
  /** Run a function of actions.js, and show the text that it returns. */
  #run = async (action, subject) => {
    fill(this.#outcome);
    fill(this.#outcome, await action(this.#cluster, subject));
  };

  start() {
    fill(
      this.#buttons,
      isRoot() && button(texts.snapshot, () => this.#run(downloadSnapshot, this.signal)),
      mayAdminister() && button(texts.compact, () => this.#run(compact)),
      mayAdminister() && button(texts.addLearner, () => this.#run(addLearner)),
    );
    const showOnly = (sentence, content) => {
      this.#buttons.hidden = true;
      [this.#title.data, this.#sentence.data] = [texts.pages.members, sentence];
      fill(this, this.#heading, this.#outcome, content);
    };
    showOnly(texts.loading);
    const receive = (changes) => this.#draw((this.#cluster = { ...this.#cluster, ...changes }));
    follow("members", {}, receive, this.#status, this.signal, (error) => showOnly("", errorBox(error)));
  }

  #draw(cluster) {
    const { members, alarms } = cluster;
    const cards = this.#cards(members.map(({ id }) => id));
    cards.forEach((card, at) => card.show(members[at], cluster));
    this.#buttons.hidden = !votesOf(members).answering;
    [this.#title.data, this.#sentence.data] = summary(cluster);
    fill(this, this.#heading, this.#alarms(alarms), this.#outcome, fill(this.#list, cards));
  }

  #alarm(alarm) {
    const member = this.#cluster.members.find(({ id }) => id === alarm.id);
    return h(
      "div",
      { class: "notice bad", role: "alert" },
      h("strong", {}, texts.alarm(alarm.kind, member && nameOf(member))),
      h("p", {}, texts.alarms[alarm.kind]),
      mayAdminister() && button(texts.disarm, () => this.#run(disarm, alarm)),
    );
  }
}

/** Return the title of the page, and the sentence below it. */
function summary({ members, leader, voters, can_lose, broken_links }) {
  if (!voters) return [texts.pages.members, texts.onlyLearners];
  const leading = members.find(({ id }) => id === leader);
  if (leading && members.length === 1) return [texts.pages.members, texts.alone];
  const answering = texts.answering(members.filter(({ status }) => status).length, members.length);
  const votes = { ...votesOf(members), canLose: can_lose };
  let quorum = texts.quorum(votes);
  if (!leading) quorum = texts.noQuorum(votes);
  else if (votes.voters === 1) quorum = texts.oneVoter;
  return [
    leading ? texts.ledBy(nameOf(leading)) : texts.noLeader,
    `${answering} ${quorum} ${showText(broken_links)}`.trim(),
  ];
}
