// Runs the seed of the route in the simulator, and shows the recording.

import { failure, stream } from "../lib/api.js";
import { Component, button, codeInput, emptyState, errorBox, field, fill, h, select } from "../lib/dom.js";
import { navigate } from "../lib/router.js";
import { texts } from "../texts/raft.js";
import { RaftPicture } from "./picture.js";
import { Player } from "./player.js";
import { Recording } from "./recording.js";

/** A short run with five members, partitions, crashes and elections. */
const FIRST_SEED = "1728";

export class SimulatedRaft extends Component {
  #seed = codeInput({
    inputmode: "numeric",
    pattern: "[0-9]{1,15}",
    required: true,
    title: texts.seedFormat,
  });
  #bug = select(texts.bugs, "");
  #verdict = h("div", { class: "bar verdict", role: "status" });
  #result = h("div");

  start() {
    const onsubmit = () => navigate({ seed: this.#seed.value, bug: this.#bug.value });
    const fields = [field(texts.seed, this.#seed), field(texts.bug, this.#bug)];
    const run = h("button", { class: "primary" }, texts.run);
    fill(this, h("form", { class: "controls", onsubmit }, fields, run, this.#verdict), this.#result);
  }

  show({ seed = "", bug = "" }) {
    const signal = this.renewSignal();
    // The address may name any bug of the simulator.
    if (![...this.#bug.options].some(({ value }) => value === bug))
      this.#bug.add(new Option(bug.slice(0, 40), bug));
    [this.#seed.value, this.#bug.value] = [seed || this.#seed.value || FIRST_SEED, bug];
    fill(this.#verdict);
    if (seed) this.#run(Number(seed), bug, signal);
    else fill(this.#result, emptyState(texts.noRun, h("p", {}, texts.aboutRuns)));
  }

  async #run(seed, bug, signal) {
    const recording = new Recording();
    const progress = h("p", {}, texts.simulated(0));
    fill(
      this.#result,
      emptyState(
        texts.running,
        progress,
        button(texts.cancel, () => navigate({ seed: "" })),
      ),
    );
    try {
      for await (const { events } of stream("simulate", { seed, bug }, signal)) {
        for (const event of events) recording.add(event);
        progress.textContent = texts.simulated(recording.end);
      }
    } catch (error) {
      if (failure(error)) fill(this.#result, errorBox(error));
      return;
    }
    if (!signal.aborted) this.#showRun(recording, seed, bug);
  }

  #showRun(recording, seed, bug) {
    const { checker, what, digest } = recording.event(recording.last).verdict;
    const player = new Player(recording, false);
    // A failed run begins at the violation, from where the user steps backwards.
    if (checker) player.stopAt(recording.last);
    const next = button(texts.nextSeed, () => navigate({ seed: String(seed + 1) }));
    fill(
      this.#verdict,
      h(
        "span",
        { class: `badge ${checker ? "bad" : "good"}` },
        checker ? texts.failed : bug ? texts.notFound : texts.passed,
      ),
      h("span", { class: "remark" }, texts.digest(digest)),
      next,
    );
    const violation = h(
      "div",
      { class: "notice bad", role: "alert" },
      h("p", {}, texts.says.failed(what)),
      h("p", { class: "detail" }, texts.command(seed, bug)),
    );
    const picture = Object.assign(new RaftPicture(player), { tabIndex: -1 });
    fill(this.#result, Boolean(checker) && violation, picture);
    picture.focus({ preventScroll: true }); // the arrow keys do not step while the seed has the focus
  }
}

customElements.define("simulated-raft", SimulatedRaft);
