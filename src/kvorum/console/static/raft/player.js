// Moves through a recording, and keeps the messages that are on their way on the screen.
//
// A message takes a millisecond, and a timeout a thousand times as long. No single speed shows both. So slow
// motion also stops the clock before a member acts, until the messages for that member have arrived.

const SLOW_SPEED = 0.25;
const FLIGHT_SECONDS = 0.4;
const SLOW_FLIGHT_SECONDS = 0.7;
/** How long slow motion shows a member's state before the next one. */
const STATE_SECONDS = 0.25;
/** The part of the way at which the messages of a single step stop. */
const STEP_PROGRESS = 0.55;
/** At full speed, equal messages that are closer than this part of the way share one dot. */
const SPACING = 0.15;
/** How far a live picture may be behind the events. They arrive ten times a second. */
const LIVE_SECONDS = 0.25;

export const isHeartbeat = ({ type }) => type.startsWith("MsgHeartbeat");

export class Player {
  /** The number of the last event that is shown. */
  position = -1;
  time = 0;
  isPlaying = true;
  isSlow = false;
  showsHeartbeats = true;
  /** Whether events were dropped before they were shown. */
  hasSkipped = false;
  /** Messages, each with its sender `from`, its `progress` from 0 to 1, and where it stops during a pause. */
  flights = [];
  #screenSeconds = 0;
  #changedAt = new Map();

  constructor(recording, isLive) {
    this.recording = recording;
    this.isLive = this.followsLive = isLive;
    this.world = recording.world(-1);
  }

  /** Let some seconds pass on the screen. */
  advance(seconds) {
    this.#screenSeconds += seconds;
    const way = seconds / (this.isSlow ? SLOW_FLIGHT_SECONDS : FLIGHT_SECONDS);
    for (const flight of this.flights)
      if (this.isPlaying || flight.progress < flight.stop)
        flight.progress = Math.min(flight.progress + way, this.isPlaying ? 1 : flight.stop);
    this.flights = this.flights.filter(({ progress }) => progress < 1);
    if (this.isPlaying) this.#play(seconds);
  }

  #play(seconds) {
    const { recording } = this;
    if (this.position < recording.first - 1) {
      this.hasSkipped = !this.followsLive;
      this.seek(recording.last);
    }
    const earliest = this.followsLive ? recording.end - LIVE_SECONDS : recording.begin;
    this.time = Math.min(
      Math.max(this.time + seconds * (this.isSlow ? SLOW_SPEED : 1), earliest),
      recording.end,
    );
    for (let event; (event = recording.event(this.position + 1))?.at <= this.time;) {
      if (this.isSlow && this.#mustWait(event)) {
        this.time = event.at;
        return;
      }
      this.#show(this.position + 1, 0);
    }
    if (!this.isLive && this.position === recording.last) this.pause();
  }

  #mustWait({ member, state }) {
    if (state && this.#screenSeconds < this.#changedAt.get(member) + STATE_SECONDS) return true;
    return this.flights.some(({ to }) => to === member);
  }

  #show(number, stop) {
    const event = this.recording.event(number);
    [this.position, this.world] = [number, event.world];
    if (event.state) this.#changedAt.set(event.member, this.#screenSeconds);
    for (const message of this.#messages(event)) {
      const flight = { ...message, from: event.member, progress: 0, stop };
      const covers = (other) =>
        other.progress < SPACING &&
        ["from", "to", "type", "reject"].every((part) => other[part] === flight[part]);
      if (!this.flights.some(covers)) this.flights.push(flight);
    }
  }

  #messages({ sent = [] }) {
    return sent.filter((message) => this.showsHeartbeats || !isHeartbeat(message));
  }

  /** Show an event, or the nearest one that is kept. */
  seek(number) {
    const { recording } = this;
    if (recording.last < 0) return;
    this.flights = [];
    this.#show(Math.min(Math.max(number, recording.first), recording.last), STEP_PROGRESS);
    this.time = recording.event(this.position).at;
  }

  /** Pause at an event. */
  stopAt(number) {
    this.pause();
    this.seek(number);
  }

  /** Pause at the next event that shows something. `direction` is 1 or -1. */
  step(direction) {
    const isHidden = (event) => event && (event.sent ? !this.#messages(event).length : event.skipped);
    let number = this.position + direction;
    while (isHidden(this.recording.event(number))) number += direction;
    this.stopAt(number);
  }

  /** Pause at the next notable event. */
  jump(direction) {
    const isAhead = ({ number }) => direction * (number - this.position) > 0;
    const note = this.recording.notes[direction > 0 ? "find" : "findLast"](isAhead);
    this.stopAt(note?.number ?? direction * Infinity);
  }

  pause() {
    this.isPlaying = this.followsLive = this.hasSkipped = false;
  }

  togglePlaying() {
    if (this.isPlaying) return this.pause();
    if (!this.isLive && this.position === this.recording.last) this.seek(0);
    this.isPlaying = true;
  }

  setSlow(isSlow) {
    [this.isSlow, this.followsLive] = [isSlow, false];
    if (!isSlow && this.isLive && this.isPlaying) this.goLive();
  }

  goLive() {
    this.isSlow = this.hasSkipped = false;
    this.isPlaying = this.followsLive = true;
    this.seek(Infinity);
  }
}
