// The page of users, roles and permissions (users.py). It reads them again after each change.

import { DataAge } from "../lib/age.js";
import { failure, offerLogin } from "../lib/api.js";
import { fromText, parseKey } from "../lib/bytes.js";
import { button, codeInput, Component, errorBox, field, fill, h, pageHeading, redraw } from "../lib/dom.js";
import { pager } from "../lib/lists.js";
import { callPatiently } from "../lib/live.js";
import { about } from "../lib/permissions.js";
import { sleep } from "../lib/schedule.js";
import { texts } from "../texts/users.js";
import { AccessCheck } from "./check.js";
import { addPermission, addRole, addUser } from "./dialogs.js";
import { adviceToEnable } from "./enabling.js";
import { rangeMatrix, userMatrix } from "./matrices.js";
import { ROOT } from "./names.js";

/** The pause in typing after which a filter applies. */
const TYPING_MS = 300;

export default class UsersPage extends Component {
  #check = new AccessCheck();
  /** The fields of the call, which choose the users, roles and ranges. */
  #chosen = {};
  #badge = h("span");
  #age = new DataAge();
  #notice = h("div");
  #advice = h("div");
  #outcome = h("div", { "aria-live": "polite" });
  #isAsking = false;
  #matrices = h("div", { class: "stack matrices" }, h("p", { class: "loading" }, texts.loading));

  start() {
    const reload = button(texts.reload, () => this.#load());
    const filters = Object.keys(texts.filters).map((kind) => this.#filter(kind));
    fill(
      this,
      pageHeading(texts.heading, texts.about, this.#badge, this.#age, reload),
      this.#outcome,
      this.#notice,
      this.#advice,
      this.#check,
      h("div", { class: "controls" }, filters),
      this.#matrices,
    );
    this.#load();
  }

  #filter(kind) {
    const oninput = ({ target }) =>
      this.#load({ [`${kind}_filter`]: parseKey(target.value), [`${kind}_start`]: 0 }, TYPING_MS);
    return field(texts.filters[kind], codeInput({ type: "search", oninput }));
  }

  async #load(changes = {}, delayMs = 0) {
    Object.assign(this.#chosen, changes);
    const signal = this.renewSignal();
    this.#matrices.ariaBusy = "true";
    await sleep(delayMs, signal);
    const fail = (error) => {
      fill(this.#matrices, errorBox(error, error.kind === "denied" && button(texts.logIn, offerLogin)));
      this.#matrices.ariaBusy = "false";
    };
    const answer = await callPatiently("users", this.#chosen, signal, fail);
    if (!answer) return;
    this.#draw(answer);
    this.#age.show();
    this.#matrices.ariaBusy = "false";
    if (!answer.is_enabled) this.#advise(signal);
  }

  /** This asks all members, so the tables do not wait for it. */
  async #advise(signal) {
    const show = (found) => fill(this.#advice, adviceToEnable(found));
    const fail = () => show({ certificates: [], unchecked: 0, silent: [texts.allMembers] });
    const found = await callPatiently("locked_out", {}, signal, fail);
    if (found) show(found);
  }

  #draw(answer) {
    const { is_enabled, may_change, parts, roles, users } = answer;
    const notice = !is_enabled ? texts.whileDisabled : !may_change && texts.onlyOwn;
    this.#badge.className = is_enabled ? "badge good" : "badge warning";
    fill(this.#badge, is_enabled ? texts.enabled : texts.disabled);
    fill(this.#notice, notice && h("p", { class: "notice" }, notice));
    if (is_enabled) fill(this.#advice);
    this.#check.refresh(users.map(({ name }) => name));

    const run = may_change && !about.read_only && ((dialog, subject) => this.#run(dialog, subject));
    const action = (label, dialog, subject) =>
      run && button(label, () => run(dialog, subject), { name: label });
    const pages = (kind) =>
      pager(texts.parts[kind], parts[kind], (start) => this.#load({ [`${kind}_start`]: start }));
    const ordinary = roles.filter((role) => role !== ROOT);
    const grant = ordinary.length > 0 && action(texts.addPermission, addPermission, { roles: ordinary });
    redraw(
      this.#matrices,
      pages("roles"),
      section(
        texts.userMatrix,
        [action(texts.addUser, addUser), action(texts.addRole, addRole)],
        userMatrix(answer, run),
        pages("users"),
      ),
      section(texts.rangeMatrix, grant, rangeMatrix(answer, run), pages("ranges")),
    );
  }

  /** Show a dialog of dialogs.js. Even a failed call may have changed something, so read again in any case. */
  async #run(dialog, subject = {}) {
    if (this.#isAsking) return; // a second click while the preview loads
    this.#isAsking = true;
    fill(this.#outcome);
    const result = await dialog(subject, subject.user === fromText(about.user)).catch(failure);
    this.#isAsking = false;
    if (result instanceof Error) fill(this.#outcome, errorBox(result));
    else if (result) fill(this.#outcome, h("p", { class: "notice good outcome" }, result));
    if (result) this.#outcome.scrollIntoView({ block: "nearest" });
    await this.#load();
  }
}

function section(title, buttons, ...content) {
  const heading = h("div", { class: "bar" }, h("h3", {}, title), h("div", { class: "bar" }, buttons));
  return h("section", { class: "stack" }, heading, ...content);
}
