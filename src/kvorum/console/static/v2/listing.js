// The entries of a directory, and the facts of a node.

import { fromText, showShortKey } from "../lib/bytes.js";
import { emptyState, fact, h, warning } from "../lib/dom.js";
import { pager } from "../lib/lists.js";
import { link } from "../lib/router.js";
import { codeCell, numberCell, numberTitle, table, tr } from "../lib/table.js";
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

/** Return the facts of the node in a message. A listing that was cut has no indexes. */
export function facts({ node, above, is_above_denied }) {
  return h(
    "dl",
    { class: "facts" },
    node.created > 0 && [fact(texts.created, node.created), fact(texts.modified, node.modified)],
    fact(texts.ttl, countdown(node) ?? (above || is_above_denied ? texts.noOwnTtl : texts.never)),
    endsFirst(above, node) && fact(texts.expires, expiryWith(above)),
    is_above_denied && fact(texts.directoriesAbove, texts.aboveIsDenied),
    !node.is_directory && fact(texts.size, texts.bytes(node.size)),
  );
}

/** Return whether a directory, which may be null, expires before a node in it. */
function endsFirst(directory, node) {
  return Boolean(directory?.expiration) && !(Date.parse(node.expiration) <= Date.parse(directory.expiration));
}

/** Return the directory that first takes the entries of `node` with it: that node, one above it, or null. */
export function expiringDirectory(path, { node, above }) {
  if (endsFirst(above, node ?? {})) return above;
  return node?.expiration ? { ...node, path: directoryPath(path) } : null;
}

/** Return when and why a node ends with a directory. */
function expiryWith(directory) {
  const name = link({ path: directory.path }, { class: "code" }, showShortKey(directory.path, 80));
  return h("span", {}, texts.expiresWith(countdown(directory), name));
}

/** Return a warning if the value of a node may differ from the stored bytes. */
export function replacementWarning(node) {
  return node?.value.includes(fromText("\ufffd")) && warning(texts.replaced);
}

/** Return the elements for a message about a directory. `onpage` gets the offset of other rows. */
export function listing(path, message, isFiltered, onpage) {
  const { rows, offset, page_rows, count, is_cut } = message;
  const cut = is_cut && warning(texts.isCut);
  if (!count)
    return [
      cut,
      emptyState(isFiltered ? texts.noMatch : texts.emptyDirectory, h("p", {}, texts.hiddenNames)),
    ];
  const numbers = [texts.ttl, texts.modified].map(numberTitle);
  const lines = rows.map((entry) => row(directoryPath(path), entry, expiringDirectory(path, message)));
  const part = { start: offset, count: rows.length, size: page_rows, total: count };
  return [
    cut,
    pager(texts.entries, part, onpage),
    table(texts.entries, [texts.name, texts.value, ...numbers], lines),
  ];
}

function row(directory, entry, expiring) {
  const slash = entry.is_directory ? "/" : "";
  const [path, text] = [directory + entry.name + slash, showShortKey(entry.name, 80) + slash];
  const ttl = endsFirst(expiring, entry) ? [countdown(expiring), texts.withDirectory] : countdown(entry);
  return tr(
    codeCell(link({ path }, { name: text }, text)),
    h("td", { class: "code hint one-line" }, previewOf(entry.value, entry.size)),
    numberCell(ttl),
    numberCell(entry.modified),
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
