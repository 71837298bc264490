// Who the user is, and which actions a page offers (permissions_of in logins.py).
// Each function is true in doubt, because the cluster checks every call anyway. Keys are bytes.

/** The last answer to the call `about`. The frame replaces the page whenever it sets a new one. */
export let about;

export function setAbout(answer) {
  about = answer;
}

/** The end of a range without one. It follows all keys, whose characters are bytes. */
const NO_END = "\u0100";

/** Return whether the user may make the calls that need the role root. A read-only console still allows reads. */
export function isRoot() {
  return !about.lacks_root;
}

/** Return whether the user may change members, alarms, users and roles. */
export function mayAdminister() {
  return !about.read_only && isRoot();
}

/** Return whether the user may put and delete a key. */
export function mayWrite(key) {
  return writable().some(([start, end]) => start <= key && key < end);
}

/** Return whether the user may write at least one key with a prefix. */
export function mayWriteSome(prefix = "") {
  return writable().some(([start, end]) => start < prefix + NO_END && prefix < end);
}

/** Return the ranges that the user may write, each as its first key and the key after it. */
function writable() {
  if (about.read_only) return [];
  if (!about.writable) return [["", NO_END]];
  return about.writable.map(({ start, end }) => [start, end === "\0" ? NO_END : end || `${start}\0`]);
}
