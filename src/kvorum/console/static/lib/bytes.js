// Keys and values are "bytes": strings with one character for each byte.
// This module converts them to what people read and type, and back, without changing a byte.

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const encoder = new TextEncoder();
/** One character of UTF-8, or else one byte. */
const CHARACTER = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^]/g;
/** Characters that are invisible, look like a space, or change the direction of the text. */
const MISLEADING = /(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]/u;
const MISLEADING_IN_TEXT = new RegExp(`(?![\\t\\n\\r])${MISLEADING.source}`, "gu");
const CONTROL = /[\0-\x08\x0b\x0c\x0e-\x1f\x7f]/;
const HEX = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));

export function toArray(bytes) {
  const array = new Uint8Array(bytes.length);
  for (let at = 0; at < bytes.length; at++) array[at] = bytes.charCodeAt(at);
  return array;
}

export function fromText(text) {
  return Array.from(encoder.encode(text), (byte) => String.fromCharCode(byte)).join("");
}

/** Return the text of UTF-8, or null. A fatal decoder would throw, which is slow for many small pieces. */
function decode(bytes) {
  const text = decoder.decode(toArray(bytes));
  // The decoder adds U+FFFD for each error.
  return text.split("\ufffd").length === bytes.split("\xef\xbf\xbd").length ? text : null;
}

/** Return the text of a value, or null if it is not UTF-8 or has control characters. */
export function toText(bytes) {
  return CONTROL.test(bytes) ? null : decode(bytes);
}

/** Return a text with `<U+202E>` and the like for misleading characters. Tabs and line ends stay. */
export function revealHidden(text) {
  const code = (character) => character.codePointAt(0).toString(16).toUpperCase().padStart(4, "0");
  return text.replace(MISLEADING_IN_TEXT, (character) => `<U+${code(character)}>`);
}

/** Return a key as one line, with `\xNN` for each byte that is not a visible character. */
export function showKey(bytes) {
  return bytes.replace(CHARACTER, (character, at) => {
    if (character === " " && (at === 0 || at === bytes.length - 1)) return "\\x20";
    if (character === "\\") return "\\\\";
    const text = character < "\x80" ? character : decode(character);
    return text === null || MISLEADING.test(text)
      ? character.replace(/[^]/g, (byte) => `\\x${hex(byte)}`)
      : text;
  });
}

/** Do the same as `showKey`, but leave out the middle of a key that has more than `most` bytes. */
export function showShortKey(bytes, most = 200) {
  if (bytes.length <= most) return showKey(bytes);
  const end = bytes.slice(-most / 4).replace(/^[\x80-\xbf]{1,3}/, "");
  return `${showKey(withoutSplitEnd(bytes.slice(0, most - most / 4)))}…${showKey(end)}`;
}

/** Remove the last character of UTF-8 if it has several bytes, because it may be incomplete. */
export function withoutSplitEnd(bytes) {
  return bytes.replace(/[\xc2-\xf4][\x80-\xbf]{0,2}$/, "");
}

/** Return the key for a typed text. It is the reverse of `showKey`. */
export function parseKey(text) {
  return fromText(text).replace(/\\(?:\\|x([0-9a-fA-F]{2}))/g, (_, digits) =>
    digits ? byteOf(digits) : "\\",
  );
}

export function hex(byte) {
  return HEX[byte.charCodeAt(0)];
}

export function byteOf(digits) {
  return String.fromCharCode(parseInt(digits, 16));
}

/** Return lines of 16 bytes in hexadecimal. */
export function toHex(bytes) {
  return rows(bytes).map(hexRow).join("\n");
}

/** Return the bytes of hexadecimal digits, or null if the text has other characters than these and spaces. */
export function parseHex(text) {
  const digits = text.replace(/\s/g, "");
  return digits.length % 2 || /[^0-9a-fA-F]/.test(digits) ? null : digits.replace(/../g, byteOf);
}

/** Return lines with an offset, 16 bytes in hexadecimal, and the same bytes as ASCII. */
export function hexDump(bytes) {
  const offset = (number) => (16 * number).toString(16).padStart(6, "0");
  const line = (row, number) =>
    `${offset(number)}  ${hexRow(row).padEnd(47)}  ${row.replace(/[^ -~]/g, "·")}`;
  return rows(bytes).map(line).join("\n");
}

function rows(bytes) {
  return bytes.match(/[^]{1,16}/g) ?? [];
}

function hexRow(row) {
  return Array.from(row, hex).join(" ");
}
