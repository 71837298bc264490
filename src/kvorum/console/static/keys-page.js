// The page of keys: the tree beside one key. One stream of changes keeps both up to date (changes.py).

import { failure, stream } from "./api.js";
import { parseKey, showKey } from "./bytes.js";
import { Component, emptyState, field, fill, h } from "./dom.js";
import { newKeyEditor } from "./key-editor.js";
import { KeyTree } from "./key-tree.js";
import { KeyView } from "./key-view.js";
import { link, navigate } from "./router.js";
import { sleep, whileVisible } from "./schedule.js";
import { texts } from "./texts.js";

/** The pause after a stream has failed. */
const RETRY_MS = 3000;
/** The pause in typing after which the tree shows another prefix. */
const TYPING_MS = 250;

export class KeysPage extends Component {
  #about;
  #route = {};
  #tree = null;
  #treePane = h("div", { class: "scrolls" });
  #detail = h("section", { class: "detail-pane scrolls" });
  #newKey = h("span");
  #status = h("p", { class: "status", role: "status" });
  #prefix = this.#routeInput("prefix", { type: "search", placeholder: texts.allKeys });
  #separator = this.#routeInput("separator", { size: 2 });

  constructor(about) {
    super();
    this.#about = about;
  }

  start() {
    const filters = [
      field(texts.prefix, this.#prefix),
      field(texts.separator, this.#separator),
      this.#newKey,
    ];
    const side = [h("div", { class: "filters" }, filters), this.#treePane, this.#status];
    fill(this, h("section", { class: "tree-pane", "aria-label": texts.keys }, side), this.#detail);
  }

  show(wanted) {
    const former = this.#route;
    // The stream covers the prefix, so the key must be below it.
    if (wanted.key && !wanted.key.startsWith(wanted.prefix))
      return navigate({ prefix: "" }, { replace: true });
    const route = (this.#route = wanted);
    if (route.prefix !== former.prefix || route.separator !== former.separator) this.#showTree(route);
    if (route.key !== former.key || route.page !== former.page) {
      fill(
        this.#detail,
        link({ page: "keys", key: "" }, { class: "back" }, texts.back),
        this.#detailOf(route),
      );
    }
    this.#tree.select(route.key);
    this.classList.toggle("has-detail", route.page === "new" || route.key !== "");
  }

  #detailOf({ page, key, prefix }) {
    if (page === "new" && !this.#about.read_only) return newKeyEditor(prefix);
    if (key) return new KeyView(key, this.#about);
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
    const input = h("input", {
      ...attributes,
      class: "code",
      spellcheck: "false",
      autocapitalize: "off",
      oninput,
    });
    return input;
  }

  #showTree({ prefix, separator }) {
    if (parseKey(this.#prefix.value) !== prefix) this.#prefix.value = showKey(prefix);
    if (parseKey(this.#separator.value) !== separator) this.#separator.value = showKey(separator);
    fill(
      this.#newKey,
      !this.#about.read_only && link({ page: "new", key: "" }, { class: "button" }, texts.newKey),
    );
    this.#tree = new KeyTree(prefix, separator, this.#about);
    fill(this.#treePane, this.#tree);
    whileVisible((signal) => this.#follow(prefix, signal), this.#tree.signal);
  }

  async #follow(prefix, signal) {
    this.#showStatus("connecting");
    while (!signal.aborted) {
      try {
        for await (const message of stream("changes", { prefix }, signal)) this.#receive(message);
      } catch (error) {
        if (failure(error)) this.#showStatus("stopped", error.message);
        await sleep(RETRY_MS, signal);
      }
    }
  }

  #receive({ since, changes, busy }) {
    const view = this.#detail.querySelector("key-view");
    if (busy) return this.#showStatus("busy");
    if (changes || this.#status.dataset.state !== "busy") this.#showStatus("live");
    if (changes) this.#tree.apply(changes);
    else this.#tree.refreshBefore(since);
    if (!changes || changes.some(({ key }) => key === this.#route.key)) view?.refresh();
  }

  #showStatus(state, reason = "") {
    const text = texts.states[state] + (reason && `: ${reason}`);
    this.#status.dataset.state = state;
    // A screen reader announces each assignment.
    if (this.#status.textContent !== text) this.#status.textContent = text;
  }
}

customElements.define("keys-page", KeysPage);
