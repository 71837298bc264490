// Imports a file. The console's process reads it piece by piece, with the reader of `kvorumctl import`.

import { CallError, stream } from "../lib/api.js";
import { showShortKey } from "../lib/bytes.js";
import { bar, checkbox, field, h, select } from "../lib/dom.js";
import { texts } from "../texts/bulk.js";
import { ChangeDialog } from "./dialog.js";

const PIECE_BYTES = 4 * 1024 * 1024;
/** A Map holds no more keys. */
const MAX_KEYS = 2 ** 24;

export function importKeys() {
  let file, leftOut;
  const name = h("p", { class: "code" }, texts.noFile);
  // A browser ignores the choice of the file that the input has already, even if its content is new.
  const onchange = ({ target }) => {
    file = target.files[0] ?? file;
    [name.textContent, target.value] = [file?.name ?? texts.noFile, ""];
  };
  const [overwrites, partial, emptyValues] = [1, 2, 3].map(() => h("input", { type: "checkbox" }));
  const [encoding, leased] = [texts.encodings, texts.leasedChoices].map((labels) => select(labels, ""));
  const inputs = [
    field(texts.file, h("input", { type: "file", onchange })),
    name,
    h("p", { class: "hint" }, texts.byHand),
    h("pre", { class: "code" }, texts.example),
    bar(field(texts.encoding, encoding), field(texts.leasedKeys, leased)),
    checkbox(texts.acceptsPartial, partial),
    checkbox(texts.acceptsEmptyValues, emptyValues),
    checkbox(texts.overwrites, overwrites),
  ];
  async function* read(limits, signal) {
    if (!file) throw new CallError("file", texts.noFile);
    const fields = {
      ...limits,
      encoding: encoding.value,
      leased: leased.value,
      partial: partial.checked,
      empty_values: emptyValues.checked,
      overwrites: overwrites.checked,
    };
    const digests = new Map();
    leftOut = 0;
    for (let start = 0; !fields.is_last; start += PIECE_BYTES) {
      fields.piece = await inBase64(file.slice(start, start + PIECE_BYTES));
      fields.is_last = start + PIECE_BYTES >= file.size;
      for await (const message of stream("plan_import", fields, signal)) {
        if (message.rows) yield { ...message, rows: message.rows.filter((row) => isNew(row, digests)) };
        else [fields.position, leftOut] = [message.position, leftOut + message.leased];
      }
    }
  }
  const notes = () => (leftOut ? [texts.leasedAreSkipped(leftOut)] : []);
  new ChangeDialog({ kind: "import", inputs, read, notes });
}

/** Return whether no earlier piece had the key. Throws a CallError if it had another value. */
function isNew({ key, digest }, digests) {
  const known = digests.get(key);
  if (known && known !== digest) throw new CallError("invalid", texts.repeatsKey(showShortKey(key)));
  if (digests.size === MAX_KEYS) throw new CallError("invalid", texts.tooManyKeys);
  digests.set(key, digest);
  return !known;
}

/** Return the content of a blob. Throws a CallError. */
function inBase64(blob) {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(reader.result.split(";base64,")[1] ?? "");
    reader.onerror = () => reject(new CallError("file", reader.error.message));
    reader.readAsDataURL(blob);
  });
}
