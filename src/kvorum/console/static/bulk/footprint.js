// Where a change is in the history: its revisions, and a few prefixes that cover its keys. An address with
// both is enough to undo the change later, in any browser.

/** Each prefix takes one watch. Long ones are more likely to be within the user's permissions. */
const [PREFIXES, PREFIX_BYTES] = [16, 100];

export class Footprint {
  #length = PREFIX_BYTES;
  #starts = new Set();
  #onlyDeletes = true;
  /** Ascending and without overlaps, each with its `first` and `last` revision. */
  spans = [];

  /** Add the rows that a batch has written, and the spans of its transactions. */
  add(rows, spans) {
    this.#onlyDeletes &&= rows.every(({ kind }) => kind === "delete");
    for (const { first, last } of spans) {
      const former = this.spans.at(-1);
      if (former && first <= former.last + 1) former.last = Math.max(former.last, last);
      else this.spans.push({ first, last });
    }
    for (const key of rows.flatMap(({ key, source }) => (source ? [key, source] : key))) {
      this.#starts.add(key.slice(0, this.#length));
      while (this.#starts.size > PREFIXES) {
        this.#length--;
        this.#starts = new Set([...this.#starts].map((start) => start.slice(0, this.#length)));
      }
    }
  }

  /** The address at which the page of deleted keys offers to undo the change. */
  get address() {
    const selected = [...this.#starts].map((key) => ({ key, is_branch: key.length === this.#length }));
    const fields = { selected, spans: this.spans, only_deletions: this.#onlyDeletes };
    return `#/deleted?undo=${btoa(JSON.stringify(fields))}`;
  }
}

/** Return the fields of `plan_undo` for the part `undo` of such an address, or null if it is damaged. */
export function parseFootprint(part) {
  try {
    const { selected, spans, only_deletions } = JSON.parse(atob(part));
    return { selected, spans, only_deletions };
  } catch {
    return null;
  }
}
