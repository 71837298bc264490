// What the pages show of a Kubernetes object: Secrets are masked and `managedFields` is folded at first.

import { toText } from "../lib/bytes.js";
import { button } from "../lib/dom.js";
import { texts } from "../texts/values.js";
import { isJson } from "./json.js";
import { kubernetesObject, kubernetesTitle } from "./kubernetes.js";
import { oneLine, toYaml, Verbatim } from "./yaml.js";

/** The bytes in which JSON must name its kind. Lists get as many (PREVIEW_BYTES of limits.py). */
const HEAD_BYTES = 120;
/** JSON with more levels or values is not shown as an object. */
const [MAX_DEPTH, MAX_VALUES] = [40, 100_000];
/** Changed fields that a summary names, and the most characters of a path and of a quoted value. */
const [NAMED_CHANGES, PATH_CHARACTERS, QUOTED_CHARACTERS] = [3, 100, 60];
/** The members of a Secret that are shown. Of its metadata, the annotations may repeat its data. */
const PUBLIC = ["apiVersion", "kind", "metadata", "type", "immutable"];

/** Return whether a value is a Secret. Its first bytes are enough, so a damaged one counts, too. */
export function isSecret(bytes) {
  const head = bytes.slice(0, HEAD_BYTES);
  return /^Secret( |$)/.test(kubernetesTitle(head) ?? "") || /^\s*\{[^{]*"kind":\s*"Secret"/.test(head);
}

/** Return a value as a Map, or null. JSON counts if it is a Secret, or has the `uid` of a stored object. */
export function objectOf(value) {
  return kubernetesObject(value) ?? jsonObject(value);
}

function jsonObject(value) {
  const text = value.slice(0, HEAD_BYTES).includes('"apiVersion"') && toText(value);
  if (!text || !isJson(text) || (text.match(/,|\\n/g)?.length ?? 0) > MAX_VALUES) return null;
  const convert = (one, depth) => {
    if (depth > MAX_DEPTH) throw new RangeError();
    if (Array.isArray(one)) return one.map((item) => convert(item, depth + 1));
    if (one === null || typeof one !== "object" || one instanceof Verbatim) return one;
    return new Map(Object.entries(one).map(([name, member]) => [name, convert(member, depth + 1)]));
  };
  const exact = (_, one, context) =>
    typeof one === "number" ? new Verbatim(context?.source ?? `${one}`) : one;
  try {
    const object = convert(JSON.parse(text, exact), 0);
    const metadata = object.get?.("metadata");
    return metadata instanceof Map && (metadata.has("uid") || isSecret(value)) ? object : null;
  } catch (error) {
    if (error instanceof RangeError) return null;
    throw error;
  }
}

/** Return the kind and the name of an object. */
export function titleOf(object) {
  return [object.get("kind"), object.get("metadata")?.get("name")].join(" ").trim();
}

/** What the user has asked to see of some objects. */
export class Disclosure {
  showsSecret = false;
  showsManaged = false;

  /** Return whether some values must not be shown as they are. Null is a missing key. */
  masks(...values) {
    return !this.showsSecret && values.some((value) => isSecret(value ?? ""));
  }

  /** Return an object as YAML. A masked value is marked if it differs from the one in `former`. */
  yaml(object, former = null) {
    const isMasked = !this.showsSecret && object.get("kind") === "Secret";
    const shown = new Map(isMasked ? masked(object, former) : object);
    const managed = managedFields(object);
    if (managed && !this.showsManaged) {
      const note = new Verbatim(`[] # ${texts.folded(managed.length)}`);
      shown.set("metadata", new Map(shown.get("metadata")).set("managedFields", note));
    }
    return toYaml(shown);
  }

  /** Return the buttons for some values and their objects. Each calls `onchange`. */
  buttons(values, objects, onchange) {
    const flip = (name, labels) => {
      const onclick = () => {
        this[name] = !this[name];
        onchange();
      };
      return button(labels[Number(this[name])], onclick, { class: "quiet", name });
    };
    const hasSecret =
      values.some((value) => isSecret(value ?? "")) || objects.some((one) => one?.get("kind") === "Secret");
    return [
      hasSecret && flip("showsSecret", texts.secretButton),
      objects.some(managedFields) && flip("showsManaged", texts.managedButton),
    ].filter(Boolean);
  }
}

function managedFields(object) {
  const found = object?.get("metadata")?.get("managedFields");
  return Array.isArray(found) ? found : null;
}

function masked(secret, former) {
  const mask = (value, old) => {
    const isChanged = old !== undefined && textOf(old) !== textOf(value);
    return new Verbatim(isChanged ? texts.maskedAndChanged : texts.masked);
  };
  const maskEach = (value, old) =>
    value instanceof Map
      ? new Map(Array.from(value, ([name, member]) => [name, mask(member, old?.get?.(name))]))
      : mask(value, old);
  const shown = new Map(secret);
  for (const [name, value] of secret)
    if (!PUBLIC.includes(name)) shown.set(name, maskEach(value, former?.get(name)));
  const [notes, oldNotes] = [secret, former].map((one) => one?.get("metadata")?.get("annotations"));
  if (notes)
    shown.set("metadata", new Map(secret.get("metadata")).set("annotations", maskEach(notes, oldNotes)));
  return shown;
}

function textOf(value) {
  return toYaml(new Map([["", value]]));
}

/** Return one line that names the changed fields of an object. It never quotes a value of a Secret. */
export function changeSummary(before, after) {
  const quotes = ![before, after].some((object) => object.get("kind") === "Secret");
  const all = [...differences(before, after, "")];
  const isNoise = ([path]) => /^metadata\.(managedFields|generation)\b/.test(path);
  const isStatus = ([path]) => path.startsWith("status");
  const isMetadata = ([path]) => path.startsWith("metadata");
  const rank = (one) => (isMetadata(one) ? 1 : isStatus(one) ? 2 : 0);
  const found = all.every(isNoise) ? all : all.filter((one) => !isNoise(one));
  const describe = ([whole, old, now]) => {
    const path = whole.length > PATH_CHARACTERS ? `${whole.slice(0, PATH_CHARACTERS)}…` : whole;
    if (now === undefined) return texts.fieldRemoved(path);
    const [from, to] = [old, now].map((one) => (quotes ? quoted(one) : null));
    if (old === undefined) return to ? `${path}: ${to}` : texts.fieldAdded(path);
    return from && to ? `${path}: ${from} → ${to}` : texts.fieldChanged(path);
  };
  const named = found.sort((first, second) => rank(first) - rank(second)).slice(0, NAMED_CHANGES);
  return texts.changedFields(named.map(describe), found.length - named.length);
}

function quoted(value) {
  if (value === undefined || value instanceof Map || Array.isArray(value)) return null;
  const text = oneLine(value);
  return text.length <= QUOTED_CHARACTERS ? text : null;
}

/** Yield the path and both values of each field that differs. A missing value is undefined. */
function* differences(before, after, path) {
  if (path === "metadata.managedFields") {
    if (textOf(before) !== textOf(after)) yield [path, before, after];
  } else if ([before, after].every((one) => one === undefined || (one instanceof Map && one.size > 0))) {
    for (const name of new Set([...(after?.keys() ?? []), ...(before?.keys() ?? [])]))
      yield* differences(before?.get(name), after?.get(name), path ? `${path}.${name}` : `${name}`);
  } else if (Array.isArray(before) && Array.isArray(after)) {
    for (let at = 0; at < Math.max(before.length, after.length); at++)
      yield* differences(before[at], after[at], `${path}[${at}]`);
  } else if (before === undefined || after === undefined || textOf(before) !== textOf(after))
    yield [path, before, after];
}
