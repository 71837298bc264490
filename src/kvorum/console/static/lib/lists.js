// Long lists, and lists that change while the user reads them.

import { texts } from "../texts/common.js";
import { button, h } from "./dom.js";

/**
 * Return a function that maps items to elements. An item that equals one of the last call keeps its element. So
 * an update does not disturb a selected text, or a click that has begun.
 */
export function keptElements(build) {
  let kept = new Map();
  return (items) => {
    const entry = (item) => {
      const text = JSON.stringify(item);
      return [text, kept.get(text) ?? build(item)];
    };
    kept = new Map(items.map(entry));
    return [...kept.values()];
  };
}

/** Return buttons for the parts before and after a part of a list, or null if the part is the whole list. */
export function pager(name, { start, count, size, total }, onstart) {
  if (count === total) return null;
  const step = (label, to, disabled) =>
    button(label, () => onstart(to), { name: `${name} ${label}`, disabled });
  return h(
    "div",
    { class: "bar", role: "group", "aria-label": name },
    h("span", { class: "hint" }, texts.part(name, start, count, total)),
    step(texts.previousPart, Math.max(start - size, 0), start === 0),
    step(texts.nextPart, start + count, start + count === total),
  );
}
