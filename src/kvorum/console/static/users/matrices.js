// The two matrices. Both have a column for each role. `run` shows a dialog, or is false without the right to do so.

import { button, h } from "../lib/dom.js";
import { actionsTitle, table, td, tr } from "../lib/table.js";
import { texts } from "../texts/users.js";
import {
  changePassword,
  changePermission,
  deleteRole,
  deleteUser,
  grantRole,
  revokeRole,
} from "./dialogs.js";
import { ROOT, showName, showRange } from "./names.js";

export function userMatrix({ users, roles, is_enabled }, run) {
  const row = ({ name: user, cells, role_count }) => {
    const isNeeded = is_enabled && user === ROOT;
    const others = role_count - cells.filter(Boolean).length;
    const mark = (role, at) => {
      const has = cells[at];
      const change =
        run && !(isNeeded && role === ROOT) && (() => run(has ? revokeRole : grantRole, { user, role }));
      return cell(has && "✓", texts.hasRole(showName(user), showName(role), has), [user, role], change);
    };
    const action = (label, dialog) =>
      button(label, () => run(dialog, { user }), {
        class: dialog === deleteUser && "danger",
        name: `${label} ${user}`,
      });
    return tr(
      h(
        "th",
        { scope: "row" },
        h("bdi", {}, showName(user)),
        others > 0 && h("span", { class: "badge" }, texts.otherRoles(others)),
      ),
      roles.map(mark),
      run &&
        h(
          "td",
          { class: "actions" },
          action(texts.password, changePassword),
          !isNeeded && action(texts.delete, deleteUser),
        ),
    );
  };
  const actions = run ? [actionsTitle()] : [];
  const columns = [texts.user, ...roles.map(roleTitle), ...actions];
  return matrix(texts.userMatrix, columns, users.map(row), texts.noUsers);
}

export function rangeMatrix({ ranges, roles }, run) {
  const row = ({ cells, ...range }, number) => {
    const title = showRange(range);
    const mark = (role, at) => {
      const access = role === ROOT ? "readwrite" : (cells[at] ?? "none");
      const label = texts.hasAccess(showName(role), title.textContent, texts.accesses[access]);
      const change = run && role !== ROOT && (() => run(changePermission, { role, range }));
      return cell(access !== "none" && texts.accesses[access], label, [number, role], change);
    };
    return tr(h("th", { scope: "row" }, title), roles.map(mark));
  };
  const columns = [texts.keys, ...roles.map(roleTitle)];
  return matrix(texts.rangeMatrix, columns, ranges.map(row), texts.noRanges, run && deletions(roles, run));
}

function matrix(name, columns, rows, ifEmpty, lastRow) {
  const empty = !rows.length && tr(h("td", { class: "hint", colspan: columns.length }, ifEmpty));
  return table(name, columns, [...rows, empty, lastRow]);
}

function roleTitle(role) {
  return h("th", { class: "role", scope: "col" }, h("bdi", {}, showName(role)));
}

/** Return a row with buttons that delete the roles. */
function deletions(roles, run) {
  const remove = (role) => {
    const label = texts.deleteRole(showName(role));
    const attributes = { class: "danger", title: label, "aria-label": label, name: label };
    return role !== ROOT && button(texts.delete, () => run(deleteRole, { role }), attributes);
  };
  return h(
    "tr",
    { class: "deletions" },
    td(),
    roles.map((role) => h("td", { class: "role" }, remove(role))),
  );
}

/** Return a cell with a text, or with a dot if that is false. `position` lets it keep the focus. */
function cell(text, label, position, onclick) {
  const attributes = { class: text ? "mark granted" : "mark", "aria-label": label, title: label };
  const mark = onclick
    ? button(text || "·", onclick, { ...attributes, name: JSON.stringify(position) })
    : h("span", { ...attributes, role: "img" }, text || "·");
  return h("td", { class: "role" }, mark);
}
