// The page of keys: the tree beside one key. One stream of changes keeps both up to date (changes.py).

import { importKeys } from "../bulk/import.js";
import { parseKey, showKey } from "../lib/bytes.js";
import { button, codeInput, Component, emptyState, field, fill, h } from "../lib/dom.js";
import { draftedKeys, newKeyEditor } from "./key-editor.js";
import { KeyTree } from "./key-tree.js";
import { KeyView } from "./key-view.js";
import { chooseRevision, PastBanner, PastKey } from "./past.js";
import { link, navigate } from "../lib/router.js";
import { LiveStatus, follow } from "../lib/live.js";
import { mayWriteSome } from "../lib/permissions.js";
import { texts } from "../texts/keys.js";

/** The pause in typing after which the tree shows another prefix. */
const TYPING_MS = 250;

export default class KeysPage extends Component {
  #route = {};
  #tree = null;
  #treePane = h("div", { class: "scrolls" });
  #detail = h("section", { class: "detail-pane scrolls" });
  #newKey = h("span");
  #banner = new PastBanner();
  #tools = h("div", { class: "bar tools" });
  #selection = h("div");
  #ages = h("div", { class: "bar ages" });
  #status = new LiveStatus();
  #prefix = this.#routeInput("prefix", { type: "search", placeholder: texts.allKeys });
  #separator = this.#routeInput("separator", { size: 2 });

  start() {
    for (const name of ["draftchange", "editorchange", "change"])
      this.#detail.addEventListener(name, () => this.#tree.showDrafts(draftedKeys()));
    const filters = [
      field(texts.prefix, this.#prefix),
      field(texts.separator, this.#separator),
      this.#newKey,
    ];
    const side = [
      h("div", { class: "filters" }, filters),
      this.#tools,
      this.#treePane,
      this.#selection,
      this.#ages,
      this.#status,
    ];
    fill(
      this,
      this.#banner,
      h("section", { class: "tree-pane", "aria-label": texts.pages.keys }, side),
      this.#detail,
    );
  }

  show(wanted) {
    const former = this.#route;
    // The stream covers the prefix, so the key must be below it.
    if (wanted.key && !wanted.key.startsWith(wanted.prefix))
      return navigate({ prefix: "" }, { replace: true });
    const revision = /^[1-9]\d{0,15}$/.test(wanted.revision) ? wanted.revision : "";
    const route = (this.#route = { ...wanted, revision });
    const differs = (...parts) => parts.some((part) => route[part] !== former[part]);
    // A phone hides the pane without this class, and a hidden editor cannot take the focus.
    this.classList.toggle("has-detail", route.page === "new" || route.key !== "");
    this.#banner.show(route);
    if (differs("prefix", "separator")) this.#showTree(route, new Set());
    else if (differs("revision")) this.#showTree(route, this.#tree.openPrefixes);
    if (differs("key", "page", "revision")) this.#showDetail(route);
    this.#tree.select(route.key);
    this.#tree.showDrafts(draftedKeys());
  }

  #showDetail(route) {
    const editorHadFocus = this.#detail.querySelector("key-editor:focus-within");
    const detail = this.#detailOf(route);
    fill(this.#detail, link({ page: "keys", key: "" }, { class: "back" }, texts.back), detail);
    if (editorHadFocus && route.page !== "new") (route.key ? detail : this.#newKey.firstChild)?.focus();
  }

  #detailOf({ page, key, prefix, revision }) {
    if (key && revision) return new PastKey(key, Number(revision));
    if (page === "new" && !revision && mayWriteSome(prefix)) return newKeyEditor(prefix);
    if (key) return new KeyView(key);
    return emptyState(texts.noKeyChosen, h("p", {}, texts.chooseKey));
  }

  #routeInput(name, attributes) {
    let timer;
    const apply = () => {
      const bytes = parseKey(input.value);
      const key = name === "prefix" && !this.#route.key.startsWith(bytes) ? "" : this.#route.key;
      if (this.isConnected) navigate({ [name]: bytes, key }, { replace: true });
    };
    const oninput = () => {
      clearTimeout(timer);
      timer = setTimeout(apply, TYPING_MS);
    };
    const input = codeInput({ ...attributes, oninput });
    return input;
  }

  #showTree(route, openPrefixes) {
    const { prefix, separator, revision } = route;
    const canWrite = mayWriteSome(prefix) && !revision;
    if (parseKey(this.#prefix.value) !== prefix) this.#prefix.value = showKey(prefix);
    if (parseKey(this.#separator.value) !== separator) this.#separator.value = showKey(separator);
    fill(this.#newKey, canWrite && link({ page: "new", key: "" }, { class: "button" }, texts.newKey));
    this.#tree = new KeyTree(route);
    this.#tree.reopens = openPrefixes;
    fill(this.#treePane, this.#tree);
    fill(this.#selection, this.#tree.selection.bar);
    fill(
      this.#tools,
      this.#tree.selection.toggle,
      canWrite && button(texts.import, importKeys, { class: "quiet" }),
      h("span", { class: "gap" }),
      button(texts.showPast, () => chooseRevision(this.#route), { class: "quiet" }),
    );
    fill(this.#ages, this.#tree.ages);
    this.#status.updatedAt = null;
    this.#status.hidden = Boolean(revision);
    if (revision) return;
    follow("changes", { prefix }, (message) => this.#receive(message), this.#status, this.#tree.signal);
  }

  #receive({ since, changes, busy }) {
    const view = this.#detail.querySelector("key-view");
    if (busy) return this.#status.show("busy");
    if (changes) this.#status.show("live");
    if (changes) this.#tree.apply(changes);
    else this.#tree.refreshBefore(since, this.#status.dataset.state === "busy");
    if (!changes) view?.refresh();
    else if (changes.some(({ key }) => key === this.#route.key)) view?.showChange();
  }
}
