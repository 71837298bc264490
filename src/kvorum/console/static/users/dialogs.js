// The dialogs that change users, roles and permissions. `isYou` says that the user is the one of the login.

import { fromText, parseKey, showKey } from "../lib/bytes.js";
import { confirmWrite } from "../lib/confirm.js";
import { checkbox, codeInput, field, h, select, warning } from "../lib/dom.js";
import { texts } from "../texts/users.js";
import { ROOT, showName, showRange } from "./names.js";

function question(title, action, effect, ...more) {
  const isDanger = [texts.delete, texts.revoke].includes(action);
  return { title, action, isDanger, content: [h("p", {}, effect), ...more] };
}

/** Show or hide the field of an input. A disabled input is not validated. */
function offer(input, isOffered) {
  input.disabled = input.parentElement.hidden = !isOffered;
}

/** Return two inputs that must have the same password, and their fields. */
function passwordInputs() {
  const oninput = () =>
    inputs[1].setCustomValidity(inputs[0].value === inputs[1].value ? "" : texts.passwordsDiffer);
  const labels = [texts.newPassword, texts.repeatPassword];
  const inputs = labels.map(() =>
    h("input", { type: "password", autocomplete: "new-password", required: true, oninput }),
  );
  return [inputs, labels.map((label, at) => field(label, inputs[at]))];
}

/** Return a form, by which a password manager connects a name with its password. */
function form(...controls) {
  return h("form", { class: "stack" }, ...controls);
}

export function addUser() {
  const name = codeInput({ required: true, autocomplete: "username" });
  const [passwords, passwordFields] = passwordInputs();
  const onchange = () => passwords.forEach((input) => offer(input, !without.checked));
  const without = h("input", { type: "checkbox", onchange });
  const controls = [field(texts.name, name), checkbox(texts.noPassword, without), ...passwordFields];
  const fields = () => ({
    user: fromText(name.value),
    password: without.checked ? null : passwords[0].value,
  });
  return confirmWrite(
    "add_user",
    fields,
    question(texts.addUser, texts.add, texts.addUserEffect, form(controls)),
  );
}

export function changePassword({ user }, isYou) {
  const [[password], controls] = passwordInputs();
  const name = codeInput({ readonly: true, autocomplete: "username", value: showKey(user) });
  const content = [isYou && warning(texts.isYou), form(field(texts.user, name), controls)];
  const asked = question(texts.passwordTitle(showName(user)), texts.change, texts.passwordEffect, ...content);
  return confirmWrite("change_password", () => ({ user, password: password.value }), asked);
}

export function deleteUser({ user }, isYou) {
  const title = texts.deleteUserTitle(showName(user));
  const asked = question(title, texts.delete, texts.deleteUserEffect, isYou && warning(texts.isYou));
  return confirmWrite("delete_user", { user }, asked);
}

export function addRole() {
  const name = codeInput({ required: true });
  const asked = question(texts.addRole, texts.add, texts.addRoleEffect, field(texts.name, name));
  return confirmWrite("add_role", () => ({ role: fromText(name.value) }), asked);
}

export function deleteRole({ role }) {
  const asked = question(texts.deleteRole(showName(role)), texts.delete, texts.deleteRoleEffect);
  return confirmWrite("delete_role", { role }, asked);
}

export function grantRole({ user, role }) {
  const title = texts.grantTitle(showName(user), showName(role));
  const asked = question(title, texts.grant, texts.grantEffect, role === ROOT && warning(texts.grantsRoot));
  return confirmWrite("grant_role", { user, role }, asked);
}

export function revokeRole({ user, role }, isYou) {
  const title = texts.revokeTitle(showName(user), showName(role));
  const asked = question(title, texts.revoke, texts.revokeEffect, isYou && warning(texts.isYou));
  return confirmWrite("revoke_role", { user, role }, asked);
}

export function changePermission({ role, range, access }) {
  const choice = select(texts.accesses, access);
  const content = [h("p", {}, showRange(range)), field(texts.access, choice)];
  const asked = question(
    texts.permissionTitle(showName(role)),
    texts.change,
    texts.permissionEffect,
    ...content,
  );
  return confirmWrite("set_permission", () => ({ role, ...range, access: choice.value }), asked);
}

export function addPermission({ roles }) {
  const onchange = () => {
    offer(start, kind.value !== "all");
    offer(end, kind.value === "range");
  };
  const { read, write, readwrite } = texts.accesses;
  const [role, access] = [select(roles.map(showName)), select({ read, write, readwrite })];
  const kind = select(texts.kinds, "prefix", { onchange });
  const [start, end] = [codeInput({ required: true }), codeInput({ required: true })];
  const choices = [field(texts.role, role), field(texts.access, access), field(texts.keys, kind)];
  const controls = [...choices, field(texts.key, start), field(texts.end, end)];
  const fields = () => ({
    role: roles[role.value],
    access: access.value,
    kind: kind.value,
    start: parseKey(start.value),
    end: parseKey(end.value),
  });
  onchange();
  const asked = question(texts.addPermission, texts.grant, texts.permissionEffect, ...controls);
  return confirmWrite("set_permission", fields, asked);
}
