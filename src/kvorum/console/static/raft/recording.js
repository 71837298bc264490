// The events that the page has received, each with the world after it.

import { notable } from "./story.js";
import { EMPTY_WORLD, roleOf, shownMembers, worldAfter } from "./world.js";

/** What a live page keeps: a quarter of an hour of three idle members, or about a minute of busy ones. */
const LIVE_EVENTS = 40_000;
const LIVE_NOTES = 300;

export class Recording {
  #events = [];
  /** The number of the oldest event that is kept. Numbers stay the same when events are dropped. */
  first = 0;
  /** The time up to which all events have arrived, in seconds. */
  end = 0;
  /** Notable events: `number`, `at`, `kind` and `sentence`. */
  notes = [];
  /** By the ID of a member: its `name`, and `spans` with the time `at` which each `role` has begun. */
  lanes = new Map();

  get last() {
    return this.first + this.#events.length - 1;
  }

  get begin() {
    return this.#events[0]?.at ?? this.end;
  }

  event(number) {
    return this.#events[number - this.first];
  }

  world(number) {
    return this.event(number)?.world ?? EMPTY_WORLD;
  }

  /** Return the number of the last event that is not later than a time. */
  numberAt(time) {
    return (
      this.first +
      Math.max(
        this.#events.findLastIndex(({ at }) => at <= time),
        0,
      )
    );
  }

  add(event) {
    const before = this.world(this.last);
    const at = (this.end = event.at = Math.max(event.at, this.end));
    event.world = worldAfter(before, event);
    this.#events.push(event);
    // The simulator names a fault just before its effect. The note leads to the picture with the effect.
    const note = this.notes.at(-1);
    if ((event.cuts || event.condition) && note?.at === at && this.event(note.number)?.fault)
      note.number = this.last;
    for (const [kind, sentence] of notable(before, event))
      this.notes.push({ number: this.last, at, kind, sentence });
    if (event.world !== before) this.#extendLanes(event);
  }

  #extendLanes({ world, at }) {
    const shown = shownMembers(world);
    for (const { id, name } of shown) this.lanes.set(id, { spans: [], ...this.lanes.get(id), name });
    for (const [id, { spans }] of this.lanes) {
      const member = world.members.get(id);
      const role = shown.includes(member) ? roleOf(world, member) : "unknown";
      if (spans.at(-1)?.role !== role) spans.push({ at, role });
    }
  }

  /** Drop the oldest events if there are too many. */
  trim() {
    this.notes.splice(0, this.notes.length - LIVE_NOTES);
    if (this.#events.length <= LIVE_EVENTS) return;
    this.first += this.#events.splice(0, this.#events.length - 0.9 * LIVE_EVENTS).length;
    for (const [id, { spans }] of this.lanes) {
      spans.splice(
        0,
        spans.findLastIndex(({ at }) => at <= this.begin),
      );
      if (spans.length === 1 && spans[0].role === "unknown") this.lanes.delete(id);
    }
  }
}
