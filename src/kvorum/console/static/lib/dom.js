// Builds elements. Strings become text nodes, so a key or value is never parsed as HTML.

import { texts } from "../texts/common.js";

/** Return an element. An attribute `onclick` and the like is a listener. False and null are left out. */
export function h(tag, attributes = {}, ...children) {
  return build(document.createElement(tag), attributes, children);
}

/** Do the same for an element of a drawing. */
export function svg(tag, attributes = {}, ...children) {
  return build(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

function build(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (value === true) element.setAttribute(name, "");
    else if (isPresent(value)) element.setAttribute(name, value);
  }
  return fill(element, ...children);
}

/** Replace the children of an element. Those that stay keep their focus and scroll position. */
export function fill(element, ...children) {
  const wanted = children
    .flat()
    .filter(isPresent)
    .map((child) => (child instanceof Node ? child : new Text(child)));
  const staying = new Set(wanted);
  for (const child of [...element.childNodes]) if (!staying.has(child)) child.remove();
  let next = element.firstChild;
  for (const child of wanted) {
    if (child === next) next = next.nextSibling;
    else element.insertBefore(child, next);
  }
  return element;
}

function isPresent(value) {
  return value !== false && value !== null && value !== undefined;
}

export function button(label, onclick, attributes = {}) {
  return h("button", { type: "button", onclick, ...attributes }, label);
}

/** Return a button that ignores the second click of a double click, which may have begun on another one. */
export function firstClickButton(label, onclick, attributes) {
  return button(label, ({ detail }) => detail < 2 && onclick(), attributes);
}

/** Return buttons of which one is pressed. `choices` are keys of `labels`. */
export function toggle(name, labels, choices, chosen, onchoose) {
  const buttons = choices.map((choice) =>
    button(labels[choice], () => onchoose(choice), {
      "aria-pressed": String(choice === chosen),
      name: choice,
    }),
  );
  return h("div", { class: "toggle", role: "group", "aria-label": name }, buttons);
}

/** Replace the children of an element, and move the focus to the new control that has the same name. */
export function redraw(element, ...children) {
  const focused = element.contains(document.activeElement) && document.activeElement.getAttribute("name");
  fill(element, ...children);
  if (focused) element.querySelector(`[name="${CSS.escape(focused)}"]`)?.focus();
}

/** Return a line of items that wraps if it is too long. */
export function bar(...items) {
  return h("div", { class: "bar" }, ...items);
}

export function field(label, control) {
  return h("label", { class: "field" }, h("span", {}, label), control);
}

/** Return an input for a key or another exact text. */
export function codeInput(attributes = {}) {
  return h("input", {
    class: "code",
    spellcheck: "false",
    autocapitalize: "off",
    autocomplete: "off",
    ...attributes,
  });
}

export function checkbox(label, input) {
  return h("label", { class: "check" }, input, label);
}

/** Return a list to choose from. `labels` has the text for each value. */
export function select(labels, chosen, attributes = {}) {
  const option = ([value, label]) => h("option", { value, selected: value === chosen }, label);
  return h("select", attributes, Object.entries(labels).map(option));
}

/** Return the top of a page: its title with a status beside it, one sentence, and controls at the right. */
export function pageHeading(title, sentence, status, ...controls) {
  const line = h("div", { class: "bar title" }, h("h2", {}, title), status);
  const words = h("div", { class: "gap" }, line, h("p", { class: "hint" }, sentence));
  return h("div", { class: "bar page-heading" }, words, ...controls);
}

/** Return an entry of a `dl`. */
export function fact(name, value) {
  return h("div", {}, h("dt", {}, name), h("dd", {}, value));
}

/** Open a dialog that the user can always close. Returns the `dialog`, and the signal `closed`. */
export function openDialog(title, content, buttons, attributes = {}) {
  const controller = new AbortController();
  const onclose = () => {
    controller.abort();
    dialog.remove();
  };
  const parts = [h("h2", {}, title), content, bar(h("span", { class: "gap" }), buttons)];
  const dialog = h("dialog", { "aria-label": title, onclose, ...attributes }, ...parts);
  document.body.append(dialog);
  dialog.showModal();
  return { dialog, closed: controller.signal };
}

/** Return a button that copies a text, or null on a page that may not use the clipboard. */
export function copyButton(label, text, name = "copy") {
  const copy = async ({ target }) => {
    target.textContent = await navigator.clipboard.writeText(text).then(
      () => texts.copied,
      () => texts.notCopied,
    );
    setTimeout(() => (target.textContent = label), 1500);
  };
  return navigator.clipboard ? button(label, copy, { class: "quiet", name }) : null;
}

/** Let the browser save a Blob, an array of bytes or a text. */
export function saveFile(content, fileName) {
  const href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  h("a", { href, download: fileName }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/** The socket through which a member's console calls that member (features/console/relay.py). */
const PRIVATE_SOCKET = /(?:unix:\/\/)?\/[^\s(]*\/kvorum-\w{8}\/member\b/g;
const CODE_OR_MOMENT = /`([^`]+)`|(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC)/;

/**
 * Return the nodes for sentences that were written for a terminal, such as advice and errors. What is between
 * backticks becomes code, a date stays on one line, and the member's socket gets the page's address.
 */
export function prose(text) {
  const wrappers = [String, (part) => h("code", {}, part), (part) => h("span", { class: "moment" }, part)];
  return text
    .replace(PRIVATE_SOCKET, () => location.host)
    .split(CODE_OR_MOMENT)
    .flatMap((part, at) => (part ? wrappers[at % 3](part) : []));
}

/** Return a box with the advice for an error of a call, and the error's own text. */
export function errorBox(error, ...more) {
  const advice = h("p", {}, texts.errors[error.kind] ?? texts.errors.refused);
  return h(
    "div",
    { class: "notice bad", role: "alert" },
    advice,
    h("p", { class: "detail" }, prose(error.message ?? "")),
    more,
  );
}

export function warning(text) {
  return h("p", { class: "notice", role: "alert" }, text);
}

export function emptyState(title, ...more) {
  return h("div", { class: "empty" }, h("h2", {}, title), more);
}

/** An element that works while it is in the document. `signal` ends its calls when it is removed. */
export class Component extends HTMLElement {
  #controller;
  #renewed;

  connectedCallback() {
    this.#controller = new AbortController();
    this.start?.();
  }

  disconnectedCallback() {
    this.#controller.abort();
  }

  get signal() {
    return this.#controller.signal;
  }

  /** Abort the last signal from this method, and return a new one, which also ends with `signal`. */
  renewSignal() {
    this.#renewed?.abort();
    this.#renewed = new AbortController();
    return AbortSignal.any([this.signal, this.#renewed.signal]);
  }
}
