// One chart: a line for each member, and their values at the cursor.

import { bar, fill, h, svg } from "../lib/dom.js";
import { texts } from "../texts/charts.js";

/** The usual time between two points. */
const STEP_MS = 5000;
/** A line is interrupted between points that are further apart. */
const GAP_MS = 2.5 * STEP_MS;
const MINUTE_MS = 60_000;
/** The place of the lines in the drawing, and the least distance of two labels of times, in pixels. */
const [LEFT, RIGHT, TOP, BOTTOM, LABEL_WIDTH] = [64, 4, 8, 104, 96];
/** The least distance of two grid lines, by unit. */
const LEAST_STEPS = { rate: 0.5, seconds: 0.0001, bytes: 1000, count: 1 };
/** How far each key moves the cursor. */
const MOVES = {
  ArrowLeft: -STEP_MS,
  ArrowDown: -STEP_MS,
  ArrowRight: STEP_MS,
  ArrowUp: STEP_MS,
  PageDown: -MINUTE_MS,
  PageUp: MINUTE_MS,
  Home: -Infinity,
  End: Infinity,
  Escape: Infinity,
};

export class TimeChart extends HTMLElement {
  #unit;
  #lines = [];
  #from = 0;
  #to = 1;
  #highest = 1;
  #width = 0;
  #cursor = null;
  #drawing = svg("svg", { "aria-hidden": "true" });
  #marks = svg("g");
  #values = h("div", { class: "bar readout" });
  #when = h("span", { class: "hint when" });
  #plot;
  #resizes = new ResizeObserver(([{ contentRect }]) => {
    this.#width = contentRect.width;
    this.#draw();
  });

  /** `unit` is a key of `texts.units`. `onpoint` gets the time that the user points at, or null for now. */
  constructor([title, explanation], unit, onpoint) {
    super();
    this.#unit = unit;
    const move = (time) => onpoint(time >= this.#to ? null : Math.max(time, this.#from));
    const follow = ({ clientX }) => {
      const share = (clientX - this.#plot.getBoundingClientRect().left - LEFT) / this.#plotWidth;
      move(this.#from + share * (this.#to - this.#from));
    };
    const listeners = {
      onpointermove: follow,
      onpointerdown: follow,
      onpointerleave: ({ pointerType }) => pointerType !== "touch" && onpoint(null),
      onkeydown: (event) => {
        if (!(event.key in MOVES) || event.altKey || event.metaKey) return;
        event.preventDefault();
        move((this.#cursor ?? this.#to) + MOVES[event.key]);
      },
    };
    this.#plot = h("div", { role: "slider", tabindex: 0, "aria-label": title, ...listeners }, this.#drawing);
    const heading = bar(
      h("h3", {}, title),
      h("span", { class: "hint gap one-line" }, explanation),
      this.#when,
    );
    fill(this, heading, this.#plot, this.#values);
  }

  connectedCallback() {
    this.#resizes.observe(this.#plot);
  }

  disconnectedCallback() {
    this.#resizes.disconnect();
  }

  /** Draw lines. Each has `name`, `colour` and `points`. A point has `time`, `isFirst`, and maybe a `value`. */
  show(lines, from, to) {
    [this.#lines, this.#from, this.#to] = [lines, from, to];
    this.#draw();
  }

  /** Show the values at a time, or the newest ones for null. */
  pointAt(cursor) {
    this.#cursor = cursor = cursor && Math.max(cursor, this.#from);
    const time = cursor ?? this.#to;
    const found = this.#lines.map((line) => {
      const point = nearest(line.points, time, cursor ? STEP_MS : GAP_MS);
      return { ...line, point, text: point ? texts.units[this.#unit](point.value) : texts.noValue };
    });
    const dot = ({ point, colour }) =>
      point && svg("circle", { class: colour, cx: this.#x(point.time), cy: this.#y(point.value), r: 3 });
    const rule = svg("path", { class: "cursor", d: `M${this.#x(time)},${TOP}V${BOTTOM}` });
    fill(this.#marks, cursor && [rule, ...found.map(dot)]);
    const when = cursor ? texts.second(cursor) : texts.now;
    const value = (line) => h("span", { class: "reading" }, legend(line), h("b", {}, line.text));
    fill(this.#when, when);
    fill(this.#values, found.map(value));
    this.#plot.ariaValueNow = ((100 * (time - this.#from)) / (this.#to - this.#from)).toFixed(1);
    this.#plot.ariaValueText = [when, ...found.map(({ name, text }) => `${name} ${text}`)].join(", ");
  }

  get #plotWidth() {
    return Math.max(this.#width - LEFT - RIGHT, 1);
  }

  #x(time) {
    return LEFT + (this.#plotWidth * (time - this.#from)) / (this.#to - this.#from);
  }

  #y(value) {
    return BOTTOM - ((BOTTOM - TOP) * value) / this.#highest;
  }

  #draw() {
    const values = this.#lines.flatMap(({ points }) => points.flatMap(({ value }) => value ?? []));
    const levels = values.length ? gridLevels(Math.max(...values), this.#unit) : [0];
    this.#highest = levels.at(-1) || 1;
    const level = (value) => [
      svg("path", { class: "grid", d: `M${LEFT},${this.#y(value)}h${this.#plotWidth}` }),
      label(LEFT - 8, this.#y(value) + 4, "end", value ? texts.units[this.#unit](value) : "0"),
    ];
    fill(
      this.#drawing,
      levels.flatMap(level),
      this.#timeAxis(),
      this.#lines.flatMap((line) => this.#paths(line)),
      !values.length && label(LEFT + this.#plotWidth / 2, (TOP + BOTTOM) / 2, "middle", texts.noPoints),
      this.#marks,
    );
    this.pointAt(this.#cursor);
  }

  #timeAxis() {
    const fits = (minutes) => this.#x(this.#from + minutes * MINUTE_MS) - LEFT >= LABEL_WIDTH;
    const step = ([1, 2, 5, 10, 15, 20].find(fits) ?? 30) * MINUTE_MS;
    const parts = [];
    for (let time = Math.ceil(this.#from / step) * step; time <= this.#to; time += step) {
      const x = this.#x(time);
      parts.push(svg("path", { class: "grid", d: `M${x},${BOTTOM}v4` }));
      parts.push(label(Math.min(x, this.#width - 32), BOTTOM + 16, "middle", texts.minute(time)));
    }
    return parts;
  }

  /** Return the path of a line, and one for the points that have no neighbour. */
  #paths({ points, colour }) {
    const runs = [];
    for (const [at, { time, value, isFirst }] of points.entries()) {
      if (value === undefined) continue;
      const before = points[at - 1];
      if (isFirst || before?.value === undefined || time - before.time > GAP_MS) runs.push([]);
      runs.at(-1).push(`${this.#x(time).toFixed(1)},${this.#y(value).toFixed(1)}`);
    }
    const path = (kind, some) =>
      svg("path", { class: `${kind} ${colour}`, d: some.map((run) => `M${run.join("L")}h0`).join("") });
    const single = runs.filter((run) => run.length === 1);
    return [path("line", runs), path("dots", single)];
  }
}

customElements.define("time-chart", TimeChart);

/** Return the name of a line, behind its colour. */
export function legend({ name, colour }) {
  return h("span", { class: `legend ${colour}` }, h("bdi", {}, name));
}

function label(x, y, anchor, text) {
  return svg("text", { x, y, "text-anchor": anchor }, text);
}

/** Return at most five round values, from 0 to at least `highest`. */
function gridLevels(highest, unit) {
  const least = Math.max(highest / 4, LEAST_STEPS[unit]);
  const power = 10 ** Math.floor(Math.log10(least));
  const step = power * [1, 2, 5, 10, 20].find((factor) => factor * power >= least);
  return Array.from({ length: Math.max(Math.ceil(highest / step), 1) + 1 }, (_, at) => at * step);
}

/** Return the point that is nearest to a time, or null if it is too far away or has no value. */
function nearest(points, time, mostMs) {
  const distance = (point) => (point ? Math.abs(point.time - time) : mostMs);
  const found = points.reduce((best, point) => (distance(point) <= distance(best) ? point : best), null);
  return found?.value === undefined ? null : found;
}
