// What a change takes from a user or a role: the answer to `preview_access` (users.py).

import { h } from "../lib/dom.js";
import { table, td, tr } from "../lib/table.js";
import { texts } from "../texts/users.js";
import { showName, showRange } from "./names.js";

/** Return the permissions before and after. `access` is the new one, if the dialog chooses it. */
export function showEffect({ ranges, more, users, user_count }, access) {
  const row = ({ before, after, ...range }) =>
    tr(
      h("th", { scope: "row" }, showRange(range)),
      [before, access ?? after].map((one) => td(texts.accesses[one])),
    );
  const columns = [texts.keys, texts.accessBefore, texts.accessAfter];
  const others = user_count > users.length ? ` ${texts.andMore(user_count - users.length)}` : "";
  return h(
    "div",
    { class: "stack effect" },
    ranges.length
      ? table(texts.permissionChanges, columns, ranges.map(row))
      : h("p", {}, texts.samePermissions),
    more > 0 && h("p", { class: "hint" }, texts.andMore(more)),
    user_count === null && h("p", {}, texts.unknownHolders),
    users.length > 0 && h("p", {}, texts.holders(users.map(showName).join(", ") + others)),
  );
}
