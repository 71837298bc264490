// One line about a value, for lists.

import { revealHidden, toHex, toText, withoutSplitEnd } from "../lib/bytes.js";
import { texts } from "../texts/values.js";
import { encryption, kubernetesTitle } from "./kubernetes.js";

/** Return a line for the first bytes of a value that has `size` bytes. */
export function previewOf(bytes, size) {
  if (encryption(bytes)) return texts.encrypted;
  const text = kubernetesTitle(bytes) ?? toText(bytes.length < size ? withoutSplitEnd(bytes) : bytes);
  return revealHidden(text ?? toHex(bytes)).replace(/\s+/g, " ");
}
