// The revisions of this browser's recent deletions, so that one in several parts can be restored as a whole.
// The history does not say which revisions belong together.

import { CLUSTER } from "../lib/api.js";

const STORED = `kvorum-deletions ${CLUSTER}`;
const KEPT = 20;
/** The storage has only a few megabytes. */
const KEY_CHARACTERS = 1024;

const stored = () => JSON.parse(localStorage.getItem(STORED)) ?? [];

/** Record that the keys from `least` to `greatest` were deleted in the revisions `first` to `last`. */
export function recordDeletion(deletion) {
  if (deletion.least.length + deletion.greatest.length > KEY_CHARACTERS) return;
  const others = stored().filter(({ first, least }) => first !== deletion.first || least !== deletion.least);
  localStorage.setItem(STORED, JSON.stringify([deletion, ...others].slice(0, KEPT)));
}

/** Return the recorded deletion of a key in a revision, or undefined. */
export function recordedDeletion(key, revision) {
  return stored().find(
    ({ first, last, least, greatest }) =>
      first <= revision && revision <= last && least <= key && key <= greatest,
  );
}
