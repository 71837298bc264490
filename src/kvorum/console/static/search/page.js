// The search page. The route has the question, so a search can be bookmarked (search.py).

import {
  fromText,
  parseKey,
  revealHidden,
  showKey,
  showShortKey,
  toText,
  withoutSplitEnd,
} from "../lib/bytes.js";
import {
  checkbox,
  codeInput,
  Component,
  emptyState,
  field,
  fill,
  h,
  pageHeading,
  select,
  warning,
} from "../lib/dom.js";
import { KeptResults, queryForm, Results } from "../lib/query.js";
import { link } from "../lib/router.js";
import { table, td } from "../lib/table.js";
import { texts } from "../texts/search.js";
import { encryption, kubernetesTitle } from "../values/kubernetes.js";
import { Disclosure, isSecret, objectOf, titleOf } from "../values/objects.js";
import { previewOf } from "../values/preview.js";

/** Characters of a decoded line that are shown on each side of a match. */
const CONTEXT_CHARACTERS = 48;

const searches = new KeptResults();

export default class SearchPage extends Component {
  #text = codeInput({ type: "search", required: true });
  #prefix = codeInput({ placeholder: texts.allKeys });
  #within = select(texts.places, "both");
  #case = h("input", { type: "checkbox" });
  #results = h("div");

  start() {
    const changes = () => ({
      text: parseKey(this.#text.value),
      // A value shows its backslashes as they are.
      typed: this.#text.value.includes("\\") ? fromText(this.#text.value) : "",
      prefix: parseKey(this.#prefix.value),
      within: this.#within.value,
      case: this.#case.checked ? "match" : "",
    });
    const form = queryForm(
      texts.search,
      changes,
      field(texts.text, this.#text),
      field(texts.prefix, this.#prefix),
      field(texts.within, this.#within),
      checkbox(texts.matchCase, this.#case),
    );
    searches.renewOnSubmit(this);
    fill(this, pageHeading(texts.pages.search, texts.about), form, this.#results);
    this.#text.focus();
  }

  show({ text = "", typed = "", prefix, within, case: matchCase }) {
    this.#text.value = toText(typed) || showKey(text);
    this.#prefix.value = showKey(prefix);
    this.#within.value = Object.hasOwn(texts.places, within) ? within : "both";
    this.#case.checked = Boolean(matchCase);
    const question = { text, typed, prefix, within: this.#within.value, match_case: this.#case.checked };
    const hits = text && searches.of(question, () => new SearchHits(question));
    fill(this.#results, hits || emptyState(texts.noText, h("p", {}, texts.howToType)));
  }
}

class SearchHits extends Results {
  #question;
  #rows = h("tbody");
  #table;
  #notices = h("div", { class: "stack" });
  /** The last message. Its `searched` includes the earlier streams. */
  #last = null;
  #searchedBefore = 0;

  constructor(question) {
    super();
    this.#question = question;
    this.#table = table(
      texts.hits,
      question.within === "keys" ? [texts.key] : [texts.key, texts.value],
      this.#rows,
    );
  }

  request() {
    this.#searchedBefore = this.#last?.searched ?? 0;
    return ["search", { ...this.#question, start: this.#last?.next, revision: this.#last?.revision }];
  }

  receive(message) {
    const last = this.#last;
    if (!last && message.restricted) this.#notices.append(warning(texts.restricted));
    if (last && last.revision !== message.revision)
      this.#notices.append(warning(texts.compactedMeanwhile(last.revision)));
    this.#last = { ...message, searched: this.#searchedBefore + message.searched };
    this.#rows.append(...message.hits.map((hit) => this.#row(hit)));
  }

  view() {
    if (!this.#last) return {};
    const { searched, left, next, revision } = this.#last;
    const hits = this.#rows.children.length;
    const nothing = next === null && emptyState(texts.noHits, h("p", {}, texts.whyNoHits));
    return {
      summary: texts.summary(hits, searched, left, revision),
      share: searched / (searched + left),
      isComplete: next === null,
      content: [this.#notices, hits ? this.#table : nothing],
    };
  }

  #row(hit) {
    const { key, in_key } = hit;
    const name = link({ page: "keys", key }, {}, in_key ? marked(in_key, showKeyPart) : showShortKey(key));
    const value = this.#question.within !== "keys" && h("td", { class: "hint" }, valueNodes(hit));
    return h("tr", { class: "code" }, td(name), value);
  }
}

customElements.define("search-hits", SearchHits);

/** Return the nodes for the value of a hit. A Kubernetes object shows its decoded line with the match. */
function valueNodes({ in_value, preview, object: whole }) {
  const match = in_value.parts[1];
  const object = whole && objectOf(whole);
  if (encryption(preview)) return previewOf(preview, Infinity);
  if (!object && !isSecret(preview) && !kubernetesTitle(preview)) return marked(in_value, showValuePart);
  const title = object ? revealHidden(titleOf(object)) : previewOf(preview, Infinity);
  if (!match) return title;
  const line = object && decodedLine(object, toText(match));
  if (line) return [title, " · ", ...line];
  if (isSecret(preview)) return [title, " · ", h("em", {}, texts.inMaskedPart)];
  // The bytes around a text are the tags and lengths of protobuf.
  const [before, , after] = in_value.parts;
  const parts = [/[ -~]*$/.exec(before)[0], match, /^[ -~]*/.exec(after)[0]];
  return [title, " · ", ...marked({ parts, cut: [true, true] }, showValuePart)];
}

/** Return the nodes for the first line of YAML that has a text, or null. `managedFields` comes last. */
function decodedLine(object, match) {
  const disclosure = new Disclosure();
  for (disclosure.showsManaged of match ? [false, true] : []) {
    const lines = disclosure.yaml(object).split("\n");
    const line = lines.find((one) => one.includes(match))?.replace(/^\s*(- )*/, "");
    const at = line?.indexOf(match) ?? -1;
    if (at < 0) continue;
    const [first, last] = [Math.max(at - CONTEXT_CHARACTERS, 0), at + match.length + CONTEXT_CHARACTERS];
    const [before, after] = [line.slice(first, at), line.slice(at + match.length, last)];
    return [
      revealHidden(first > 0 ? `…${before}` : before),
      h("mark", {}, revealHidden(match)),
      revealHidden(last < line.length ? `${after}…` : after),
    ];
  }
  return null;
}

/** Return the nodes of an excerpt. Characters that its ends have split are left out. */
function marked({ parts: [before, match, after], cut }, show) {
  return [
    cut[0] ? `…${show(before.replace(/^[\x80-\xbf]{1,3}/, ""))}` : show(before, "", match),
    match && h("mark", {}, show(match, before, after)),
    cut[1] ? `${show(withoutSplitEnd(after))}…` : show(after, match, ""),
  ];
}

/** Show a part of a key. A space is escaped only on a side without a neighbour, as in the whole key. */
function showKeyPart(bytes, hasLeft = true, hasRight = true) {
  const [left, right] = [hasLeft ? "." : "", hasRight ? "." : ""];
  return showKey(left + bytes + right).slice(left.length, right ? -1 : undefined);
}

function showValuePart(bytes) {
  const text = toText(bytes);
  return text === null ? showKeyPart(bytes) : revealHidden(text);
}
