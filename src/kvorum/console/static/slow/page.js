// Recent slow requests, with the time of each step (slow.py).

import { fromText, showShortKey } from "../lib/bytes.js";
import { Component, emptyState, fill, h, pageHeading, table } from "../lib/dom.js";
import { LiveStatus, repeat } from "../lib/live.js";
import {
  callerOf,
  codeCell,
  hint,
  numberCell,
  numberTitle,
  problemsOf,
  REFRESH_MS,
  refusal,
} from "../overview/parts.js";
import { texts } from "../texts/diagnosis.js";

const SHOWN_REQUESTS = 200;

export default class SlowPage extends Component {
  start() {
    const [status, content] = [new LiveStatus(), h("div", { class: "stack" }, hint(texts.loading))];
    this.className = "page";
    fill(this, pageHeading(texts.pages.slow, texts.aboutSlow, status), content);
    const draw = ({ requests, members }) => fill(content, listOf(requests), problemsOf(members));
    repeat("slow", {}, REFRESH_MS, draw, status, this.signal, (error) => fill(content, refusal(error)));
  }
}

customElements.define("slow-page", SlowPage);

function listOf(requests) {
  if (!requests.length) return emptyState(texts.noSlow);
  const columns = [
    ...[texts.time, texts.member, texts.client, texts.method, texts.key],
    ...[texts.total, ...Object.values(texts.steps)].map(numberTitle),
    texts.result,
  ];
  const more = requests.length - SHOWN_REQUESTS;
  return [
    table(texts.pages.slow, columns, h("tbody", {}, requests.slice(0, SHOWN_REQUESTS).map(line))),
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
  const caller = callerOf({ user: fromText(request.user), certificate: fromText(request.certificate) });
  return h(
    "tr",
    {},
    h("td", {}, texts.moment(request.time_ms)),
    h("td", {}, request.member),
    codeCell(caller, h("br"), request.address),
    h("td", {}, request.method),
    codeCell(showShortKey(request.key, 80)),
    numberCell(texts.milliseconds(request.seconds)),
    Object.keys(texts.steps).map(step),
    h("td", {}, request.result),
  );
}
