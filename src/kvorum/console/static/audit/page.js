// The newest lines of the members' audit logs. The route has the question (audit.py).

import { DataAge } from "../lib/age.js";
import { fromText, parseKey, showKey, showShortKey } from "../lib/bytes.js";
import { checkbox, codeInput, Component, emptyState, field, fill, h, pageHeading } from "../lib/dom.js";
import { callPatiently } from "../lib/live.js";
import { queryForm } from "../lib/query.js";
import { codeCell, numberCell, numberTitle, table, td, tr } from "../lib/table.js";
import { callerOf, hint, problemsOf, refusal } from "../overview/parts.js";
import { texts } from "../texts/diagnosis.js";

const LINES = 100;
const SHOWN_KEYS = 3;
/** The fields of a line that have a column, or are of no use here. The others describe the call. */
const OWN_PLACES = "time user certificate address call keys more_keys result error revision logged_by".split(
  " ",
);

export default class AuditPage extends Component {
  #prefix = codeInput({ placeholder: texts.allKeys });
  #deletions = h("input", { type: "checkbox" });
  #results = h("div");
  #age = new DataAge();

  start() {
    const changes = () => ({
      prefix: parseKey(this.#prefix.value),
      only: this.#deletions.checked ? "deletions" : "",
    });
    const controls = [field(texts.prefix, this.#prefix), checkbox(texts.onlyDeletions, this.#deletions)];
    fill(
      this,
      pageHeading(texts.pages.audit, texts.aboutAudit, this.#age),
      queryForm(texts.search, changes, ...controls),
      this.#results,
    );
  }

  async show({ prefix, only }) {
    this.#prefix.value = showKey(prefix);
    this.#deletions.checked = only === "deletions";
    const content = h("div", { class: "stack" }, hint(texts.loading));
    fill(this.#results, content);
    this.#age.show(null);
    const fail = (error) => fill(content, refusal(error));
    const question = {
      key: prefix,
      prefix: Boolean(prefix),
      deletions: this.#deletions.checked,
      limit: LINES,
    };
    const answer = await callPatiently("audit", question, this.renewSignal(), fail);
    if (!answer) return;
    fill(content, listOf(answer), problemsOf(answer.members));
    this.#age.show();
  }
}

function listOf({ lines, members }) {
  const isOn = members.some((member) => member.is_searched);
  if (!lines.length) return emptyState(texts.noLines, !isOn && h("p", {}, texts.howToAudit));
  const columns = [
    texts.time,
    texts.client,
    texts.call,
    texts.keys,
    texts.result,
    numberTitle(texts.revision),
  ];
  return table(texts.pages.audit, [...columns, texts.member], lines.map(row));
}

const shown = (value) => showShortKey(fromText(String(value ?? "")));

function row(line) {
  const caller = callerOf({ user: fromText(line.user ?? ""), certificate: fromText(line.certificate ?? "") });
  const keys = (line.keys ?? []).slice(0, SHOWN_KEYS).map(keysText);
  const more = (line.keys?.length ?? 0) - keys.length + (line.more_keys ?? 0);
  const others = Object.keys(line).filter((name) => !OWN_PLACES.includes(name));
  const subjects = [
    ...keys,
    more > 0 && texts.andMore(more),
    ...others.map((name) => `${name}=${shown(line[name])}`),
  ];
  return tr(
    h("td", { class: "moment" }, texts.moment(line.time)),
    line.address ? codeCell(caller, h("br"), shown(line.address)) : td(texts.itself),
    td(shown(line.call)),
    codeCell(subjects.filter(Boolean).map((text) => h("div", {}, text))),
    td(shown(line.error ?? line.result)),
    numberCell(line.revision ?? ""),
    td(line.logged_by),
  );
}

/** Return an operation with its key or range. The line has each key as text or in Base64. */
function keysText(keys) {
  const [key, end] = ["key", "end"].map((name) =>
    name in keys ? fromText(keys[name]) : atob(keys[`${name}_base64`] ?? ""),
  );
  const prefixEnd = key.replace(/[^\xff]\xff*$/, (last) => String.fromCharCode(last.charCodeAt(0) + 1));
  let text = showShortKey(key);
  if (end === "\0") text = key === "\0" ? texts.allKeys : texts.keysFrom(text, "");
  else if (end) text = end === prefixEnd ? texts.withPrefix(text) : texts.keysFrom(text, showShortKey(end));
  return `${keys.op} ${text}${"deleted" in keys ? texts.deleted(keys.deleted) : ""}`;
}
