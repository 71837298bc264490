// Keys and values are "bytes": strings with one character for each byte.
// This module converts them to what people read and type, and back, without changing a byte.

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const encoder = new TextEncoder();
/** One character of UTF-8, or else one byte. */
const CHARACTER = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^]/g;
/** Characters that are invisible, look like a space, or change the direction. U+3000 is visibly wider. */
const MISLEADING = String.raw`(?![ \u3000])[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]`;
/** The joiners, selectors and tags of an emoji are visible in its picture. The lookahead only saves time. */
const EMOJI = String.raw`(?=\p{Emoji}\p{Emoji_Modifier}?[\u200d\ufe0f\u{e0061}-\u{e007a}])\p{RGI_Emoji}`;
const MISLEADING_IN_TEXT = new RegExp(String.raw`(${EMOJI})|(?![\t\n\r])${MISLEADING}`, "gv");
const ESCAPED_IN_KEY = new RegExp(String.raw`(${EMOJI})|${MISLEADING}|\\|^\p{Z}|\p{Z}$`, "gv");
/** While a key is shown, a lone surrogate from this one on stands for a byte that is not UTF-8. */
const STRAY_BYTES = 0xdc00;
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
  return text.replace(MISLEADING_IN_TEXT, (character, emoji) => emoji ?? `<U+${code(character)}>`);
}

/** Return a key as one line, with `\xNN` for each byte that is not a visible character. */
export function showKey(bytes) {
  const stray = (byte) => String.fromCharCode(STRAY_BYTES + byte.charCodeAt(0));
  const decoded = (one) => (one < "\x80" ? one : (decode(one) ?? one.replace(/[^]/g, stray)));
  return bytes.replace(CHARACTER, decoded).replace(ESCAPED_IN_KEY, (character, emoji) => {
    if (emoji || character === "\\") return emoji ?? "\\\\";
    const own = character.isWellFormed()
      ? fromText(character)
      : String.fromCharCode(character.charCodeAt(0) - STRAY_BYTES);
    return own.replace(/[^]/g, (byte) => `\\x${hex(byte)}`);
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
