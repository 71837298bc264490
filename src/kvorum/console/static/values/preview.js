// One line about a value, for lists.

import { revealHidden, toHex, toText, withoutSplitEnd } from "../lib/bytes.js";
import { texts } from "../texts/values.js";
import { encryption, kubernetesTitle } from "./kubernetes.js";
import { changeSummary, isSecret, objectOf, titleOf } from "./objects.js";

/** Return a line for the first bytes of a value that has `size` bytes. */
export function previewOf(bytes, size) {
  if (encryption(bytes)) return texts.encrypted;
  if (isSecret(bytes) && !kubernetesTitle(bytes)) return texts.maskedSecret;
  const text = kubernetesTitle(bytes) ?? toText(bytes.length < size ? withoutSplitEnd(bytes) : bytes);
  return revealHidden(text ?? toHex(bytes)).replace(/[ \t\n\r]+/g, " ");
}

/** Return the line for an `excerpt` from the middle of a value that begins with `bytes`. */
export function excerptOf(excerpt, bytes, size) {
  if (encryption(bytes) || isSecret(bytes) || kubernetesTitle(bytes)) return previewOf(bytes, size);
  return `…${previewOf(excerpt, toText(excerpt) === null ? size : 0)}`;
}

/** Return a line for a version. For a Kubernetes object, it says what differs from the `former` one. */
export function versionLine(version, former) {
  const decoded = (one) => one?.object && objectOf(one.object);
  const [object, old] = [version, former].map(decoded);
  if (!object) return previewOf(version.preview, version.size);
  return revealHidden(old ? changeSummary(old, object) : titleOf(object)).replace(/[ \t\n\r]+/g, " ");
}
