// The time of a revision (revision_times.py). The times of all rows that are drawn together take one call.

import { texts } from "../texts/past.js";
import { call } from "./api.js";
import { fill, h, prose } from "./dom.js";

/** TIMED_REVISIONS of base/limits.py. */
const MAX_REVISIONS = 1000;
/** How long rows gather for a call. Those of a stream arrive one by one. */
const GATHER_MS = 50;
/** The short spans, by revision. A long one may shrink when another member answers again. */
const known = new Map();
let waiting = [];

/** Return an element that gets the time. It stays empty if no member knows that. */
export function revisionTime(revision) {
  const element = h("time", { class: "hint" });
  if (known.has(revision)) show(element, known.get(revision));
  else if (waiting.push({ revision, element }) === 1) setTimeout(ask, GATHER_MS);
  return element;
}

async function ask() {
  const all = waiting;
  waiting = [];
  if (known.size > MAX_REVISIONS) known.clear();
  while (all.length) {
    const rows = all.splice(0, MAX_REVISIONS);
    const revisions = rows.map(({ revision }) => ({ revision }));
    const { times } = await call("revision_times", { revisions }).catch(() => ({ times: [] }));
    times.forEach((span, at) => {
      if (span.time) known.set(rows[at].revision, span);
      show(rows[at].element, span);
    });
  }
}

function show(element, { time, earliest, latest }) {
  if (time) element.dateTime = new Date(time).toISOString();
  if (earliest) fill(element, prose(time ? texts.madeAt(time) : texts.madeBetween(earliest, latest)));
}
