// The picture of a recording with its controls. It is the same for real members and for the simulator.

import { bar, button, checkbox, Component, fill, h, svg } from "../lib/dom.js";
import { texts } from "../texts/raft.js";
import { logLegend, logRows } from "./logs.js";
import { NoteList } from "./notes.js";
import { Ring, ringLegend } from "./ring.js";
import { describe, summary } from "./story.js";
import { Timeline } from "./timeline.js";
import { shownMembers } from "./world.js";

/** While the recording plays, only the messages move in each frame. */
const REDRAW_MS = 80;
/** A longer time between two frames means that the tab was hidden. */
const LONGEST_FRAME_MS = 500;
/** How long the page says that messages are left out. */
const SAMPLED_SECONDS = 2;
const ICONS = {
  previousEvent: "M8 4 4 8l4 4M13 4 9 8l4 4",
  stepBack: "M10 4 6 8l4 4",
  stepForward: "m6 4 4 4-4 4",
  nextEvent: "m3 4 4 4-4 4M8 4l4 4-4 4",
};

export class RaftPicture extends Component {
  #player;
  #timeline;
  #notes;
  #ring = new Ring();
  #title = h("h3");
  #majority = h("p", { class: "hint" });
  #brokenLinks = h("p", { class: "notice bad", hidden: true });
  #caption = h("p", { class: "caption" });
  #untraced = h("p", { class: "remark" });
  #sampled = h("p", { class: "remark", hidden: true }, texts.sampled);
  #logs = h("div", { class: "logs" });
  #clock = h("span", { class: "clock gap" });
  #play = button(texts.pause, () => this.#player.togglePlaying(), { class: "play" });
  #live = button(texts.goLive, () => this.#player.goLive(), { class: "primary", hidden: true });
  #slow = h("input", { type: "checkbox", onchange: ({ target }) => this.#player.setSlow(target.checked) });
  /** By the name of a part: the values that it was drawn for. */
  #drawn = {};
  #drawnMs = 0;

  constructor(player) {
    super();
    this.#player = player;
    this.#timeline = new Timeline(player);
    this.#notes = new NoteList(player);
  }

