// The page of charts. All charts have the same time span and the same cursor.

import { showShortKey } from "../lib/bytes.js";
import { checkbox, Component, errorBox, fill, h, pageHeading, prose, redraw, toggle } from "../lib/dom.js";
import { LiveStatus, follow } from "../lib/live.js";
import { currentRoute, navigate } from "../lib/router.js";
import { texts } from "../texts/charts.js";
import { TimeChart, legend } from "./time-chart.js";

/** The unit of each chart, by its field in a point (readings.py). */
const UNITS = {
  reads: "rate",
  writes: "rate",
  read_latency: "seconds",
  write_latency: "seconds",
  fsync: "seconds",
  watchers: "count",
  size: "bytes",
  size_in_use: "bytes",
};
/** In minutes, shortest first. */
const SPANS = Object.keys(texts.spans);
const COLOURS = 7;
/** How much the times of one point may differ between two streams. */
const JITTER_MS = 500;

export default class ChartsPage extends Component {
  /** The members of the last message, each with all its points. */
  #members = [];
  #hidden = new Set();
  #charts = new Map();
  #controls = h("div", { class: "bar" });
  #notes = h("div", { class: "stack" });
  #grid = h("div", { class: "charts" });

  start() {
    const status = new LiveStatus();
    const onpoint = (time) => this.#charts.forEach((chart) => chart.pointAt(time));
    for (const [name, unit] of Object.entries(UNITS))
      this.#charts.set(name, new TimeChart(texts.charts[name], unit, onpoint));
    fill(this, pageHeading(texts.pages.charts, texts.about, status), this.#controls, this.#notes, this.#grid);
    const onerror = (error) => {
      fill(this.#notes, errorBox(error));
      this.show(currentRoute());
    };
    follow("charts", {}, ({ members }) => this.#receive(members), status, this.signal, onerror);
  }

  #receive(members) {
    const now = Date.now();
    this.#members = members.map((member, at) => {
      const added = member.points.map((point) => ({ ...point, time: now - point.age }));
      // A new stream repeats the recorded points, with slightly different times.
      const end = added.length ? added[0].time - (added[0].is_first ? JITTER_MS : 0) : now;
      const former = this.#members.find(({ id }) => id === member.id)?.points ?? [];
      const kept = former.filter(({ time }) => time < end && time >= beginning(SPANS.at(-1), now));
      const name = showShortKey(member.name, 40) || member.id;
      return { ...member, name, colour: `colour-${at % COLOURS}`, points: [...kept, ...added] };
    });
    fill(this.#notes, notes(this.#members));
    fill(this.#grid, [...this.#charts.values()], h("p", { class: "hint" }, texts.howToRead));
    this.show(currentRoute());
  }

  show(route) {
    if (!this.#members.length) return;
    const now = Date.now();
    const hasAll = (span) => !this.#members.some(({ points }) => points[0]?.time < beginning(span, now));
    const span = SPANS.includes(route.span) ? route.span : (SPANS.find(hasAll) ?? SPANS.at(-1));
    const statistic = route.statistic === "p99" ? "p99" : "mean";
    this.#drawControls(span, statistic);
    const from = beginning(span, now);
    const shown = this.#members.filter(({ id }) => !this.#hidden.has(id));
    for (const [name, chart] of this.#charts) {
      const pointOf = ({ time, is_first, [name]: value }) => ({
        time,
        isFirst: is_first,
        value: UNITS[name] === "seconds" ? value?.[statistic] : value,
      });
      const lineOf = (member) => ({
        ...member,
        points: member.points.filter(({ time }) => time >= from).map(pointOf),
      });
      chart.show(shown.map(lineOf), from, now);
    }
  }

  #drawControls(span, statistic) {
    // New controls would lose a click that has begun.
    const state = JSON.stringify([span, statistic, this.#members.map(({ id, name }) => id + name)]);
    if (state === this.#controls.dataset.state) return;
    this.#controls.dataset.state = state;
    const choice = (part, labels, chosen) =>
      toggle(texts[part], labels, Object.keys(labels), chosen, (value) =>
        navigate({ [part]: value }, { replace: true }),
      );
    const boxes = this.#members.map((member) => this.#checkbox(member));
    redraw(
      this.#controls,
      choice("span", texts.spans, span),
      choice("statistic", texts.statistics, statistic),
      (boxes.length > 1 || this.#hidden.size > 0) &&
        h("div", { class: "bar", role: "group", "aria-label": texts.shownMembers }, boxes),
    );
  }

  #checkbox(member) {
    const onchange = ({ target }) => {
      this.#hidden[target.checked ? "delete" : "add"](member.id);
      this.show(currentRoute());
    };
    const checked = !this.#hidden.has(member.id);
    return checkbox(legend(member), h("input", { type: "checkbox", name: member.id, checked, onchange }));
  }
}

function beginning(span, now) {
  return now - Number(span) * 60_000;
}

function notes(members) {
  const without = (field) => members.filter((member) => !member[field]).map(({ name }) => name);
  const [unrecorded, unmeasured] = [without("is_recorded"), without("has_latency")];
  const badge = h("span", { class: "badge" }, texts.needsKvorum);
  return [
    unrecorded.length > 0 && h("p", { class: "hint" }, badge, " ", texts.notRecorded(unrecorded)),
    unmeasured.length > 0 && h("p", { class: "hint" }, texts.noLatency(unmeasured)),
    ...members
      .filter(({ problem }) => problem)
      .map(({ name, problem }) => h("p", { class: "notice" }, prose(texts.problem(name, problem)))),
  ];
}
