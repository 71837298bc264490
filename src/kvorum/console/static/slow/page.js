// Recent slow requests by caller and method. A group opens to show the time of each step (slow.py).

import { fromText, showShortKey } from "../lib/bytes.js";
import { button, Component, emptyState, fill, h, pageHeading, redraw } from "../lib/dom.js";
import { LiveStatus, repeat } from "../lib/live.js";
import { codeCell, numberCell, numberTitle, table, td, tr } from "../lib/table.js";
import { callerOf, hint, problemsOf, REFRESH_MS, refusal } from "../overview/parts.js";
import { texts } from "../texts/diagnosis.js";

const SHOWN_GROUPS = 100;
const SHOWN_REQUESTS = 200;
const GROUP_COLUMNS = 8;

export default class SlowPage extends Component {
  #content = h("div", { class: "stack" }, hint(texts.loading));
  /** The names of the groups that show their requests. */
  #open = new Set();
  /** What is drawn. Drawing it again would end a selection, and scroll the tables back. */
  #drawn = "";

  start() {
    const status = new LiveStatus();
    fill(this, pageHeading(texts.pages.slow, texts.aboutSlow, status), this.#content);
    const showError = (error) => {
      this.#drawn = "";
      fill(this.#content, refusal(error));
    };
    repeat("slow", {}, REFRESH_MS, (answer) => this.#draw(answer), status, this.signal, showError);
  }

  #draw(answer) {
    if (this.#drawn === (this.#drawn = JSON.stringify([answer, ...this.#open]))) return;
    const { groups, members } = answer;
    const columns = [
      ...[texts.requests, texts.client, texts.address, texts.method],
      ...[texts.total, texts.longest].map(numberTitle),
      ...[texts.mainCause, texts.latest],
    ];
    const rows = groups.slice(0, SHOWN_GROUPS).flatMap((group) => this.#rowsOf(group, answer));
    redraw(
      this.#content,
      groups.length
        ? table(texts.pages.slow, columns, rows)
        : members.some(({ problem }) => !problem) && emptyState(texts.noSlow),
      groups.length > SHOWN_GROUPS && hint(texts.andMore(groups.length - SHOWN_GROUPS)),
      problemsOf(members),
    );
  }

  #rowsOf(group, answer) {
    const { user, certificate, host, method, positions } = group;
    const name = JSON.stringify([user, certificate, host, method]);
    const isOpen = this.#open.has(name);
    const toggle = () => {
      this.#open[isOpen ? "delete" : "add"](name);
      this.#draw(answer);
    };
    const caller = callerOf({ user: fromText(user), certificate: fromText(certificate) });
    const requests = positions.map((at) => answer.requests[at]);
    const opener = button(texts.requestCount(requests.length), toggle, {
      name,
      "aria-expanded": `${isOpen}`,
    });
    const summary = tr(
      td(opener),
      codeCell(caller),
      codeCell(host),
      td(method),
      [group.seconds, group.longest_seconds].map((seconds) => numberCell(texts.milliseconds(seconds))),
      td(texts.steps[group.cause]),
      h("td", { class: "one-line" }, texts.moment(requests[0].time_ms)),
    );
    if (!isOpen) return [summary];
    const list = listOf(texts.requestsOf(caller, host, method), requests);
    return [summary, tr(h("td", { class: "requests", colspan: GROUP_COLUMNS }, list))];
  }
}

function listOf(name, requests) {
  const columns = [
    ...[texts.time, texts.member, texts.address, texts.key],
    ...[texts.total, ...Object.values(texts.steps)].map(numberTitle),
    texts.result,
  ];
  const more = requests.length - SHOWN_REQUESTS;
  return [
    table(name, columns, requests.slice(0, SHOWN_REQUESTS).map(line)),
    more > 0 && hint(texts.andMore(more)),
  ];
}

function line(request) {
  const step = (name) =>
    h(
      "td",
      { class: name === request.cause ? "number cause" : "number" },
      texts.milliseconds(request.steps[name]),
    );
  return tr(
    h("td", { class: "moment" }, texts.moment(request.time_ms)),
    td(request.member),
    h("td", { class: "code one-line" }, request.address),
    codeCell(showShortKey(request.key, 80)),
    numberCell(texts.milliseconds(request.seconds)),
    Object.keys(texts.steps).map(step),
    td(request.result),
  );
}
