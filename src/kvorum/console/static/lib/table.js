import { texts } from "../texts/common.js";
import { h } from "./dom.js";

/**
 * Return a table that scrolls sideways on a phone. A column is a title or a `th`. `rows` is a list, or a `tbody`
 * that the caller keeps up to date.
 */
export function table(name, columns, rows) {
  const titles = columns.map((column) => (column instanceof Node ? column : h("th", {}, column)));
  const body = rows instanceof Node ? rows : h("tbody", {}, rows);
  const content = h("table", {}, h("thead", {}, tr(titles)), body);
  return h("div", { class: "table", tabindex: 0, role: "group", "aria-label": name }, content);
}

export const tr = (...cells) => h("tr", {}, ...cells);
export const td = (...content) => h("td", {}, ...content);
export const codeCell = (...content) => h("td", { class: "code" }, ...content);
export const numberCell = (content) => h("td", { class: "number" }, content);
export const numberTitle = (title) => h("th", { class: "number" }, title);

/** Return the title of a column of buttons. Only a screen reader shows it. */
export function actionsTitle() {
  return h("th", {}, h("span", { class: "only-spoken" }, texts.rowActions));
}
