// What a change to many keys will do. bulk_plan.py describes the messages.

import { CallError } from "../lib/api.js";
import { showShortKey } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { texts } from "../texts/bulk.js";

const SAMPLES = 5;
/** The memory for the batches. It is enough to copy three million keys of 50 bytes. */
const MAX_BYTES = 500e6;
const ITEM_BYTES = 100;

export class Plan {
  #groups = {};
  #bytes = 0;
  /** One for each transaction. */
  batches = [];
  /** The number of keys in all batches. */
  keys = 0;

  add({ batches, groups }) {
    for (const batch of batches) {
      this.batches.push(batch);
      this.keys += batch.keys;
      for (const { key } of batch.items) this.#bytes += key.length + ITEM_BYTES;
    }
    if (this.#bytes > MAX_BYTES) throw new CallError("invalid", texts.tooManyKeys);
    for (const [name, more] of Object.entries(groups)) {
      const group = (this.#groups[name] ??= { keys: 0, bytes: 0, samples: [] });
      group.keys += more.keys;
      group.bytes += more.bytes;
      group.samples = [...group.samples, ...more.samples].slice(0, SAMPLES);
    }
  }

  /** Return an element for each group of keys, with its size and its first keys. */
  draw() {
    const section = (name) => {
      const { keys, bytes, samples } = this.#groups[name];
      return h(
        "div",
        { class: `group ${name}` },
        h(
          "div",
          { class: "bar" },
          h("h3", { class: "gap" }, texts.keyGroups[name]),
          texts.amount(keys, bytes),
        ),
        h(
          "ul",
          {},
          samples.map((key) => h("li", { class: "code" }, showShortKey(key))),
          keys > samples.length && h("li", { class: "hint" }, texts.andMore(keys - samples.length)),
        ),
      );
    };
    return Object.keys(texts.keyGroups)
      .filter((name) => this.#groups[name])
      .map(section);
  }
}
