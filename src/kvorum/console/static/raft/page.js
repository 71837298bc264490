// The page of Raft. It shows the real members, or a run of the simulator if the route says so.

import { Component, errorBox, fill, h, pageHeading, redraw, toggle } from "../lib/dom.js";
import { LiveStatus, follow } from "../lib/live.js";
import { navigate } from "../lib/router.js";
import { texts } from "../texts/raft.js";
import { RaftPicture } from "./picture.js";
import { Player } from "./player.js";
import { Recording } from "./recording.js";
import { SimulatedRaft } from "./simulator.js";

export default class RaftPage extends Component {
  #view;

  show(route) {
    const [source, View] =
      route.source === "simulator" ? ["simulator", SimulatedRaft] : ["cluster", LiveRaft];
    if (!(this.#view instanceof View)) {
      this.#view = new View();
      const choose = (chosen) => navigate({ source: chosen });
      const choice = toggle(texts.source, texts.sources, Object.keys(texts.sources), source, choose);
      redraw(this, pageHeading(texts.pages.raft, texts.about[source], this.#view.status, choice), this.#view);
    }
    this.#view.show?.(route);
  }
}

class LiveRaft extends Component {
  status = new LiveStatus();
  #recording = new Recording();
  #problem = h("div");
  /** The time of day at which the clock of the stream has begun, or null without a stream. */
  #origin = null;

  start() {
    fill(this, this.#problem, new RaftPicture(new Player(this.#recording, true)));
    const begin = () => {
      this.#interrupt();
      return {};
    };
    const fail = (error) => {
      this.#interrupt();
      fill(this.#problem, errorBox(error));
    };
    follow("raft", begin, (message) => this.#receive(message), this.status, this.signal, fail);
  }

  #interrupt() {
    if (this.#origin !== null) this.#recording.add({ at: this.#recording.end, gap: true });
    this.#origin = null;
  }

  #receive({ events, until, began }) {
    const recording = this.#recording;
    this.#origin ??= Math.max(began, recording.end);
    for (const event of events) recording.add({ ...event, at: this.#origin + event.at });
    recording.end = this.#origin + until;
    recording.trim();
    fill(this.#problem);
  }
}

customElements.define("live-raft", LiveRaft);
