// The page of locks and elections: all queues, or the one that the part `name` of the route names (locks.py).

import { countdown, leaseLink, routeToKey, showHead, TimedView } from "../leases/parts.js";
import { parseKey, showKey, showShortKey } from "../lib/bytes.js";
import { command } from "../lib/command.js";
import { bar, codeInput, Component, emptyState, field, fill, h, pageHeading } from "../lib/dom.js";
import { keptElements } from "../lib/lists.js";
import { LiveStatus } from "../lib/live.js";
import { queryForm } from "../lib/query.js";
import { link } from "../lib/router.js";
import { codeCell, table, td, tr } from "../lib/table.js";
import { texts } from "../texts/locks.js";
import { isSecret } from "../values/objects.js";
import { previewOf } from "../values/preview.js";
import { holderNames } from "./holders.js";

export default class LocksPage extends Component {
  #status = new LiveStatus();
  #input = codeInput();
  #back = link({ name: "" }, { class: "button" }, texts.all);
  #content = h("div");
  #holder;

  start() {
    this.#holder = holderNames(this.signal);
    const changes = () => ({ name: parseKey(this.#input.value) });
    const form = queryForm(texts.find, changes, field(texts.name, this.#input));
    form.append(this.#back);
    fill(this, pageHeading(texts.heading, texts.about, this.#status), form, this.#content);
  }

  show({ name = "" }) {
    [this.#input.value, this.#back.hidden] = [showKey(name), !name];
    const [cards, lists] = [keptElements((queue) => card(queue, this.#holder)), keptElements(otherNames)];
    const draw = ({ queues, others, search: { examined, total, unit } }) => [
      ...cards(queues),
      ...lists([others]),
      !queues.length &&
        examined === total &&
        emptyState(texts.noLocks, h("p", {}, texts.whyNoLocks), command(texts.example)),
      examined < total && h("p", { class: "hint" }, texts.searching(examined, total, unit)),
    ];
    const source = {
      name: "locks",
      fields: { queue: name },
      status: this.#status,
      whyDenied: texts.whyDenied,
      draw,
    };
    fill(this.#content, new TimedView(source));
  }
}

function nameLink(name) {
  return link({ name }, { class: "code", name: `queue ${name}` }, showShortKey(name) || '""');
}

function otherNames(names) {
  const items = names.map((name) => h("li", {}, nameLink(name)));
  const list = h("ul", { class: "unmarked" }, items);
  return names.length > 0 && h("div", { class: "stack" }, h("h3", {}, texts.others), list);
}

function card({ name, count, places, hidden }, holder) {
  const title = h("h3", {}, nameLink(name));
  if (!places.length) {
    const reason = hidden ? texts.hiddenPlaces[hidden](count) : texts.free;
    return h("section", { class: "card stack" }, title, h("p", { class: "hint" }, reason));
  }
  // Both have the same keys, but only the candidates of an election have values.
  const kind = places.some(({ value }) => value.size) ? "election" : "lock";
  const columns = [texts.place, texts.lease, texts.timeLeft, texts.since, texts.value];
  const rows = places.map((place, at) => row(place, at, kind, at === 0 && holder(place)));
  return h(
    "section",
    { class: "card stack" },
    bar(
      title,
      h("span", { class: "badge" }, texts.kinds[kind]),
      h("span", { class: "hint" }, texts.waiting(count - 1)),
    ),
    table(showShortKey(name), columns, rows),
    count > places.length && h("p", { class: "hint" }, texts.andMore(count - places.length)),
  );
}

function row({ key, value, since, lease }, at, kind, user) {
  return tr(
    td(h("span", { class: at ? "badge" : "badge leader" }, at ? texts.waiter(at) : texts.first[kind]), user),
    td(lease ? leaseLink(lease) : h("span", { class: "badge warning" }, texts.noLease)),
    td(lease ? countdown(lease) : texts.never),
    td(link(routeToKey(key), { class: "id", title: texts.showKey }, texts.revisionNumber(since))),
    codeCell(isSecret(value.head) ? previewOf(value.head, value.size) : showHead(value)),
  );
}
