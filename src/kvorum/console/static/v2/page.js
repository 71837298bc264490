// The page of v2 keys. It shows the directory or key at the `path` of the route.

import { parseKey, showKey } from "../lib/bytes.js";
import {
  button,
  codeInput,
  Component,
  emptyState,
  errorBox,
  field,
  fill,
  h,
  pageHeading,
  redraw,
  warning,
} from "../lib/dom.js";
import { mayDiscard } from "../lib/drafts.js";
import { LiveStatus, follow } from "../lib/live.js";
import { about } from "../lib/permissions.js";
import { queryForm } from "../lib/query.js";
import { texts } from "../texts/v2.js";
import { ValueView } from "../values/value-view.js";
import { breadcrumbs, countDown, facts, listing, replacementWarning } from "./listing.js";
import { session } from "./session.js";
import { NodeEditor, deleteNode } from "./writes.js";

export default class V2Page extends Component {
  #path = null;
  /** The last message about the path, or null. */
  #message = null;
  /** What `#content` shows, as a text to compare. */
  #shown = "";
  #status = new LiveStatus();
  #pathInput = codeInput();
  #filter = codeInput({
    type: "search",
    "aria-label": texts.filter,
    placeholder: texts.filter,
    onchange: () => this.#follow(),
  });
  #account = button("", () => (session.login.user ? this.#logIn({}) : this.#askForLogin()), {
    class: "quiet one-line",
  });
  #problem = h("div", { class: "stack" });
  #login = h("div");
  #bar = h("div", { class: "bar", tabindex: -1 });
  #content = h("div", { class: "stack" });
  #value;

  start() {
    session.continueFor(about.user);
    const changes = () => ({ path: parseKey(this.#pathInput.value).replace(/^\/?/, "/") });
    const form = queryForm(texts.open, changes, field(texts.path, this.#pathInput));
    form.append(this.#account);
    fill(
      this,
      pageHeading(texts.pages.v2, texts.about, this.#status),
      form,
      this.#problem,
      this.#login,
      this.#bar,
      this.#content,
    );
    const timer = setInterval(() => countDown(this), 1000);
    this.signal.addEventListener("abort", () => clearInterval(timer));
  }

  show({ path }) {
    const hadFocus = [this.#bar, this.#content].some((part) => part.contains(document.activeElement));
    [this.#path, this.#message, this.#filter.value] = [path || "/", null, ""];
    this.#pathInput.value = showKey(this.#path);
    this.#value = new ValueView(showKey(this.#path.split("/").at(-1)) || texts.value);
    this.#account.textContent = session.login.user ? texts.v2LogOut(session.login.user) : texts.v2LogIn;
    fill(this.#problem);
    fill(this.#login);
    this.#draw();
    if (hadFocus) this.#bar.focus();
    this.#follow();
  }

  #follow(offset = 0) {
    const fields = { ...session.login, key: this.#path, filter: parseKey(this.#filter.value), offset };
    const signal = this.renewSignal();
    follow(
      "v2_node",
      fields,
      (message) => this.#receive(message),
      this.#status,
      signal,
      (error) => this.#fail(error),
    );
  }

  #receive(message) {
    this.#message = message;
    fill(this.#problem);
    if (message.is_cut) this.#status.show("stopped", texts.tooLarge);
    this.#update();
  }

  #update() {
    // New rows would lose a click that has begun.
    if (this.matches(":active")) return setTimeout(() => this.#update(), 100);
    // An unchanged page keeps the text that the user has selected. It counts the TTLs down by itself.
    const shown =
      JSON.stringify(this.#message, (name, value) => (name === "ttl" ? null : value)) + this.#filter.value;
    if (shown !== this.#shown) this.#draw();
    this.#shown = shown;
  }

  #fail(error) {
    this.#status.show("stopped");
    if (["unavailable", "offline"].includes(error.kind)) return fill(this.#problem, errorBox(error));
    this.renewSignal(); // this ends the stream, because another attempt would fail in the same way
    this.#message = null;
    this.#draw();
    fill(this.#bar);
    const retry = button(texts.retry, () => this.#follow());
    if (error.kind === "no_v2")
      return fill(this.#problem, emptyState(texts.isOff, h("p", {}, texts.errors.no_v2), retry));
    if (error.kind !== "denied") return fill(this.#problem, errorBox(error, retry));
    fill(this.#problem, warning(session.login.user ? texts.deniedUser : texts.deniedGuest));
    this.#askForLogin();
  }

  #draw() {
    const [node, editor] = [this.#message?.node, session.editors.get(this.#path)];
    this.#shown = "";
    redraw(this.#bar, breadcrumbs(this.#path), Boolean(node) && !editor && this.#actions(node));
    if (!this.#message) return fill(this.#content);
    if (!editor) return redraw(this.#content, this.#view(node));
    editor.attach(this.#message, () => {
      session.editors.delete(this.#path);
      this.#draw();
      this.#bar.focus();
    });
    fill(this.#content, editor);
  }

  #view(node) {
    if (!node) return emptyState(texts.missing, h("p", {}, texts.whyMissing));
    const top = this.#path !== "/" && facts(this.#message);
    if (node.is_directory)
      return [
        top,
        ...listing(this.#path, this.#message, this.#filter.value, (offset) => this.#follow(offset)),
      ];
    this.#value.show(node.value);
    return [top, replacementWarning(node), this.#value];
  }

  #actions(node) {
    const edit = (name) => button(texts[name], () => this.#edit(name), { name });
    const remove = button(texts.delete, () => deleteNode(this.#path, node), {
      class: "danger",
      name: "delete",
    });
    const writes = [
      ...(node.is_directory ? ["newKey", "newDirectory"] : ["edit"]).map(edit),
      ...(this.#path === "/" ? [] : [node.is_directory && edit("editTtl"), remove]),
    ];
    return [node.is_directory && this.#filter, ...(about.read_only ? [] : writes)];
  }

  #edit(kind) {
    const editor = new NodeEditor(kind, this.#path, this.#message.node);
    session.editors.set(this.#path, editor);
    this.#draw();
    editor.querySelector("input, textarea").focus();
  }

  #askForLogin() {
    const user = h("input", { autocomplete: "username", autocapitalize: "off", required: true });
    const password = h("input", { type: "password", autocomplete: "current-password" });
    const onsubmit = () => this.#logIn({ user: user.value, password: password.value });
    const buttons = [
      h("button", { class: "primary" }, texts.logIn),
      button(texts.close, () => fill(this.#login)),
    ];
    const controls = h(
      "div",
      { class: "controls" },
      field(texts.user, user),
      field(texts.password, password),
      buttons,
    );
    fill(
      this.#login,
      h("form", { class: "card stack", onsubmit }, h("p", { class: "hint" }, texts.whyV2LogIn), controls),
    );
    user.focus();
  }

  async #logIn(login) {
    if (!login.user && !(await mayDiscard([...session.editors.values()]))) return;
    if (!login.user) session.editors.clear();
    session.login = login;
    this.show({ path: this.#path });
  }
}
