// The builder of transactions. The console's process runs them and writes their code from the same fields.

import { call, failure } from "../lib/api.js";
import { confirmWrite } from "../lib/confirm.js";
import { button, Component, copyButton, errorBox, fill, h, pageHeading, redraw, toggle } from "../lib/dom.js";
import { draftStore } from "../lib/drafts.js";
import { about } from "../lib/permissions.js";
import { sleep } from "../lib/schedule.js";
import { texts } from "../texts/transaction.js";
import { plain } from "../values/colours.js";
import { TransactionBlock } from "./rows.js";
import { question, resultView } from "./summary.js";

/** The pause in typing after which the code is written again. */
const TYPING_MS = 150;
/** Characters of the code that are shown. A copy has all. */
const SHOWN_CHARACTERS = 100_000;

const drafts = draftStore();

/** The rows of the builder. */
class TransactionDraft {
  blocks = Object.keys(texts.blocks).map((name) => new TransactionBlock(name));
  /** The JSON of the fields at the beginning, and of the last run. Neither is worth a question. */
  #empty;
  lastRun = "";
  /** What is below the rows. It also stays, so that Back returns to the same place. */
  result = h("div");
  codePane = h("section", { class: "stack", "aria-label": texts.code });
  language = "etcdctl";

  constructor() {
    for (const block of this.blocks.slice(0, 2)) block.addRow();
    this.#empty = JSON.stringify(this.fields);
  }

  get fields() {
    return Object.fromEntries(this.blocks.map((block) => [block.name, block.fields]));
  }

  get hasChanges() {
    return ![this.#empty, this.lastRun].includes(JSON.stringify(this.fields));
  }
}

export default class TransactionPage extends Component {
  #draft = drafts.get("") ?? new TransactionDraft();
  #form = h("form", { class: "stack", oninput: () => this.#writeCode() });
  #result = this.#draft.result;
  #codePane = this.#draft.codePane;
  #edits = 0;

  start() {
    drafts.set("", this.#draft);
    const run = !about.read_only && button(texts.review, () => this.#review(), { class: "primary" });
    fill(this.#form, this.#draft.blocks, h("div", {}, run));
    fill(this, pageHeading(texts.pages.transaction, texts.about), this.#form, this.#result, this.#codePane);
    this.#writeCode();
  }

  async #review() {
    if (!this.#form.reportValidity()) return;
    const { fields } = this.#draft;
    const send = () => {
      fill(this.#result); // a failed run must not leave an older result
      return fields;
    };
    const onanswer = (answer) => {
      this.#draft.lastRun = JSON.stringify(fields);
      fill(this.#result, resultView(fields, answer));
    };
    const dialog = {
      ...question(fields),
      title: texts.runTitle,
      action: texts.run,
      isRepeatable: false,
      onanswer,
    };
    if ((await confirmWrite("transaction", send, dialog)) === "written") this.#result.firstChild.focus();
  }

  async #writeCode() {
    const edit = ++this.#edits;
    if (!this.#form.checkValidity()) return this.#drawCode(null);
    this.#codePane.inert = true; // the code of the former rows must not be copied
    await sleep(TYPING_MS, this.signal);
    if (edit !== this.#edits) return;
    const answer = await call("transaction_code", this.#draft.fields, this.signal).catch(failure);
    if (edit === this.#edits && this.isConnected) this.#drawCode(answer);
  }

  /** Show the code in each language, a CallError, or null for incomplete rows. */
  #drawCode(answer) {
    const code = answer?.[this.#draft.language] ?? null;
    const choose = (language) => {
      this.#draft.language = language;
      this.#drawCode(answer);
    };
    const heading = [
      h("h3", {}, texts.code),
      toggle(texts.language, texts.languages, Object.keys(texts.languages), this.#draft.language, choose),
      h("span", { class: "gap" }),
      code && copyButton(texts.copy, code),
    ];
    const content =
      answer instanceof Error
        ? errorBox(
            answer,
            button(texts.retry, () => this.#writeCode()),
          )
        : codeView(answer, code);
    this.#codePane.inert = false;
    redraw(this.#codePane, h("div", { class: "bar" }, heading), content);
  }
}

function codeView(answer, code) {
  const hint = (text) => h("p", { class: "hint" }, text);
  if (!code) return hint(answer ? texts.noPrefixInEtcdctl : texts.incomplete);
  const omitted =
    code.length > SHOWN_CHARACTERS && h("em", {}, texts.omitted(code.length - SHOWN_CHARACTERS));
  const attributes = { class: "value", tabindex: 0, role: "group", "aria-label": texts.code };
  return [
    answer.needs_kvorumctl && code === answer.etcdctl && hint(texts.noLeaseInEtcdctl),
    answer.etcdctl_cannot_create && code === answer.etcdctl && hint(texts.noCreationInEtcdctl),
    h("pre", attributes, plain(code.slice(0, SHOWN_CHARACTERS)), omitted),
  ];
}
