// The bytes of the tree's rows. They arrive after the rows, because the member has to read the values.

import { failure, stream } from "../lib/api.js";
import { bytes } from "../texts/common.js";
import { texts } from "../texts/keys.js";

/** A branch with as many keys gets its size from one survey of the whole tree (`diagnosis/limits.py`). */
const CROWDED_KEYS = 5000;
/** The rest after a measurement, as a multiple of its time. So measurements take 2 % of the time. */
const REST_FACTOR = 49;
const LONGEST_REST_MS = 300_000;

/** Repeats a measurement when it is stale and has rested. */
export class Measurement {
  #running = null;
  #restsUntil = 0;
  #currentAt = Date.now();
  isStale = true;

  /** The last time at which the sizes were seen to be current. */
  get currentAt() {
    if (!this.isStale && !this.#running) this.#currentAt = Date.now();
    return this.#currentAt;
  }

  /**
   * Begin `work(signal)` if it is due. It may return the seconds for which its result was kept.
   * `isUrgent` replaces a running one. `shares` lengthens the rest.
   */
  async run(work, signal, shares, isUrgent = false) {
    if (!isUrgent && (!this.isStale || this.#running || performance.now() < this.#restsUntil)) return;
    this.stop();
    const [running, began] = [(this.#running = new AbortController()), performance.now()];
    this.isStale = false;
    try {
      const now = Date.now();
      const age = (await work(AbortSignal.any([signal, running.signal]))) ?? 0;
      this.#currentAt = now - 1000 * age;
      this.isStale ||= age > 0;
    } catch (error) {
      if (failure(error)) this.isStale = true; // the listing shows the reason
    } finally {
      const now = performance.now();
      this.#restsUntil = now + Math.min(REST_FACTOR * shares * (now - began), LONGEST_REST_MS);
      if (this.#running === running) this.#running = null;
    }
  }

  stop() {
    this.#running?.abort();
  }
}

export const isCrowded = ({ count }) => count >= CROWDED_KEYS;

/** Measure and show the rows of a branch that are not crowded. `rows` is a map by key, in order. */
export async function measureRows(rows, { prefix, separator }, signal) {
  const ranges = [];
  let range = null;
  for (const row of rows.values()) {
    if (isCrowded(row)) range = null;
    else if (range) range.last = row.key;
    else ranges.push((range = { first: row.key, last: row.key }));
  }
  if (ranges.length === 0) return;
  for await (const message of stream("sizes", { prefix, separator, ranges }, signal)) {
    for (const size of message.rows) showSize(rows.get(size.key), size);
  }
}

/** Return the sizes of the crowded branches by key, and the age of their survey in seconds. */
export async function surveyCrowded(fields, signal) {
  const last = (await Array.fromAsync(stream("space", fields, signal))).at(-1);
  return [new Map(last.crowded.map((size) => [size.key, size])), last.age_seconds];
}

export function showSize(row, size) {
  if (!row || !size) return;
  const { current_bytes, history_bytes } = size;
  row.element.dataset.size = bytes(current_bytes);
  row.element.title = texts.storedBytes(bytes(current_bytes), history_bytes && bytes(history_bytes));
}
