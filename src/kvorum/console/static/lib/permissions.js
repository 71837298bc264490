// Which actions a page offers. Each function takes the answer to the call `about` (permissions_of in logins.py).
// It is true in doubt, because the cluster checks every call anyway. Keys are bytes.

/** The end of a range without one. It follows all keys, whose characters are bytes. */
const NO_END = "\u0100";

/** Return whether the user may make the calls that need the role root. A read-only console still allows reads. */
export function isRoot(about) {
  return !about.lacks_root;
}

/** Return whether the user may change members, alarms, users and roles. */
export function mayAdminister(about) {
  return !about.read_only && isRoot(about);
}

/** Return whether the user may put and delete a key. */
export function mayWrite(about, key) {
  return writable(about).some(([start, end]) => start <= key && key < end);
}

/** Return whether the user may write at least one key with a prefix. */
export function mayWriteSome(about, prefix = "") {
  return writable(about).some(([start, end]) => start < prefix + NO_END && prefix < end);
}

/** Return the ranges that the user may write, each as its first key and the key after it. */
function writable({ read_only, writable: ranges }) {
  if (read_only) return [];
  if (!ranges) return [["", NO_END]];
  return ranges.map(({ start, end }) => [start, end === "\0" ? NO_END : end || `${start}\0`]);
}
