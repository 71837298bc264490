// Bars of the space that each prefix takes, and the keys that take most (space.py).

import { DataAge } from "../lib/age.js";
import { failure, stream } from "../lib/api.js";
import { showShortKey } from "../lib/bytes.js";
import { bar, button, Component, errorBox, fill, h } from "../lib/dom.js";
import { link } from "../lib/router.js";
import { texts } from "../texts/diagnosis.js";
import { hint } from "./parts.js";

/** A larger store is measured only on request. With etcd, that reads all its values. */
const UNASKED_BYTES = 256 * 1024 * 1024;
/** Up to this size, a store is measured again when it has changed, but only after this pause. */
const [FOLLOWED_BYTES, PAUSE_MS] = [16 * 1024 * 1024, 15_000];
const SHOWN_PREFIXES = 12;
const SHOWN_KEYS = 3;

export class SpacePicture extends Component {
  #button = button(texts.measure, () => this.#measure(true), { class: "quiet" });
  #content = h("div", { class: "stack" }, hint(texts.loading));
  #problem = h("div");
  #age = new DataAge();
  /** The state of the store, and the time, at the last measurement that began by itself. */
  #last = null;
  #isEmpty = false;

  start() {
    this.className = "card stack";
    fill(
      this,
      bar(h("h3", { class: "gap" }, texts.space), this.#age, this.#button),
      this.#problem,
      this.#content,
    );
  }

  /** Measure the store if that is due. A small write changes only its revision, and a compaction only its size. */
  follow(usedBytes, revision) {
    const [last, state] = [this.#last, `${usedBytes} ${revision}`];
    const hasChanged = state !== last?.state;
    const isOutdated = (hasChanged && usedBytes <= FOLLOWED_BYTES) || this.#problem.hasChildNodes();
    const isDue = !last || (hasChanged && this.#isEmpty) || (isOutdated && Date.now() > last.time + PAUSE_MS);
    if (!isDue || this.#button.disabled) return;
    this.#last = { state, time: Date.now() };
    if (usedBytes <= UNASKED_BYTES) this.#measure(false);
    else if (this.#age.hidden || this.#isEmpty) fill(this.#content, hint(texts.largeStore));
  }

  /** The former picture stays, with its age, until there is a new one. */
  async #measure(fresh) {
    const began = Date.now();
    this.#button.disabled = true;
    try {
      for await (const { progress, ...space } of stream("space", { fresh }, this.signal)) {
        const share = progress && { value: progress.done, max: progress.total, "aria-label": texts.progress };
        fill(this.#problem, share && h("progress", share));
        if (share) continue;
        fill(this.#content, picture(space));
        this.#isEmpty = !sizeOf(space.total);
        this.#age.show(began - 1000 * space.age_seconds);
        if (space.age_seconds) this.#last = { time: began }; // an earlier result may lack the change
      }
    } catch (error) {
      if (failure(error)) fill(this.#problem, errorBox(error));
      if (this.#age.hidden) fill(this.#content);
    }
    this.#button.disabled = false;
  }
}

customElements.define("space-picture", SpacePicture);

const sizeOf = (usage) => usage.current_bytes + (usage.history_bytes ?? 0);

function picture(space) {
  const whole = sizeOf(space.total);
  const others = space.other_data.length > 0 && hint(texts.otherData(space.other_data));
  if (!whole) return [hint(space.is_partial ? texts.noReadableKeys : texts.noKeys), others];
  const least = space.prefixes.map(sizeOf).sort((one, other) => other - one)[SHOWN_PREFIXES - 1] ?? 0;
  const prefixes = space.prefixes.filter((usage) => sizeOf(usage) >= least).slice(0, SHOWN_PREFIXES);
  const notes = [!space.has_history && texts.withoutHistory, space.is_partial && texts.partial];
  const legend = ["current", "history"].map((part) => h("span", { class: `legend ${part}` }, texts[part]));
  return [
    h(
      "div",
      { class: "usages" },
      [{ ...space.total, depth: -1 }, ...prefixes].flatMap((one) => row(one, whole)),
    ),
    h("div", { class: "bar hint" }, legend, notes.filter(Boolean).join(" ")),
    others,
    h(
      "div",
      { class: "rankings" },
      ranking(texts.largestKeys, space.largest_keys, texts.spaceOf),
      ranking(texts.mostVersions, space.most_versions, ({ versions }) => texts.number(versions)),
    ),
  ];
}

function row(usage, whole) {
  const part = (name, size) => {
    const element = h("i", { class: name });
    element.style.width = `${(100 * (size ?? 0)) / whole}%`;
    return element;
  };
  const label = usage.depth < 0 ? texts.allKeys : showShortKey(usage.key, 60);
  const name = link(
    { page: "keys", prefix: usage.depth < 0 ? "" : usage.key, key: "" },
    { class: "code" },
    label,
  );
  name.style.paddingLeft = `${12 * (usage.depth + 1)}px`;
  const words = texts.spaceParts(usage);
  const parts = [part("current", usage.current_bytes), part("history", usage.history_bytes)];
  return [
    name,
    h("span", { class: "share", role: "img", title: words, "aria-label": words }, parts),
    h("span", { class: "number" }, texts.spaceOf(usage)),
  ];
}

function ranking(title, usages, figure) {
  const line = (usage) =>
    bar(
      link({ page: "keys", prefix: "", key: usage.key }, { class: "gap code" }, showShortKey(usage.key, 60)),
      h("span", { class: "number" }, figure(usage)),
    );
  return h("div", { class: "stack" }, h("h3", {}, title), usages.slice(0, SHOWN_KEYS).map(line));
}
