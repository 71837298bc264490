// Who causes the load (top.py).

import { Component, fill, h, pageHeading } from "../lib/dom.js";
import { LiveStatus, repeat } from "../lib/live.js";
import { hint, loadTable, problemsOf, REFRESH_MS, refusal } from "../overview/parts.js";
import { texts } from "../texts/diagnosis.js";

export default class ClientsPage extends Component {
  start() {
    const [status, content] = [new LiveStatus(), h("div", { class: "stack" }, hint(texts.loading))];
    fill(this, pageHeading(texts.pages.clients, texts.aboutClients, status), content);
    const draw = ({ rows, row_count: count, console_requests: own, problems }) =>
      fill(
        content,
        loadTable(rows, problems),
        count > rows.length && hint(texts.andMore(count - rows.length)),
        own > 0 && hint(texts.withoutConsoles(texts.rate(own))),
        problemsOf(problems),
      );
    repeat("top", {}, REFRESH_MS, draw, status, this.signal, (error) => fill(content, refusal(error)));
  }
}
