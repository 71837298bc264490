// The page of leases: a list, or the one that the part `lease` of the route names (leases.py).

import { call, failure } from "../lib/api.js";
import { command } from "../lib/command.js";
import { confirmWrite } from "../lib/confirm.js";
import {
  bar,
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
} from "../lib/dom.js";
import { keptElements, pager } from "../lib/lists.js";
import { LiveStatus } from "../lib/live.js";
import { isRoot, mayWrite, mayWriteSome } from "../lib/permissions.js";
import { queryForm } from "../lib/query.js";
import { link, navigate } from "../lib/router.js";
import { actionsTitle, table, td, tr } from "../lib/table.js";
import { texts } from "../texts/leases.js";
import { countdown, leaseLink, routeToKey, showHead, TimedView } from "./parts.js";

export default class LeasesPage extends Component {
  #mayWrite = mayWriteSome();
  #isRevoking = false;
  #status = new LiveStatus();
  #input = codeInput({ pattern: " *-?[0-9a-fA-F]{1,16} *", placeholder: texts.idForm, title: texts.idForm });
  #back = link({ lease: "" }, { class: "button" }, texts.all);
  #problem = h("div");
  #content = h("div");
  #pager = h("div");

  start() {
    const changes = () => ({ lease: this.#input.value.trim() });
    const form = queryForm(texts.find, changes, field(texts.leaseId, this.#input));
    form.append(this.#back, h("span", { class: "gap" }), this.#pager);
    fill(
      this,
      pageHeading(texts.pages.leases, texts.about, this.#status),
      form,
      this.#problem,
      this.#content,
    );
  }

  show({ lease = "", start = "" }) {
    [this.#input.value, this.#back.hidden, this.#pager.hidden] = [lease, !lease, Boolean(lease)];
    const view = new TimedView({
      name: "leases",
      fields: lease ? { id: lease } : { start: Number(start) },
      status: this.#status,
      whyDenied: texts.whyDenied,
      draw: lease ? this.#detail() : this.#list(),
    });
    fill(this.#problem);
    fill(this.#content, view);
  }

  /** Return the function that draws the list. */
  #list() {
    const rows = keptElements((lease) => this.#row(lease));
    const pagers = keptElements((part) =>
      pager(texts.pages.leases, part, (start) => navigate({ start: String(start) })),
    );
    const body = h("tbody");
    const actions = this.#mayWrite ? [actionsTitle()] : [];
    const list = table(texts.all, [texts.lease, texts.timeLeft, texts.keys, ...actions], body);
    return ({ leases, part }) => {
      fill(body, rows(leases));
      redraw(this.#pager, pagers([part]));
      return part.total
        ? list
        : emptyState(
            texts.noLeases,
            h("p", {}, texts.whyNoLeases),
            command(texts.example),
          );
    };
  }

  #row({ id, keys, count, hidden }) {
    const first = count
      ? keyLink(keys[0])
      : h("span", { class: "hint" }, texts.hiddenKeys[hidden] ?? texts.noKeys);
    return tr(
      td(leaseLink(id)),
      td(countdown(id)),
      h(
        "td",
        { class: "keys" },
        first,
        count > 1 && [" ", h("span", { class: "hint" }, texts.andMore(count - 1))],
      ),
      this.#mayWrite && td(this.#mayRevoke({ keys, count, hidden }, true) && this.#revokeButton(id)),
    );
  }

  /** Return the function that draws one lease. */
  #detail() {
    const card = h("div", { class: "card stack" });
    const headings = keptElements(([id, mayRevoke]) => {
      const revoke = mayRevoke && this.#revokeButton(id);
      return bar(h("h3", {}, `${texts.lease} ${id}`), h("span", { class: "gap" }), revoke);
    });
    return ({ leases: [lease] }) => {
      if (!lease) return emptyState(texts.noSuchLease, h("p", {}, texts.whyNoSuchLease));
      const count = lease.count > lease.keys.length ? texts.manyKeys : texts.keyCount;
      const sentence = !lease.hidden && h("p", { class: "hint" }, count(lease.count));
      const heading = headings([[lease.id, this.#mayRevoke(lease)]]);
      return fill(card, heading, countdown(lease.id), sentence, keyList(lease, keyLink));
    };
  }

  /** The user must be able to write all keys of a lease. A row has only the first, so it may leave that open. */
  #mayRevoke({ keys, count, hidden }, isRow = false) {
    if (hidden === "denied" || (isRow && count > keys.length && !isRoot())) return false;
    const may = ({ head, size }) => (head.length < size ? mayWriteSome : mayWrite)(head);
    return this.#mayWrite && keys.every(may);
  }

  #revokeButton(id) {
    return button(texts.revoke, () => this.#revoke(id), { class: "danger", name: `revoke ${id}` });
  }

  async #revoke(id) {
    if (this.#isRevoking) return; // a second click while the preview loads
    this.#isRevoking = true;
    const lease = await call("preview_revoke", { id }, this.signal).catch(failure);
    this.#isRevoking = false;
    fill(this.#problem, lease instanceof Error && errorBox(lease));
    if (!lease?.digest) return this.#problem.scrollIntoView({ block: "nearest" });
    const content = [
      h("p", {}, texts.revokeEffect(lease.hidden ? null : lease.count)),
      h(
        "div",
        { class: "scrolls", tabindex: 0, role: "group", "aria-label": texts.keys },
        keyList(lease, showHead),
      ),
    ];
    const question = { title: texts.revokeTitle(id), action: texts.revoke, isDanger: true, content };
    const outcome = await confirmWrite("revoke_lease", { id, digest: lease.digest }, question);
    if (outcome === "written") fill(this.#problem, h("p", { class: "hint" }, texts.revoked(id)));
  }
}

function keyLink(key) {
  return link(routeToKey(key), { class: "code" }, showHead(key));
}

function keyList({ keys, count, hidden }, show) {
  if (hidden) return h("p", { class: "notice" }, texts.hiddenKeys[hidden]);
  const items = keys.map((key) => h("li", { class: "code" }, show(key)));
  const more = count > keys.length && h("li", { class: "hint" }, texts.andMore(count - keys.length));
  return count > 0 && h("ul", { class: "lease-keys unmarked" }, items, more);
}
