// Decodes the objects that Kubernetes stores as protobuf. Fields that the table lacks are shown by number.

import { toText } from "../lib/bytes.js";
import { isJson } from "./json.js";
import { FIELDS } from "./kubernetes-fields.js";
import { unlessInvalid, WireError, wireFields } from "./protobuf.js";
import { Verbatim } from "./yaml.js";

const MAGIC = "k8s\0";
/** Levels of unknown messages. Deeper ones are shown as bytes. The table has no message that contains itself. */
const MAX_DEPTH = 16;
/** An object with more fields is not decoded. A pod has some hundreds. */
const MAX_FIELDS = 100_000;
/** The same for the lines of its texts. Each line is indented. */
const MAX_LINES = 100_000;
/** A field that cannot be read counts as this many, because its exception takes that much longer. */
const FAILURE_FIELDS = 20;
/** The first second of the year 10,000. */
const END_OF_TIME = 253_402_300_800n;

/** The fields of each message, by number. */
const MESSAGES = new Map(
  FIELDS.trim()
    .split(/\n(?! )/)
    .map(parseRow),
);

/** The types that are shown as one value. */
const SIMPLE = {
  "": (content) => toText(asBytes(content)) ?? binary(content),
  int: asNumber,
  bool: (content) => asNumber(content) !== 0n,
  bytes: (content) => btoa(asBytes(content)),
  Time: (content) => time(content, 0),
  MicroTime: (content) => time(content, 6),
  Quantity: (content) => SIMPLE[""](parts(content, 1)[1] ?? ""),
  IntOrString(content) {
    const [, isText, number = 0n, text = ""] = parts(content, 3);
    return isText ? SIMPLE[""](text) : asNumber(number);
  },
  FieldsV1: embeddedJson,
  RawExtension: embeddedJson,
  ExtraValue: (content) => Array.from(wireFields(asBytes(content)), ([, item]) => SIMPLE[""](item)),
};

/** Return an object as a Map, or null if the value is not a complete object. */
export function kubernetesObject(value) {
  if (!value.startsWith(MAGIC) || value.split("\n", MAX_LINES).length === MAX_LINES) return null;
  return unlessInvalid(() => {
    const [, type, body] = parts(value.slice(MAGIC.length), 4);
    const [, apiVersion, kind] = parts(type, 2).map((part) => toText(asBytes(part)));
    if (!apiVersion || !kind) return null;
    const group = apiVersion.includes("/") ? apiVersion.replace(/\.[^/]*/, "") : `core/${apiVersion}`;
    const anyKind = new Map([[1, MESSAGES.get("core/v1.Pod").get(1)]]); // each begins with its metadata
    const budget = { fields: MAX_FIELDS };
    const object = message(body, MESSAGES.get(`${group}.${kind}`) ?? anyKind, budget);
    return budget.fields < 0 ? null : new Map([["apiVersion", apiVersion], ["kind", kind], ...object]);
  });
}

/** Return the kind and the name of an object from its first bytes, or null. */
export function kubernetesTitle(value) {
  if (!value.startsWith(MAGIC)) return null;
  const inner = (bytes, wanted) => {
    for (const [number, content] of wireFields(bytes, true)) if (number === wanted) return asBytes(content);
    return "";
  };
  const text = (...path) => unlessInvalid(() => toText(path.reduce(inner, value.slice(MAGIC.length))));
  const kind = text(1, 2);
  return kind ? `${kind} ${text(2, 1, 1) ?? ""}`.trim() : null;
}

/** Return the `provider` and the `name` of the key with which Kubernetes has encrypted a value, or null. */
export function encryption(value) {
  return /^k8s:enc:(?<provider>\w{1,20}):v\d:(?<name>[ -9;-~]{0,100})/.exec(value)?.groups ?? null;
}

function parseRow(row) {
  const [title, ...fields] = row.split(/\s+/);
  const parse = (field) => {
    const [, number, name, mark, shape, type] = /^(\d+):(\w*)(!?):?(\[\]|\{\})?(.*)/.exec(field);
    const path = type.includes(".") ? type : `${title.split(".")[0]}.${type}`;
    return [Number(number), { name, isKept: mark === "!", shape, type, path }];
  };
  return [title, new Map(fields.map(parse))];
}

/** Return a message as a Map. A field that does not fit the table counts as unknown. */
function message(bytes, fields, budget, depth = 0) {
  const [object, unknown] = [new Map(), new Map()];
  for (const [number, content] of wireFields(asBytes(bytes))) {
    if (--budget.fields < 0) throw new WireError();
    const field = fields?.get(number);
    if (field && attempt(budget, () => addField(object, field, content, budget))) continue;
    memberOf(unknown, number, []).push(guess(content, budget, depth + 1));
  }
  for (const [number, values] of unknown) object.set(number, values.length > 1 ? values : values[0]);
  return object;
}

/** Return the result of `read`, or null after a WireError, which the budget pays for. */
function attempt(budget, read) {
  const result = unlessInvalid(read);
  if (result === null) budget.fields -= FAILURE_FIELDS;
  return result;
}

/** Add a known field to an object, and return the object. */
function addField(object, { name, isKept, shape, type, path }, content, budget) {
  const read = SIMPLE[type] ?? ((bytes) => message(bytes, MESSAGES.get(path), budget));
  const [, key = "", item = ""] = shape === "{}" ? parts(content, 2) : [null, "", content];
  const value = read(item);
  if (shape === "{}") memberOf(object, name, new Map()).set(SIMPLE[""](key), value);
  else if (shape === "[]") memberOf(object, name, []).push(value);
  else if (!name) value.forEach((member, inner) => object.set(inner, member));
  else if (isKept || (value && value.size !== 0)) object.set(name, value); // Go also writes unset fields
  return object;
}

function memberOf(object, name, empty) {
  if (!object.has(name)) object.set(name, empty);
  return object.get(name);
}

/** Return an unknown field as a number, a text, a message or bytes. */
function guess(content, budget, depth) {
  if (typeof content === "bigint") return content;
  const text = toText(content);
  if (text !== null && !text.startsWith("\n")) return text; // this byte is also the tag of the field 1
  const inner = depth < MAX_DEPTH ? attempt(budget, () => message(content, null, budget, depth)) : null;
  return inner ?? text ?? binary(content);
}

/** Return the contents by number, for a message whose fields are not repeated and end at `last`. */
function parts(bytes, last) {
  const found = [];
  for (const [number, content] of wireFields(asBytes(bytes))) {
    if (number > last || number in found) throw new WireError();
    found[number] = content;
  }
  return found;
}

function time(content, digits) {
  if (content === "") return null;
  const [, seconds = 0n, nanos = 0n] = parts(content, 2).map(asNumber);
  if (seconds < 0n || seconds >= END_OF_TIME || nanos < 0n || nanos > 999_999_999n) throw new WireError();
  const fraction = digits ? `.${String(nanos).padStart(9, "0").slice(0, digits)}` : "";
  return new Date(1000 * Number(seconds)).toISOString().replace(".000", fraction);
}

function embeddedJson(content) {
  const text = SIMPLE[""](parts(content, 1)[1] ?? "");
  return typeof text === "string" && isJson(text) && !/[\r\n]/.test(text) ? new Verbatim(text) : text;
}

function binary(bytes) {
  return new Verbatim(`!!binary ${btoa(bytes)}`);
}

function asBytes(content) {
  if (typeof content !== "string") throw new WireError();
  return content;
}

function asNumber(content) {
  if (typeof content !== "bigint") throw new WireError();
  return content;
}
