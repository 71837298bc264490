// The members on a ring, their links, and the messages between them.

import { fill, h, svg } from "../lib/dom.js";
import { texts } from "../texts/raft.js";
import { isHeartbeat } from "./player.js";
import { isRunning, roleOf, shortened, shownMembers, votersOf } from "./world.js";

const WIDTH = 480;
/** The space for labels above the highest middle of a member, and below the lowest one. */
const MARGIN = 76;
const heightOf = (count) => (count > 5 ? 460 : 400);
const RADIUS = 27;
/** The distance from the middle of a member to the ends of its links. */
const CLEARANCE = RADIUS + 12;
const NAME_LENGTH = 14;
const DOT_RADIUS = { heartbeat: 2.5, append: 5, vote: 6, snapshot: 8, request: 4, refusal: 5 };
const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

export class Ring {
  #links = svg("g");
  #members = svg("g");
  #messages = svg("g", { class: "messages" });
  #dots = new WeakMap();
  #places = new Map();
  #world;
  element = svg(
    "svg",
    {
      class: "ring",
      role: "img",
      "aria-label": texts.ring,
    },
    this.#links,
    this.#members,
    this.#messages,
  );

  drawWorld(world) {
    const members = shownMembers((this.#world = world));
    const height = heightOf(members.length);
    this.element.setAttribute("viewBox", `${-WIDTH / 2} ${-height / 2} ${WIDTH} ${height}`);
    this.#places = new Map(members.map(({ id }, at) => [id, placeOf(at, members.length)]));
    fill(
      this.#links,
      members.flatMap((a, at) => members.slice(at + 1).map((b) => this.#link(a, b))),
    );
    fill(
      this.#members,
      members.map((member) => node(world, member, this.#places.get(member.id))),
    );
  }

  drawFlights(flights, hasLabels) {
    this.#messages.classList.toggle("labelled", hasLabels);
    const drawn = flights.filter(
      ({ from, to }) => from !== to && this.#places.has(from) && this.#places.has(to),
    );
    fill(
      this.#messages,
      drawn.map((flight) => this.#move(flight)),
    );
  }

  #isCut(from, to) {
    return this.#world.cuts.some(([a, b]) => a === from && b === to);
  }

  #link(a, b) {
    const point = (part) => between(this.#places.get(a.id), this.#places.get(b.id), part, 0);
    const [start, middle, end] = [0, 0.5, 1].map(point);
    const [there, back] = [this.#isCut(a.id, b.id), this.#isCut(b.id, a.id)];
    const follows = (one, other) => one.state.leader === other.id && other.state.role === "leader";
    let kind = "idle";
    if (there || back) kind = "cut";
    else if (!isRunning(a) || !isRunning(b)) kind = "away";
    else if (follows(a, b) || follows(b, a)) kind = "led";
    const degrees = (Math.atan2(end.y - start.y, end.x - start.x) * 180) / Math.PI + (there ? 0 : 180);
    return svg(
      "g",
      { class: `link ${kind}` },
      svg("line", { x1: start.x, y1: start.y, x2: end.x, y2: end.y }),
      kind === "cut" &&
        svg("path", {
          d: there && back ? "M-4-4 4 4M-4 4 4-4" : "M-6-4-1 0-6 4M3-6V6", // a cross, or an arrow at a wall
          transform: `translate(${middle.x} ${middle.y}) rotate(${degrees})`,
        }),
    );
  }

  #move(flight) {
    if (!this.#dots.has(flight)) this.#dots.set(flight, dot(flight));
    const element = this.#dots.get(flight);
    const { from, to } = flight;
    const progress = reducedMotion.matches ? 0.6 : flight.progress;
    const isCut = this.#isCut(from, to);
    const { x, y } = between(
      this.#places.get(from),
      this.#places.get(to),
      isCut ? progress / 2 : progress,
      6,
    );
    element.setAttribute("transform", `translate(${x} ${y})`);
    element.setAttribute("opacity", isCut || !isRunning(this.#world.members.get(to)) ? 1 - progress ** 3 : 1);
    return element;
  }
}

/** Return the middle of a member. The ring fills the height also if no member is at its lowest point. */
function placeOf(at, count) {
  if (count === 1) return { x: 0, y: -20, scale: 1.6, isAbove: false };
  if (count === 2) return { x: at ? 130 : -130, y: -10, scale: 1, isAbove: false };
  const angle = (2 * Math.PI * at) / count;
  const depth = (1 - Math.cos(angle)) / (count % 2 ? 1 + Math.cos(Math.PI / count) : 2);
  const x = 164 * Math.sin(angle);
  return {
    x,
    y: (heightOf(count) - 2 * MARGIN) * (depth - 0.5),
    scale: count > 7 ? 0.85 : 1,
    isAbove: depth < 0.49,
    outwards: depth < 0.9 ? x / 8 : 0,
  };
}

/** Return a point of the way between two members, `aside` to the right of it. */
function between(a, b, part, aside) {
  const length = Math.hypot(b.x - a.x, b.y - a.y);
  const [dx, dy] = [(b.x - a.x) / length, (b.y - a.y) / length];
  const way = CLEARANCE + part * (length - 2 * CLEARANCE);
  return { x: a.x + dx * way - dy * aside, y: a.y + dy * way + dx * aside };
}

function node(world, member, { x, y, scale, isAbove, outwards = 0 }) {
  const role = roleOf(world, member);
  const term = String(member.state?.term ?? "–");
  const label = { x: outwards, y: isAbove ? -RADIUS - 29 : RADIUS + 25 };
  return svg(
    "g",
    { class: "node", "data-role": role, transform: `translate(${x} ${y}) scale(${scale})` },
    svg("circle", { class: "disc", r: RADIUS }),
    ballot(world, member, role),
    svg("text", { class: "unit", y: -8 }, texts.term),
    svg("text", { class: "term", y: 12, "font-size": Math.min(19, 68 / term.length) }, term),
    svg("text", { class: "called", ...label }, shortened(member.name, NAME_LENGTH)),
    svg("text", { class: "role", ...label, dy: 16 }, texts.roles[role]),
  );
}

/** Return one arc for each voter, in the order of the ring, around a candidate or a leader. */
function ballot(world, { id, state }, role) {
  if (!["leader", "candidate", "pre_candidate"].includes(role) || !state.voters) return [];
  const hasElected = (other) => role === "leader" && other?.term === state.term && other.vote === id;
  const order = [...world.members.keys()];
  const voters = votersOf(state).sort((a, b) => order.indexOf(a) - order.indexOf(b));
  return voters.map((voter, at, { length }) => {
    const isGranted = state.granted.includes(voter) || hasElected(world.members.get(voter)?.state);
    const gap = length > 1 ? 14 : 0;
    return svg("circle", {
      class: `arc ${isGranted ? "granted" : state.refused.includes(voter) ? "refused" : "open"}`,
      r: RADIUS + 6,
      pathLength: 360,
      "stroke-dasharray": `${360 / length - gap} 360`,
      transform: `rotate(${(360 * (at - 0.5)) / length - 90 + gap / 2})`,
    });
  });
}

function kindOf(message) {
  if (message.reject) return "refusal";
  if (isHeartbeat(message)) return "heartbeat";
  if (/Vote|Timeout|Transfer/.test(message.type)) return "vote";
  return { MsgApp: "append", MsgAppResp: "append", MsgSnap: "snapshot" }[message.type] ?? "request";
}

function dot(message) {
  const kind = kindOf(message);
  return svg(
    "g",
    { "data-message": kind, class: message.type.endsWith("Resp") && "answer" },
    svg("circle", { r: DOT_RADIUS[kind] }),
    kind !== "heartbeat" && svg("text", { y: -12 }, texts.label(message)),
  );
}

export function ringLegend() {
  const item = ([kind, label]) => h("li", {}, h("i", { "data-message": kind }), label);
  return h("ul", { class: "legend unmarked" }, Object.entries(texts.messageKinds).map(item));
}
