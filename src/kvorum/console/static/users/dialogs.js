// The dialogs that change users, roles and permissions. `isYou` says that the user is the one of the login.
// Each returns a text about the result if the change was made, and throws a CallError if its preview fails.

import { call, failure, logIn } from "../lib/api.js";
import { fromText, parseKey, showKey } from "../lib/bytes.js";
import { confirmWrite } from "../lib/confirm.js";
import { checkbox, codeInput, errorBox, field, fill, h, select, warning } from "../lib/dom.js";
import { about } from "../lib/permissions.js";
import { texts } from "../texts/users.js";
import { showEffect } from "./effect.js";
import { ROOT, showName } from "./names.js";

function question(title, action, effect, ...more) {
  const isDanger = [texts.delete, texts.revoke].includes(action);
  return { title, action, isDanger, isRepeatable: false, content: [h("p", {}, effect), ...more] };
}

async function change(name, fields, asked) {
  return (await confirmWrite(name, fields, asked)) === "written";
}

function preview(name, fields) {
  return call("preview_access", { ...fields, change: name });
}

/** Show what a change takes away, and make it only if that is still so. */
async function takeAway(name, fields, asked) {
  const effect = await preview(name, fields);
  asked.content.push(showEffect(effect));
  return change(name, { ...fields, shown: effect.digest }, asked);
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

export async function addUser() {
  const name = codeInput({ required: true, autocomplete: "username" });
  const [passwords, passwordFields] = passwordInputs();
  const onchange = () => passwords.forEach((input) => offer(input, !without.checked));
  const without = h("input", { type: "checkbox", onchange });
  const controls = [field(texts.name, name), checkbox(texts.noPassword, without), ...passwordFields];
  const fields = () => ({
    user: fromText(name.value),
    password: without.checked ? null : passwords[0].value,
  });
  const asked = question(texts.addUser, texts.add, texts.addUserEffect, form(controls));
  return (await change("add_user", fields, asked)) && texts.userAdded(showName(fields().user));
}

export async function changePassword({ user }, isYou) {
  const [[password], controls] = passwordInputs();
  const name = codeInput({ readonly: true, autocomplete: "username", value: showKey(user) });
  const content = [isYou && warning(texts.isYou), form(field(texts.user, name), controls)];
  const asked = question(texts.passwordTitle(showName(user)), texts.change, texts.passwordEffect, ...content);
  // The new password ends the user's login. If the next one fails, the page asks for it.
  if (isYou) asked.onanswer = () => logIn(about.user, password.value).catch(failure);
  const isDone = await change("change_password", () => ({ user, password: password.value }), asked);
  return isDone && texts.passwordChanged(showName(user));
}

export async function deleteUser({ user }, isYou) {
  const title = texts.deleteUserTitle(showName(user));
  const asked = question(title, texts.delete, texts.deleteUserEffect, isYou && warning(texts.isYou));
  return (await takeAway("delete_user", { user }, asked)) && texts.userDeleted(showName(user));
}

export async function addRole() {
  const name = codeInput({ required: true });
  const asked = question(texts.addRole, texts.add, texts.addRoleEffect, field(texts.name, name));
  const fields = () => ({ role: fromText(name.value) });
  return (await change("add_role", fields, asked)) && texts.roleAdded(showName(fields().role));
}

export async function deleteRole({ role }) {
  const asked = question(texts.deleteRole(showName(role)), texts.delete, texts.deleteRoleEffect);
  return (await takeAway("delete_role", { role }, asked)) && texts.roleDeleted(showName(role));
}

export async function grantRole({ user, role }) {
  const title = texts.grantTitle(showName(user), showName(role));
  const asked = question(title, texts.grant, texts.grantEffect, role === ROOT && warning(texts.grantsRoot));
  return (await change("grant_role", { user, role }, asked)) && texts.granted(showName(user), showName(role));
}

export async function revokeRole({ user, role }, isYou) {
  const title = texts.revokeTitle(showName(user), showName(role));
  const asked = question(title, texts.revoke, texts.revokeEffect, isYou && warning(texts.isYou));
  const isDone = await takeAway("revoke_role", { user, role }, asked);
  return isDone && texts.revoked(showName(user), showName(role));
}

export async function changePermission({ role, range }) {
  const effect = await preview("set_permission", { role, ...range });
  const shown = h("div");
  const onchange = () => fill(shown, showEffect(effect, choice.value));
  const choice = select(texts.accesses, effect.ranges[0].before, { onchange });
  const content = [field(texts.access, choice), onchange()];
  const asked = question(
    texts.permissionTitle(showName(role)),
    texts.change,
    texts.permissionEffect,
    ...content,
  );
  const fields = () => ({ role, ...range, access: choice.value, shown: effect.digest });
  return (await change("set_permission", fields, asked)) && texts.permissionSet(showName(role));
}

export async function addPermission({ roles }) {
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
  const replaced = h("div", { class: "stack" });
  /** The fields of the call, with the digest of the permission that the role had for these keys. */
  let reviewed = null;
  const isReady = async () => {
    if (reviewed) return true;
    const chosen = fields();
    const effect = await preview("set_permission", chosen).catch(failure);
    fill(replaced, effect instanceof Error && errorBox(effect));
    if (effect instanceof Error || JSON.stringify(chosen) !== JSON.stringify(fields())) return false;
    reviewed = { ...chosen, shown: effect.digest };
    if (["none", chosen.access].includes(effect.ranges[0].before)) return true;
    fill(replaced, warning(texts.replaces), showEffect(effect, chosen.access));
    return false;
  };
  const oninput = () => {
    reviewed = null;
    fill(replaced);
  };
  onchange();
  const content = [h("div", { class: "stack", oninput }, controls), replaced];
  const asked = question(texts.addPermission, texts.grant, texts.permissionEffect, ...content);
  const isDone = await change("set_permission", () => reviewed, { ...asked, isReady });
  return isDone && texts.permissionSet(showName(roles[role.value]));
}
