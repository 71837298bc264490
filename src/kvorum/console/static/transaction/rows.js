// The rows of the builder. `fields` is a row as transaction.py reads it.

import { parseKey } from "../lib/bytes.js";
import { bar, button, codeInput, field, fill, h, select } from "../lib/dom.js";
import { texts } from "../texts/transaction.js";
import { ValueInput } from "../values/value-input.js";

/** TRANSACTION_ROWS and TRANSACTION_KEYS of base/limits.py. */
const [MAX_ROWS, MAX_KEYS] = [128, 100];

/** Return all controls that a row can have, with their labels. */
function newControls(valueArea) {
  const digits = (pattern, placeholder) => codeInput({ required: true, pattern, placeholder });
  return {
    target: [texts.target, select(texts.targets)],
    action: [texts.action, select(texts.actions)],
    scope: [texts.scope, select(texts.scopes)],
    key: [texts.key, codeInput()],
    relation: [texts.relation, select(texts.relations)],
    number: [texts.operand, digits("[0-9]{1,19}", texts.operandHint)],
    value: [texts.value, valueArea],
    form: [texts.typedAs, select({ text: texts.forms.text, hex: texts.forms.hex })],
    leasing: [texts.lease, select(texts.leaseChoices)],
    lease: [texts.leaseId, digits("-?[0-9a-fA-F]{1,16}", texts.leaseHint)],
    limit: [texts.limit, h("input", { type: "number", required: true, min: 1, max: MAX_KEYS, value: 20 })],
  };
}

class TransactionRow extends HTMLElement {
  #isComparison;
  #controls = {};
  #labels = {};
  #input = new ValueInput({ rows: 1 });
  #line = h("div", { class: "controls gap" });

  constructor(isComparison, buttons) {
    super();
    this.#isComparison = isComparison;
    for (const [name, [label, control]] of Object.entries(newControls(this.#input.area))) {
      control.name = name;
      [this.#controls[name], this.#labels[name]] = [control, field(label, control)];
    }
    this.role = "group";
    this.addEventListener("input", () => this.#draw());
    fill(this, this.#line, buttons);
    this.#draw();
  }

  /** The names of the controls that the choices need. The others are not shown and not sent. */
  get #names() {
    const { target, action, scope, leasing } = this.#controls;
    const operand = { value: ["value", "form"], lease: ["lease"] }[target.value] ?? ["number"];
    if (this.#isComparison) return ["target", "scope", "key", "relation", ...operand];
    if (action.value === "put")
      return ["action", "key", "value", "form", "leasing", ...(leasing.value === "id" ? ["lease"] : [])];
    return [
      "action",
      "scope",
      "key",
      ...(action.value === "get" && scope.value === "prefix" ? ["limit"] : []),
    ];
  }

  get fields() {
    const typed = Object.fromEntries(this.#names.map((name) => [name, this.#controls[name].value]));
    const { scope, key, value, form, leasing, ...others } = typed;
    return {
      ...others,
      key: parseKey(key),
      is_prefix: scope === "prefix",
      value: form && this.#input.value,
      keeps_lease: leasing === "keep",
    };
  }

  #draw() {
    this.#input.isHex = this.#controls.form.value === "hex";
    const { is_prefix, value } = this.fields;
    Object.assign(this.#controls.key, { required: !is_prefix, placeholder: is_prefix ? texts.allKeys : "" });
    this.#labels.key.firstChild.textContent = is_prefix ? texts.prefix : texts.key;
    this.#controls.value.setCustomValidity(value === null ? texts.invalidHex : "");
    fill(
      this.#line,
      this.#names.flatMap((name) => [this.#labels[name], name === "form" && this.#input.choice]),
    );
  }
}

customElements.define("transaction-row", TransactionRow);

/** The rows of `when`, `then` or `otherwise`. It sends the event `input` after each change. */
export class TransactionBlock extends HTMLElement {
  #list = h("div", { class: "stack" });
  #add;

  constructor(name) {
    super();
    const { title, hint, add } = texts.blocks[name];
    Object.assign(this, { name, role: "group", ariaLabel: title, className: "card stack" });
    this.#add = button(add, () => this.addRow().querySelector("select").focus());
    const heading = [h("h3", {}, title), h("span", { class: "hint gap" }, hint), this.#add];
    fill(this, bar(heading), this.#list);
  }

  get fields() {
    return Array.from(this.#list.children, (row) => row.fields);
  }

  addRow() {
    const moveUp = () => {
      row.after(row.previousSibling);
      this.#changed();
      if (!row.previousSibling) row.querySelector("select").focus(); // the button is now hidden
    };
    const remove = () => {
      row.remove();
      this.#changed();
      this.#add.focus();
    };
    const row = new TransactionRow(this.name === "when", [
      button("↑", moveUp, { class: "quiet up", "aria-label": texts.moveUp, title: texts.moveUp }),
      button("×", remove, { class: "quiet", "aria-label": texts.remove, title: texts.remove }),
    ]);
    this.#list.append(row);
    this.#changed();
    return row;
  }

  #changed() {
    const rows = [...this.#list.children];
    rows.forEach((row, at) => (row.ariaLabel = texts.rowName(this.ariaLabel, at + 1)));
    this.#add.disabled = rows.length >= MAX_ROWS;
    this.dispatchEvent(new Event("input", { bubbles: true }));
  }
}

customElements.define("transaction-block", TransactionBlock);
