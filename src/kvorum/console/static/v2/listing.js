// The entries of a directory, and the facts of a node.

import { fromText, showShortKey } from "../lib/bytes.js";
import { emptyState, fact, h, table, warning } from "../lib/dom.js";
import { pager } from "../lib/lists.js";
import { link } from "../lib/router.js";
import { texts } from "../texts/v2.js";
import { previewOf } from "../values/preview.js";

/** Return the path of a directory, with its final slash. */
export function directoryPath(path) {
  return path.endsWith("/") ? path : `${path}/`;
}

/** Return the parts of a path. Those of directories above it are links. */
export function breadcrumbs(path) {
  const names = path.replace(/\/$/, "").split("/", 64);
  const crumb = (name, at) => {
    const [text, above] = [at ? showShortKey(name, 80) : texts.root, `${names.slice(0, at + 1).join("/")}/`];
    if (above === directoryPath(path)) return h("bdi", {}, text);
    return [link({ path: above }, { name: above, dir: "auto" }, text), " / "];
  };
  return h("h3", { class: "code gap" }, names.flatMap(crumb));
}

export function facts(node) {
  return h(
    "dl",
    { class: "facts" },
    fact(texts.created, node.created),
    fact(texts.modified, node.modified),
    fact(texts.ttl, countdown(node) ?? texts.never),
    !node.is_directory && fact(texts.size, texts.bytes(node.size)),
  );
}

/** Return a warning if the value of a node may differ from the stored bytes. */
export function replacementWarning(node) {
  return node?.value.includes(fromText("\ufffd")) && warning(texts.replaced);
}

/** Return the elements for a message about a directory. `onpage` gets the offset of other rows. */
export function listing(path, { rows, offset, page_rows, count, is_cut }, isFiltered, onpage) {
  const cut = is_cut && warning(texts.isCut);
  if (!count)
    return [
      cut,
      emptyState(isFiltered ? texts.noMatch : texts.emptyDirectory, h("p", {}, texts.hiddenNames)),
    ];
  const numbers = [texts.ttl, texts.modified].map((title) => h("th", { class: "number" }, title));
  const body = h(
    "tbody",
    {},
    rows.map((entry) => row(directoryPath(path), entry)),
  );
  const part = { start: offset, count: rows.length, size: page_rows, total: count };
  return [
    cut,
    pager(texts.entries, part, onpage),
    table(texts.entries, [texts.name, texts.value, ...numbers], body),
  ];
}

function row(directory, entry) {
  const slash = entry.is_directory ? "/" : "";
  const [path, text] = [directory + entry.name + slash, showShortKey(entry.name, 80) + slash];
  return h(
    "tr",
    {},
    h("td", { class: "code" }, link({ path }, { name: text }, text)),
    h("td", { class: "code hint one-line" }, previewOf(entry.value, entry.size)),
    h("td", { class: "number" }, countdown(entry)),
    h("td", { class: "number" }, entry.modified),
  );
}

function countdown({ ttl }) {
  return ttl === null
    ? null
    : h("span", { "data-ends": performance.now() + 1000 * ttl }, texts.duration(Math.max(ttl, 0)));
}

/** Update the TTLs within an element. */
export function countDown(element) {
  for (const ttl of element.querySelectorAll("[data-ends]"))
    ttl.textContent = texts.duration(Math.max(Math.ceil((ttl.dataset.ends - performance.now()) / 1000), 0));
}
