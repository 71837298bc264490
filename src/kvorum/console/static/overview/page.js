// The first page: the doctor's findings, the members, the space and the busiest clients (doctor.py).

import { bar, Component, copyButton, errorBox, fill, h, pageHeading, prose, redraw } from "../lib/dom.js";
import { LiveStatus, repeat } from "../lib/live.js";
import { isRoot } from "../lib/permissions.js";
import { link } from "../lib/router.js";
import { texts } from "../texts/diagnosis.js";
import { hint, loadTable, problemsOf, REFRESH_MS, refusal } from "./parts.js";
import { SpacePicture } from "./space-picture.js";

const BUSIEST_ROWS = 5;

export default class OverviewPage extends Component {
  #status = new LiveStatus();
  #title = new Text(texts.pages.overview);
  #findings = h("div", { class: "stack findings" }, hint(texts.loading));
  #coverage = h("div", { class: "stack coverage" });
  #members = h("section", { class: "card stack" });
  #space = new SpacePicture();
  #clients = h("div", { class: "stack" }, hint(texts.loading));
  /** By element: what it shows. Drawing that again would end a selection, for example in a command. */
  #drawn = new Map();

  start() {
    const clientsStatus = new LiveStatus();
    const busiest = bar(
      h("h3", { class: "gap" }, texts.busiest),
      clientsStatus,
      isRoot() && link({ page: "clients" }, {}, texts.allClients),
    );
    fill(
      this,
      pageHeading(this.#title, texts.sameAsDoctor, this.#status),
      this.#findings,
      this.#coverage,
      h("div", { class: "columns" }, this.#members, this.#space),
      h("section", { class: "card stack busiest" }, busiest, this.#clients),
    );
    const showError = (error) => {
      this.#title.data = texts.pages.overview;
      this.#drawn.clear();
      fill(this.#findings, errorBox(error));
      fill(this.#coverage);
      fill(this.#members);
    };
    repeat("doctor", {}, REFRESH_MS, (report) => this.#draw(report), this.#status, this.signal, showError);
    repeat(
      "top",
      {},
      REFRESH_MS,
      ({ rows, problems }) =>
        fill(this.#clients, loadTable(rows.slice(0, BUSIEST_ROWS), problems), problemsOf(problems)),
      clientsStatus,
      this.signal,
      (error) => fill(this.#clients, refusal(error)),
    );
  }

  #update(element, data, content) {
    const text = JSON.stringify(data);
    if (this.#drawn.get(element) !== text) fill(element, content);
    this.#drawn.set(element, text);
  }

  #draw(report) {
    const { findings, unchecked, shown = [], members, quota } = report;
    const actions = findings.filter(({ level }) => level === "action").length;
    this.#title.data = texts.verdict(actions, findings.length - actions);
    this.#update(this.#findings, findings, findings.map(finding));
    const isClear = !actions && shown.length > 0;
    const coverage = [isClear && verified(shown), ...unchecked.map(texts.unchecked).map(hint)];
    this.#update(this.#coverage, [isClear && shown, unchecked], coverage);
    redraw(
      this.#members,
      h("h3", {}, link({ page: "members" }, { name: "members" }, texts.pages.members)),
      members.map((one) => member(one, report)),
      hint(tolerance(report)),
      h("h3", {}, texts.quota),
      quota && h("progress", { value: quota.used_bytes, max: quota.bytes, "aria-label": texts.quota }),
      hint(quota ? texts.quotaUse(quota) : texts.noQuota),
    );
    const usedBytes = Math.max(...members.map(({ used_bytes: used }) => used));
    if (members.length) this.#space.follow(usedBytes, report.revision);
  }
}

function verified(sentences) {
  const items = sentences.map((sentence) => h("li", {}, prose(sentence)));
  return h("section", { class: "card stack" }, h("h3", {}, texts.shown), h("ul", {}, items));
}

/** Return the findings that need action, and their symptoms. */
function urgent({ findings }) {
  return findings
    .filter(({ level }) => level === "action")
    .flatMap((cause) => [cause, ...(cause.symptoms ?? [])]);
}

/** Return how many voters may fail. The number is also 0 without a quorum, which the findings report. */
function tolerance(report) {
  if (!report.leader || urgent(report).some(({ check }) => check === "quorum")) return "";
  const voters = report.members.filter(({ role }) => role !== "learner");
  return voters.length === 1 ? texts.oneVoter : texts.canLose(report.can_lose);
}

/** A symptom has no advice here, because only the remedy for its cause helps. */
function symptom({ summary, evidence }) {
  return h("li", {}, prose(summary), h("p", { class: "evidence" }, prose(evidence)));
}

function finding({ level, summary, evidence, advice, commands, symptoms = [] }) {
  const isUrgent = level === "action";
  const command = (text) => bar(h("code", { class: "code" }, text), copyButton(texts.copy, text));
  return h(
    "section",
    { class: isUrgent ? "notice bad" : "notice" },
    h("h3", {}, prose(`${texts.levels[level]}: ${summary}`)),
    h("p", {}, prose(evidence)),
    h("p", {}, prose(advice)),
    commands.map(command),
    symptoms.length > 0 && [h("h4", {}, texts.symptoms), h("ul", {}, symptoms.map(symptom))],
  );
}

function member({ name, role, state }, report) {
  const needsAction = state === "up" && urgent(report).some(({ member }) => member === name);
  // The report calls each other voter a follower, also one that is cut off or has no leader.
  const isInDoubt = state === "up" && role === "follower" && (needsAction || !report.leader);
  const absence = [state === "unreachable" ? "unknown" : "silent", texts.memberStates[state]];
  const [kind, text] = state === "up" ? [role, texts.roles[role]] : absence;
  return bar(
    h("span", { class: "gap name" }, name),
    !isInDoubt && h("span", { class: `badge ${kind}` }, text),
    needsAction && h("span", { class: "badge bad" }, texts.needsAction),
    isInDoubt && !needsAction && h("span", { class: "badge bad" }, texts.leaderless),
  );
}
