// The role of each member over time, with marks for faults and elections. It is also a slider.

import { fill, h, svg } from "../lib/dom.js";
import { texts } from "../texts/raft.js";

/** The height of a member's lane, as in page.css. */
const LANE_PIXELS = 14;
const MARKED = ["fault", "leader", "membership", "violation"];
/** The slider stops at a mark that is this near. */
const SNAP_PIXELS = 4;
const POSITIONS = 1000;
/** The shortest time that a live timeline spans. */
const LIVE_SECONDS = 30;

export class Timeline {
  #player;
  #names = h("div", { class: "lane-names", "aria-hidden": "true" });
  #lanes = svg("svg", { "aria-hidden": "true" });
  #cursor = h("i", { class: "cursor" });
  #slider = h("input", {
    type: "range",
    max: POSITIONS,
    "aria-label": texts.timeline,
    oninput: () => this.#seek(this.#slider.value / POSITIONS),
    onpointermove: ({ offsetX, target }) =>
      (target.title = this.#markNear(offsetX / target.clientWidth)?.sentence ?? ""),
  });
  element = h(
    "div",
    { class: "timeline" },
    this.#names,
    h("div", { class: "track" }, this.#lanes, this.#cursor, this.#slider),
  );

  constructor(player) {
    this.#player = player;
  }

  get #seconds() {
    const { recording, isLive } = this.#player;
    return Math.max(recording.end - recording.begin, isLive ? LIVE_SECONDS : 0.001);
  }

  get #marks() {
    const { notes, first } = this.#player.recording;
    return notes.filter(({ kind, number }) => MARKED.includes(kind) && number >= first);
  }

  #part(time) {
    return Math.max(time - this.#player.recording.begin, 0) / this.#seconds;
  }

  #markNear(part) {
    const pixels = ({ at }) => Math.abs(this.#part(at) - part) * width;
    const width = this.#slider.clientWidth;
    return this.#marks.filter((mark) => pixels(mark) <= SNAP_PIXELS).sort((a, b) => pixels(a) - pixels(b))[0];
  }

  #seek(part) {
    const { recording } = this.#player;
    this.#player.stopAt(
      this.#markNear(part)?.number ?? recording.numberAt(recording.begin + part * this.#seconds),
    );
  }

  drawLanes() {
    const { recording } = this.#player;
    const lanes = [...recording.lanes.values()];
    const bars = lanes.flatMap(({ spans }, row) =>
      spans.map(({ at, role }, number) => {
        const [from, to] = [at, spans[number + 1]?.at ?? recording.end].map((time) => 100 * this.#part(time));
        const y = (row + 1) * LANE_PIXELS + 3;
        return svg("rect", { "data-role": role, x: `${from}%`, width: `${to - from}%`, y, height: 8, rx: 2 });
      }),
    );
    const mark = ({ at, kind }) =>
      svg("circle", {
        "data-note": kind,
        cx: `${100 * this.#part(at)}%`,
        cy: 7,
        r: kind === "violation" ? 6 : 3,
      });
    fill(
      this.#names,
      lanes.map(({ name }) => h("div", { class: "one-line" }, name)),
    );
    fill(this.#lanes, bars, this.#marks.map(mark));
  }

  drawCursor(clock) {
    const part = this.#part(this.#player.time);
    this.#cursor.style.left = `${100 * part}%`;
    this.#slider.value = part * POSITIONS;
    this.#slider.ariaValueText = clock;
  }
}
