// How the page shows names and ranges. Both are bytes.

import { showShortKey } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { texts } from "../texts/users.js";

/** The role that may do everything, and the user that must have it. */
export const ROOT = "root";

export function showName(name) {
  return showShortKey(name, 60);
}

export function showRange({ kind, start, end }) {
  const part = (word, key) => [
    h("span", { class: "hint" }, word),
    h("bdi", { class: "code" }, showShortKey(key)),
  ];
  if (kind === "all") return h("span", {}, texts.rangeWords.all);
  return h("span", {}, part(texts.rangeWords[kind], start), kind === "range" && part(texts.before, end));
}
