// The first page: the doctor's findings, the members, the space and the busiest clients (doctor.py).

import { Component, copyButton, errorBox, fill, h, pageHeading, redraw } from "../lib/dom.js";
import { LiveStatus, repeat } from "../lib/live.js";
import { link } from "../lib/router.js";
import { texts } from "../texts/diagnosis.js";
import { hint, loadTable, problemsOf, REFRESH_MS, refusal } from "./parts.js";
import { SpacePicture } from "./space-picture.js";

const BUSIEST_ROWS = 5;

export default class OverviewPage extends Component {
  #status = new LiveStatus();
  #title = new Text(texts.pages.overview);
  #findings = h("div", { class: "stack findings" }, hint(texts.loading));
  #members = h("section", { class: "card stack" });
  #space = new SpacePicture();
  #clients = h("div", { class: "stack" }, hint(texts.loading));
  /** The findings as they are drawn. Drawing them again would end a selection in a command. */
  #drawn = "";

  start() {
    this.className = "page";
    const busiest = h(
      "div",
      { class: "bar" },
      h("h3", { class: "gap" }, texts.busiest),
      link({ page: "clients" }, {}, texts.allClients),
    );
    fill(
      this,
      pageHeading(this.#title, texts.sameAsDoctor, this.#status),
      this.#findings,
      h("div", { class: "columns" }, this.#members, this.#space),
      h("section", { class: "card stack busiest" }, busiest, this.#clients),
    );
    const showError = (error) => {
      [this.#title.data, this.#drawn] = [texts.pages.overview, ""];
      fill(this.#findings, errorBox(error));
    };
    repeat("doctor", {}, REFRESH_MS, (report) => this.#draw(report), this.#status, this.signal, showError);
    repeat(
      "top",
      {},
      REFRESH_MS,
      ({ rows, problems }) =>
        fill(this.#clients, loadTable(rows.slice(0, BUSIEST_ROWS)), problemsOf(problems)),
      new LiveStatus(),
      this.signal,
      (error) => fill(this.#clients, refusal(error)),
    );
  }

  #draw(report) {
    const { findings, unchecked, members, quota } = report;
    const actions = findings.filter(({ level }) => level === "action").length;
    this.#title.data = texts.verdict(actions, findings.length - actions);
    if (this.#drawn !== (this.#drawn = JSON.stringify([findings, unchecked])))
      fill(this.#findings, findings.map(finding), unchecked.map(texts.unchecked).map(hint));
    redraw(
      this.#members,
      h("h3", {}, link({ page: "members" }, { name: "members" }, texts.pages.members)),
      members.map(member),
      hint(texts.canLose(report.can_lose)),
      h("h3", {}, texts.quota),
      quota && h("progress", { value: quota.used_bytes, max: quota.bytes, "aria-label": texts.quota }),
      hint(quota ? texts.quotaUse(quota) : texts.noQuota),
    );
    if (members.length) this.#space.begin(Math.max(...members.map(({ used_bytes: used }) => used)));
  }
}

customElements.define("overview-page", OverviewPage);

function finding({ level, summary, evidence, advice, commands }) {
  const isUrgent = level === "action";
  const command = (text) =>
    h("div", { class: "bar" }, h("code", { class: "code" }, text), copyButton(texts.copy, text));
  return h(
    "section",
    { class: isUrgent ? "notice bad" : "notice" },
    h("h3", {}, `${texts.levels[level]}: ${summary}`),
    h("p", {}, evidence),
    h("p", {}, advice),
    commands.map(command),
  );
}

function member({ name, role, state }) {
  const absence = [state === "down" ? "silent" : "unknown", texts.memberStates[state]];
  const [kind, text] = state === "up" ? [role, texts.roles[role]] : absence;
  return h(
    "div",
    { class: "bar" },
    h("span", { class: "gap name" }, name),
    h("span", { class: `badge ${kind}` }, text),
  );
}
