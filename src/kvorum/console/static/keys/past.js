// The store as of a past revision: the choice of the revision, the banner, and one key as it was.

import { DataAge } from "../lib/age.js";
import { call, failure } from "../lib/api.js";
import { showShortKey } from "../lib/bytes.js";
import {
  bar,
  button,
  Component,
  emptyState,
  errorBox,
  field,
  fill,
  h,
  openDialog,
  prose,
  redraw,
  warning,
} from "../lib/dom.js";
import { link, navigate } from "../lib/router.js";
import { mayWrite } from "../lib/permissions.js";
import { texts } from "../texts/past.js";
import { diffView } from "../values/diff-view.js";
import { confirmRestore, facts, valueViewOf } from "./key-view.js";

/** Return the `oldest` and the `newest` revision. The call reads a key that the user may probably read. */
function readSpan({ key, prefix }, signal) {
  return call("revision_span", { key: key || prefix || "\0" }, signal);
}

/** Ask for a revision or a time, and go there. */
export function chooseRevision(route) {
  const revision = h("input", {
    type: "number",
    min: 1,
    max: Number.MAX_SAFE_INTEGER,
    required: true,
    value: route.revision,
  });
  const now = new Date().toISOString().slice(0, 19);
  const time = h("input", { type: "datetime-local", step: 1, required: true, value: now });
  const span = h("p", { class: "hint" }, texts.loading);
  const problem = h("div");
  const showError = (error) =>
    failure(error) &&
    fill(problem, error.kind === "invalid" ? warning(texts.noRevisionAt(error.message)) : errorBox(error));
  const go = (point) => {
    dialog.close();
    navigate({ page: "keys", revision: String(point.revision), time: String(point.time ?? "") });
  };
  const goToTime = () => call("revision_at", { time: time.valueAsNumber }, closed).then(go, showError);
  const content = [
    form(field(texts.revision, revision), texts.showRevision, () => go({ revision: revision.valueAsNumber })),
    span,
    form(field(texts.time, time), texts.showTime, goToTime),
    h("p", { class: "hint" }, h("span", { class: "badge" }, texts.needsKvorum), " ", texts.aboutTime),
    problem,
  ];
  const cancel = button(texts.cancel, () => dialog.close());
  const { dialog, closed } = openDialog(texts.chooseTitle, content, cancel, { class: "past" });
  readSpan(route, closed)
    .then(texts.span, (error) => failure(error)?.message)
    .then((text) => fill(span, text));
}

function form(input, action, onsubmit) {
  return h("form", { class: "controls", onsubmit }, input, h("button", {}, action));
}

/** Says that the page shows the past, and explains a revision that cannot be read. */
export class PastBanner extends Component {
  #route = {};

  async show(route) {
    const former = this.#route;
    this.#route = route;
    this.hidden = !route.revision;
    if (this.hidden) return this.#draw(null);
    if (route.revision === former.revision && route.time === former.time) return;
    this.#draw(null);
    const span = await readSpan(route, this.signal).catch(() => null); // the tree shows the error
    if (route.revision === this.#route.revision) this.#draw(span);
  }

  #draw(span) {
    const revision = Number(this.#route.revision);
    const [isCompacted, isFuture] = [revision < span?.oldest, revision > span?.newest];
    this.classList.toggle("unreadable", isCompacted || isFuture);
    if (!revision) return fill(this);
    const step = (name, to, disabled) =>
      button(texts.steps[name], () => navigate({ revision: String(to), time: "" }), { name, disabled });
    const words = isCompacted ? texts.isCompacted : isFuture ? texts.isFuture : texts.isPast;
    redraw(
      this,
      h(
        "p",
        { class: "gap" },
        h("strong", {}, prose(texts.asOf(revision, new Date(Number(this.#route.time)).getTime()))),
        " ",
        span && words(span),
      ),
      isCompacted && step("oldest", span.oldest),
      !isCompacted &&
        !isFuture && [
          step("earlier", revision - 1, revision <= (span?.oldest ?? 1)),
          step("later", revision + 1, revision === span?.newest),
        ],
      button(texts.backToNow, () => navigate({ revision: "", time: "" }), { class: "primary", name: "now" }),
    );
  }
}

customElements.define("past-banner", PastBanner);

/** A key as it was at a revision, and what has happened to it since. */
export class PastKey extends Component {
  #key;
  #revision;

  constructor(key, revision) {
    super();
    [this.#key, this.#revision] = [key, revision];
  }

  async start() {
    const read = async (revision) => (await call("get", { key: this.#key, revision }, this.signal)).kv;
    try {
      this.#draw(...(await Promise.all([read(this.#revision), read(0)])));
    } catch (error) {
      const retry = button(texts.retry, () => this.start());
      if (failure(error)) fill(this, this.#heading(), errorBox(error, retry));
    }
  }

  #heading(action) {
    return h(
      "div",
      { class: "bar heading" },
      h("h2", { class: "code" }, showShortKey(this.#key, 1000)),
      action,
    );
  }

  #draw(past, now) {
    if (!past) {
      const current = now && link({ revision: "", time: "" }, {}, texts.showCurrent);
      return fill(this, this.#heading(), emptyState(texts.didNotExist(this.#revision), current));
    }
    const differs = past.value !== now?.value;
    const value = valueViewOf(this.#key);
    value.show(past.value);
    const age = new DataAge();
    age.show();
    fill(
      this,
      this.#heading(differs && mayWrite(this.#key) && button(texts.restore, () => this.#restore(past, now))),
      facts(past),
      value,
      bar(h("h3", {}, texts.sinceThen), age),
      now && differs
        ? diffView(past.value, now.value)
        : h("p", { class: "hint" }, now ? texts.sameNow : texts.deletedNow),
    );
  }

  async #restore(past, now) {
    await confirmRestore(this.#key, past, now, texts.restorePast(this.#revision));
    await this.start();
  }
}

customElements.define("past-key", PastKey);
