// The revisions of this browser's recent deletions, so that one in several parts can be restored as a whole.
// The history does not say which revisions belong together.

import { CLUSTER } from "../lib/api.js";

const STORED = `kvorum-deletions ${CLUSTER}`;
/** The storage has only a few megabytes. */
const [KEPT, CHARACTERS] = [10, 100_000];

const stored = () => JSON.parse(localStorage.getItem(STORED)) ?? [];

/** Record that keys of `selected` were deleted in the revisions `first` to `last`. */
export function recordDeletion(deletion) {
  if (JSON.stringify(deletion).length > CHARACTERS) return;
  const others = stored().filter(({ first }) => first !== deletion.first);
  localStorage.setItem(STORED, JSON.stringify([deletion, ...others].slice(0, KEPT)));
}

/** Return the recorded deletion of a key in a revision, or undefined. */
export function recordedDeletion(key, revision) {
  const covers = (row) => (row.is_branch ? key.startsWith(row.key) : key === row.key);
  return stored().find((one) => one.first <= revision && revision <= one.last && one.selected.some(covers));
}
