// Finds out whether a write of one key has happened although its response was lost.

import { call, failure } from "./api.js";

/** The call that finds the outcome of a write from the same fields (outcome.py, v2_keys.py). */
const CHECKS = { put: "outcome", delete: "outcome", v2_put: "v2_outcome", v2_delete: "v2_outcome" };
/** When each write with an open outcome was first sent. A repetition may conflict with the write itself. */
const unconfirmed = new Map();

/**
 * Return "written", "overwritten", "conflict" or "unknown" for a write that was sent at `sentAt`, or null if
 * there is nothing to add to its `error`, which is null after a success.
 */
export async function findOutcome(name, fields, error, sentAt) {
  if (!CHECKS[name]) return null;
  const write = JSON.stringify([name, fields]);
  const isLost = ["offline", "uncertain"].includes(error?.kind);
  if (!error) unconfirmed.delete(write);
  if (isLost && !unconfirmed.has(write)) unconfirmed.set(write, sentAt);
  if (!unconfirmed.has(write) || !(isLost || error.kind === "conflict")) return null;
  const seconds = Math.ceil((performance.now() - unconfirmed.get(write)) / 1000);
  const { outcome = "open" } = await call(CHECKS[name], { ...fields, seconds }).catch(failure);
  if (outcome === "open") return isLost ? null : "unknown";
  unconfirmed.delete(write);
  return outcome;
}
