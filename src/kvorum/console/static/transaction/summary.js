// A transaction in words: before it runs, and with its results.

import { showShortKey } from "../lib/bytes.js";
import { bar, h, warning } from "../lib/dom.js";
import { link } from "../lib/router.js";
import { codeCell, table, td, tr } from "../lib/table.js";
import { texts } from "../texts/transaction.js";
import { previewOf } from "../values/preview.js";

/** Return the `content` of the dialog before a run, and whether it `isDanger`. */
export function question(fields) {
  const deletions = [...fields.then, ...fields.otherwise].filter((step) => step.action === "delete");
  const prefixes = deletions.filter((step) => step.is_prefix).map((step) => step.key);
  const block = ([name, { title, none }]) => [
    h("dt", {}, title),
    ...(fields[name].length ? fields[name].map(sentence) : [none]).map((words) => h("dd", {}, words)),
  ];
  const content = [
    prefixes.length > 0 && warning(prefixes.includes("") ? texts.deletesAll : texts.deletesPrefix),
    h("dl", { class: "transaction-summary" }, Object.entries(texts.blocks).flatMap(block)),
  ];
  return { content, isDanger: deletions.length > 0 };
}

/** Return the answer to the call `transaction` beside the steps that have run. */
export function resultView(fields, { succeeded, revision, results }) {
  const steps = succeeded ? fields.then : fields.otherwise;
  const heading = [
    h("h3", {}, texts.result),
    h(
      "span",
      { class: succeeded ? "badge good" : "badge warning" },
      succeeded ? texts.ranThen : texts.ranElse,
    ),
    h("span", { class: "hint" }, texts.revisionNumber(revision)),
  ];
  return h(
    "section",
    { class: "card stack result", tabindex: -1, "aria-label": texts.result },
    bar(heading),
    results.flatMap((result, at) => stepResult(steps[at], result)),
  );
}

function stepResult(step, { rows, count, deleted }) {
  const outcome = rows
    ? texts.found(rows.length, count)
    : deleted >= 0
      ? texts.deleted(deleted)
      : texts.written;
  const row = ({ key, preview, size, mod_revision }) =>
    tr(
      codeCell(link({ page: "keys", key }, {}, showShortKey(key))),
      codeCell(previewOf(preview, size), preview.length < size && "…"),
      td(mod_revision),
    );
  return [
    h("p", {}, sentence(step), h("span", { class: "badge" }, outcome)),
    rows?.length > 0 && table(outcome, [texts.key, texts.value, texts.revision], rows.map(row)),
  ];
}

function sentence({ action, target, key, is_prefix, relation, value, number, lease, keeps_lease, limit }) {
  const code = (bytes) => h("bdi", { class: "code" }, `"${showShortKey(bytes, 600)}"`);
  const keys = key ? [is_prefix && texts.everyKeyWith, code(key)] : [texts.allKeys];
  const leasing = keeps_lease ? texts.keepsLease : lease ? texts.withLease(lease) : texts.withoutLease;
  const words = target
    ? [texts.targets[target], texts.of, keys, texts.relations[relation], number ?? lease ?? code(value)]
    : [
        texts.actions[action],
        keys,
        action === "put" && ["=", code(value), leasing],
        limit && texts.atMost(limit),
      ];
  return words.flat().flatMap((word) => (word ? [word, " "] : []));
}
