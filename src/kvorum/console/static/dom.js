// Builds elements. Strings become text nodes, so a key or value is never parsed as HTML.

import { texts } from "./texts.js";

/** Return an element. An attribute `onclick` and the like is a listener. False and null are left out. */
export function h(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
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

export function field(label, control) {
  return h("label", { class: "field" }, h("span", {}, label), control);
}

/** Return a box with the advice for an error of a call, and the error's own text. */
export function errorBox(error, ...more) {
  const advice = h("p", {}, texts.errors[error.kind] ?? texts.errors.refused);
  return h(
    "div",
    { class: "notice bad", role: "alert" },
    advice,
    h("p", { class: "detail" }, error.message),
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

  connectedCallback() {
    this.#controller = new AbortController();
    this.start();
  }

  disconnectedCallback() {
    this.#controller.abort();
  }

  get signal() {
    return this.#controller.signal;
  }
}
