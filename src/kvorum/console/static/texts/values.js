// The texts of values and their differences.

import { counted, texts as common } from "./common.js";

export const texts = {
  ...common,

  form: "Form of the value",
  forms: { kubernetes: "Kubernetes", json: "JSON", yaml: "YAML", text: "Text", hex: "Hex" },
  emptyValue: "The value is empty.",
  copyBase64: "Copy as Base64",
  copyYaml: "Copy YAML",
  secretButton: ["Show secret", "Hide secret"],
  managedButton: ["Show managedFields", "Fold managedFields"],
  masked: "(masked)",
  maskedAndChanged: "(masked, changed)",
  maskedSecret: "Secret (masked)",
  folded: (count) => `${counted(count, "manager")}, folded`,
  fieldAdded: (path) => `${path} added`,
  fieldRemoved: (path) => `${path} removed`,
  fieldChanged: (path) => `${path} changed`,
  changedFields: (named, more) =>
    named.join(", ") + (more ? `, and ${counted(more, "more field")}` : "") || "No field changed",
  encrypted: "Encrypted by Kubernetes",
  whyEncrypted: ({ provider, name }) =>
    `Kubernetes has encrypted this value (${provider}, ${name}). Read it with kubectl.`,
  showAll: "Show the whole value",
  difference: "Difference",
  sameValue: "The values are equal.",
  unchangedLines: (count) => counted(count, "unchanged line"),
  moreLines: (count) => `and ${counted(count, "more line")}`,
  omitted: (count) => `[${counted(count, "character")}]`,
  comparedAsJson: "Shown as indented JSON. Spaces and line breaks outside strings are not compared.",
  comparedAsObjects: "Shown as decoded Kubernetes objects. Fields that are not set are left out.",
  unchangedCharacters: (count) => `[${counted(count, "unchanged character")}]`,
  diffIsCut: "and more changes",
  hasHiddenChanges: "The difference is long, so some changes are not shown. ",
  showAllChanges: "Show all changes",

  // The editors
  newKey: "New key",
  edit: "Edit",
  review: "Review and save",
  save: "Save",
  saveTitle: "Save this value?",
  lineEnds: "Line ends",
  lineEndKinds: { lf: "LF", crlf: "CRLF", cr: "CR" },
  mixedEnds: "Mixed, as entered",
  oneLineTitle: "This field takes one line",
  oneLine: "The text has several lines, so it was not inserted. In a key, write LF as \\x0a and CR as \\x0d.",

  // Checks
  invalidHex: "Write each byte as two hexadecimal digits.",
  valid: (language) => `Valid ${language}`,
  invalid: (language, { line, column, message }) =>
    `Invalid ${language} in line ${line}, column ${column}: ${message}`,
  expected: {
    value: "expected a value",
    name: "expected a name in double quotes",
    colon: "expected a colon",
    string: "expected a valid escape, or the end of the string",
    "}": "expected a comma or }",
    "]": "expected a comma or ]",
    end: "expected the end of the text",
  },
  unchecked: {
    large: "This YAML is too long or too deep to check.",
    package: "To check YAML, the console needs the package PyYAML.",
  },
  checkFailed: (reason) => `The text is not checked: ${reason}`,
  notIndented: "Valid YAML. It is not formatted, because that might change its meaning.",
};
