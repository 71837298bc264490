// Imports a file in the format of `etcdctl get -w json`.

import { CallError, callOnce, stream } from "../lib/api.js";
import { showShortKey } from "../lib/bytes.js";
import { checkbox, field, h } from "../lib/dom.js";
import { texts } from "../texts/bulk.js";
import { ChangeDialog } from "./dialog.js";

/** A string of Chromium has at most 512 MiB. */
const MAX_FILE_BYTES = 500 * 1024 * 1024;
/** The part of the file in one call of the preview: IMPORTED_KEYS in base/limits.py, and far below CALL_BYTES. */
const PART_KEYS = 4096;
const PART_BYTES = 4 * 1024 * 1024;

export function importKeys() {
  const input = h("input", { type: "file", required: true });
  const overwrites = h("input", { type: "checkbox" });
  const inputs = [field(texts.file, input), checkbox(texts.overwrites, overwrites)];
  let file;
  async function* read(limits, signal) {
    const parsed = await parse(input.files[0]);
    signal.throwIfAborted(); // a later preview may have read another file
    file = parsed;
    for (const items of parts(file.values))
      yield* stream("plan_import", { ...limits, items, overwrites: overwrites.checked }, signal);
  }
  const withValue = (item) => ({ ...item, value: file.values.get(item.key) });
  const write = (items) => callOnce("import_batch", { items: items.map(withValue) });
  new ChangeDialog({ kind: "import", inputs, read, write, notes: () => file.notes });
}

/** Return the `values` of a file by key, and `notes` about it. Throws a CallError. */
async function parse(file) {
  try {
    if (file.size > MAX_FILE_BYTES) throw new Error(texts.fileTooLarge(MAX_FILE_BYTES));
    const { kvs, more } = JSON.parse(await file.text()) ?? {};
    if (!Array.isArray(kvs)) throw new Error(texts.noKvs);
    const values = new Map();
    for (const kv of kvs) {
      const [key, value] = [fromBase64(kv?.key), fromBase64(kv?.value ?? "")];
      if (!key || value === null) throw new Error(texts.badEntry(values.size + 1));
      if (values.has(key)) throw new Error(texts.twice(showShortKey(key)));
      values.set(key, value);
    }
    const leased = kvs.filter(({ lease }) => Number(lease)).length;
    const notes = [
      leased && texts.hadLeases(leased),
      more && texts.isPartial,
      !kvs.some(({ value }) => value) && texts.noValues,
    ];
    return { values, notes: notes.filter(Boolean) };
  } catch (error) {
    throw new CallError("file", error.message);
  }
}

/** Return the bytes, or null. `atob` alone would accept most plain words. */
function fromBase64(text) {
  const isValid =
    typeof text === "string" && text.length % 4 === 0 && !/[^A-Za-z0-9+/]/.test(text.replace(/==?$/, ""));
  return isValid ? atob(text) : null;
}

function* parts(values) {
  let [items, size] = [[], 0];
  for (const key of [...values.keys()].sort()) {
    const value = values.get(key);
    if (items.length === PART_KEYS || size + key.length + value.length > PART_BYTES) {
      yield items;
      [items, size] = [[], 0];
    }
    items.push({ key, value });
    size += key.length + value.length;
  }
  yield items;
}