  start() {
    const card = (name, ...children) => h("section", { class: `card ${name}` }, ...children);
    const heading = (title, hint) =>
      h("div", { class: "bar card-title" }, h("h3", {}, title), h("p", { class: "hint" }, hint));
    fill(
      this,
      card("transport", this.#controls(), this.#timeline.element),
      card(
        "stage",
        h("div", { class: "bar card-title" }, this.#title, this.#majority),
        this.#ring.element,
        this.#brokenLinks,
        this.#caption,
        this.#untraced,
        ringLegend(),
      ),
      card("log-card", heading(texts.logs, texts.aboutLogs), this.#logs, logLegend(), this.#sampled),
      card("note-card", heading(texts.events, texts.aboutEvents), this.#notes.element),
      h("p", { class: "remark help" }, texts.help),
    );
    const { signal } = this;
    addEventListener("keydown", (event) => this.#press(event), { signal });
    const frame = (lastMs) => (nowMs) => {
      if (signal.aborted) return;
      this.#player.advance(Math.min(nowMs - (lastMs ?? nowMs), LONGEST_FRAME_MS) / 1000);
      this.#draw(nowMs);
      requestAnimationFrame(frame(nowMs));
    };
    requestAnimationFrame(frame());
  }

  #controls() {
    const player = this.#player;
    const icon = (name, onclick) =>
      button(
        svg("svg", { viewBox: "0 0 16 16", "aria-hidden": "true" }, svg("path", { d: ICONS[name] })),
        onclick,
        {
          class: "icon",
          "aria-label": texts[name],
          title: texts[name],
        },
      );
    const onchange = ({ target }) => (player.showsHeartbeats = target.checked);
    return bar(
      h(
        "div",
        { class: "buttons" },
        icon("previousEvent", () => player.jump(-1)),
        icon("stepBack", () => player.step(-1)),
        this.#play,
        icon("stepForward", () => player.step(1)),
        icon("nextEvent", () => player.jump(1)),
      ),
      checkbox(texts.slowMotion, this.#slow),
      checkbox(texts.heartbeats, h("input", { type: "checkbox", checked: true, onchange })),
      this.#clock,
      this.#live,
    );
  }

  #press(event) {
    const { target, key } = event;
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    if (target.matches("select, input:not([type=range], [type=checkbox])")) return;
    const direction = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (direction) this.#player[event.shiftKey ? "jump" : "step"](direction);
    else if (key === " " && !target.matches("button, [type=checkbox]")) this.#player.togglePlaying();
    else return;
    event.preventDefault();
  }

  /** Return whether a part was last drawn for other values. */
  #differs(part, ...values) {
    const isSame = values.every((value, at) => value === this.#drawn[part]?.[at]);
    this.#drawn[part] = values;
    return !isSame;
  }

  #draw(nowMs) {
    const { recording, world, position, time, flights, isPlaying, isSlow, followsLive } = this.#player;
    const hasNewMode = this.#differs("mode", isPlaying, isSlow, followsLive);
    if (hasNewMode) this.#drawMode();
    if (hasNewMode || !isPlaying || nowMs - this.#drawnMs >= REDRAW_MS) {
      this.#drawnMs = nowMs;
      const width = this.#logs.clientWidth;
      if (this.#differs("world", world, width)) this.#drawWorld(world, width);
      if (this.#differs("lanes", recording.end)) this.#timeline.drawLanes();
      if (this.#differs("notes", position, recording.first, recording.notes.at(-1))) this.#notes.draw();
      if (this.#differs("time", time, position, recording.end) || hasNewMode) this.#drawTime();
    }
    if (this.#differs("flights", world, flights.at(-1), flights.at(-1)?.progress) || hasNewMode)
      this.#ring.drawFlights(flights, isSlow || flights.every(({ stop }) => stop));
  }

  #drawMode() {
    const { isPlaying, isSlow, isLive, followsLive } = this.#player;
    this.#play.textContent = isPlaying ? texts.pause : texts.play;
    this.#slow.checked = isSlow;
    if (followsLive && document.activeElement === this.#live) this.#play.focus();
    this.#live.hidden = !isLive || followsLive;
    this.#caption.ariaLive = isPlaying ? "off" : "polite";
  }

  #drawWorld(world, width) {
    [this.#title.textContent, this.#majority.textContent] = summary(world);
    this.#ring.drawWorld(world);
    this.#brokenLinks.hidden = !world.brokenLinks;
    fill(this.#brokenLinks, world.brokenLinks);
    fill(this.#logs, logRows(world, width));
    const names = shownMembers(world)
      .filter(({ state }) => state?.needs_kvorum)
      .map(({ name }) => name);
    this.#untraced.hidden = !names.length;
    fill(
      this.#untraced,
      names.length > 0 && [h("span", { class: "badge" }, texts.needsKvorum), " ", texts.untraced(names)],
    );
  }

  #drawTime() {
    const { recording, world, time, isLive, followsLive, hasSkipped } = this.#player;
    if (recording.last < 0) return;
    const clock = texts.time(time, isLive);
    if (followsLive) this.#clock.textContent = texts.timeOfDay(time);
    else if (isLive) this.#clock.textContent = texts.behind(clock, recording.end - time, hasSkipped);
    else this.#clock.textContent = texts.timeOfRun(clock, recording.end);
    this.#timeline.drawCursor(clock);
    this.#sampled.hidden = time - world.sampledAt >= SAMPLED_SECONDS;
    const caption = this.#captionText();
    if (this.#differs("caption", caption)) this.#caption.textContent = caption;
  }

  #captionText() {
    const { recording, world, position, isPlaying, isSlow } = this.#player;
    const step = (isSlow || !isPlaying) && describe(recording, position);
    return step || (shownMembers(world).length === 1 ? texts.alone : "");
  }
}

customElements.define("raft-picture", RaftPicture);
