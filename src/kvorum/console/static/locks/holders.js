// The user who holds a lock. Neither a key nor a lease records one, so only an audit log knows it (audit.py).

import { call, failure } from "../lib/api.js";
import { fromText } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { sleep, throttled } from "../lib/schedule.js";
import { callerOf } from "../overview/parts.js";

/** The pause before each search, because a busy lock has a new holder with each update of the page. */
const PAUSE_MS = 1000;
const LINES = 20;
/** These calls end when the client has its turn, so their lines may have a later revision than the key. */
const WAITING_CALLS = ["Lock/Lock", "Election/Campaign"];

/** Return a function that returns an element for a place in a queue. It gets the user if that is known. */
export function holderNames(signal) {
  /** By key and revision. A card is drawn again whenever its waiters change. */
  const elements = new Map();
  const waiting = [];
  let isPossible = true;
  const search = throttled(async () => {
    const { element, place } = waiting.shift() ?? {};
    if (waiting.length) search();
    if (!element?.isConnected || !isPossible) return;
    try {
      const { lines, members } = await call("audit", { key: place.key.head, limit: LINES }, signal);
      isPossible = members.some((member) => member.is_searched);
      element.textContent = userIn(lines, place);
    } catch (error) {
      if (failure(error)?.kind === "denied") isPossible = false; // each attempt would be a line in the log
    }
  }, signal);
  return (place) => {
    const id = `${place.since} ${place.key.head}`;
    if (elements.has(id)) return elements.get(id);
    const element = h("span", { class: "hint holder" });
    elements.set(id, element);
    sleep(PAUSE_MS, signal).then(() => {
      for (const [other, { isConnected }] of elements) if (!isConnected) elements.delete(other);
      if (!element.isConnected) return;
      waiting.push({ element, place });
      search();
    });
    return element;
  };
}

/** Return the caller that has created the key of a place, or "". Others may have written it since. */
function userIn(lines, { key, since }) {
  const isKey = (one) => ("key" in one ? fromText(one.key) : atob(one.key_base64 ?? "")) === key.head;
  const line = lines.findLast(
    ({ call: name, revision, keys = [] }) =>
      (revision === since || (revision > since && WAITING_CALLS.includes(name))) &&
      keys.some((one) => one.op === "put" && isKey(one)),
  );
  const { user = "", certificate = "" } = line ?? {};
  return user || certificate ? callerOf({ user: fromText(user), certificate: fromText(certificate) }) : "";
}
