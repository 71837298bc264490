// Imports a file. The console's process reads it, with the reader of `kvorumctl import`.

import { CallError, callOnce, stream } from "../lib/api.js";
import { checkbox, field, h } from "../lib/dom.js";
import { texts } from "../texts/bulk.js";
import { ChangeDialog } from "./dialog.js";

/** In Base64, the file must fit into CALL_BYTES of limits.py. */
const MAX_FILE_BYTES = 23 * 1024 * 1024;

export function importKeys() {
  const input = h("input", { type: "file", required: true });
  const [overwrites, partial, emptyValues] = [1, 2, 3].map(() => h("input", { type: "checkbox" }));
  const [encoding, leased] = [texts.encodings, texts.leasedChoices].map(choice);
  const inputs = [
    field(texts.file, input),
    field(texts.encoding, encoding),
    field(texts.leasedKeys, leased),
    checkbox(texts.acceptsPartial, partial),
    checkbox(texts.acceptsEmptyValues, emptyValues),
    checkbox(texts.overwrites, overwrites),
  ];
  let values, skipped;
  async function* read(limits, signal) {
    const fields = {
      file: await inBase64(input.files[0]),
      encoding: encoding.value,
      leased: leased.value,
      partial: partial.checked,
      empty_values: emptyValues.checked,
    };
    const parts = [];
    for await (const part of stream("read_import", fields, signal)) parts.push(part);
    signal.throwIfAborted(); // a later preview may have read another file
    values = new Map(parts.flatMap(({ items }) => items.map(({ key, value }) => [key, value])));
    skipped = parts[0].skipped;
    for (const { items } of parts)
      yield* stream("plan_import", { ...limits, items, overwrites: overwrites.checked }, signal);
  }
  const withValue = (item) => ({ ...item, value: values.get(item.key) });
  const write = (items) => callOnce("import_batch", { items: items.map(withValue) });
  const notes = () => (skipped ? [texts.leasedAreSkipped(skipped)] : []);
  new ChangeDialog({ kind: "import", inputs, read, write, notes });
}

function choice(labels) {
  const options = Object.entries(labels).map(([value, label]) => h("option", { value }, label));
  return h("select", {}, options);
}

/** Return the content of a file. Throws a CallError. */
function inBase64(file) {
  if (file.size > MAX_FILE_BYTES) throw new CallError("file", texts.fileTooLarge(MAX_FILE_BYTES));
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(reader.result.split(";base64,")[1] ?? "");
    reader.onerror = () => reject(new CallError("file", reader.error.message));
    reader.readAsDataURL(file);
  });
}
