// The form that says what a user may do with a key, and why.

import { call, failure } from "../lib/api.js";
import { fromText, parseKey, showKey } from "../lib/bytes.js";
import { codeInput, Component, errorBox, field, fill, h } from "../lib/dom.js";
import { about } from "../lib/permissions.js";
import { texts } from "../texts/users.js";
import { showName, showRange } from "./names.js";

export class AccessCheck extends Component {
  #user = codeInput({ required: true, list: "user-names", value: showKey(fromText(about.user)) });
  #key = codeInput({ required: true });
  #names = h("datalist", { id: "user-names" });
  #result = h("div", { class: "stack", "aria-live": "polite" });
  /** The fields of the newest call, or null if the inputs have changed since. */
  #asked = null;

  start() {
    this.className = "card stack";
    const onsubmit = () => this.#ask();
    const oninput = () => {
      this.#asked = null;
      fill(this.#result);
    };
    const controls = [
      field(texts.user, this.#user),
      field(texts.key, this.#key),
      h("button", {}, texts.check),
    ];
    const form = h("form", { class: "controls", onsubmit, oninput }, controls, this.#names);
    fill(this, h("h3", {}, texts.checkTitle), form, this.#result);
  }

  /** Suggest these users, and repeat the check, because the permissions may have changed. */
  refresh(users) {
    fill(
      this.#names,
      users.map((user) => h("option", { value: showKey(user) })),
    );
    if (this.#asked) this.#ask();
  }

  async #ask() {
    const asked = (this.#asked = { user: parseKey(this.#user.value), key: parseKey(this.#key.value) });
    const answer = await call("check_access", asked, this.signal).catch(failure);
    if (!answer || asked !== this.#asked) return;
    fill(this.#result, answer instanceof Error ? errorBox(answer) : Object.entries(answer).map(verdict));
  }
}

customElements.define("access-check", AccessCheck);

function verdict([access, reasons]) {
  const lines = reasons.map((reason) => h("p", {}, texts.byRole(showName(reason.role)), showRange(reason)));
  const [kind, text, why] = reasons.length
    ? ["good", texts.may, lines]
    : ["bad", texts.mayNot, texts.noReason];
  return h(
    "div",
    { class: "bar verdict" },
    h("span", { class: `badge ${kind}` }, text[access]),
    h("div", {}, why),
  );
}
