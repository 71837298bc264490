// The texts of the builder of transactions.

import { counted, number } from "./common.js";
import { texts as values } from "./values.js";

export const texts = {
  ...values,

  about: "Compare keys, and then read or change keys in the same atomic step.",
  blocks: {
    when: { title: "If", hint: "all of these are true", add: "Add comparison", none: "always" },
    then: { title: "Then", hint: "run these in order", add: "Add step", none: "do nothing" },
    otherwise: { title: "Else", hint: "run these instead", add: "Add step", none: "do nothing" },
  },
  rowName: (title, position) => `${title} ${position}`,
  remove: "Remove",
  moveUp: "Move up",
  target: "Compare",
  targets: {
    value: "Value",
    version: "Version",
    create_revision: "Create revision",
    mod_revision: "Mod revision",
    lease: "Lease",
  },
  relation: "Is",
  relations: { "=": "=", "!=": "≠", "<": "<", ">": ">" },
  operand: "Number",
  operandHint: "0 if missing",
  action: "Action",
  actions: { put: "Put", get: "Get", delete: "Delete" },
  scope: "Of",
  scopes: { key: "one key", prefix: "a prefix" },
  typedAs: "Typed as",
  leaseChoices: { keep: "Keep", none: "None", id: "By ID" },
  leaseId: "Lease ID",
  leaseHint: "hexadecimal",
  limit: "Limit",

  code: "This transaction as code",
  language: "Language",
  languages: { etcdctl: "etcdctl", python: "Python", go: "Go" },
  incomplete: "The code appears here when each row is complete.",
  noPrefixInEtcdctl: "etcdctl cannot compare a prefix. Use Python or Go.",
  noCreationInEtcdctl: "--ignore-lease fails for a missing key. To create one, set its Lease to None.",
  noLeaseInEtcdctl: "etcdctl fails at the comparison of a lease. kvorumctl works with each etcd cluster.",

  review: "Review and run",
  run: "Run",
  runTitle: "Run this transaction?",
  everyKeyWith: "each key with the prefix",
  of: "of",
  withLease: (id) => `with lease ${id}`,
  keepsLease: "and keep its lease, if it has one",
  withoutLease: "without a lease, so that it never expires",
  atMost: (limit) => `(at most ${limit})`,
  deletesPrefix: "This transaction can delete each key with a prefix.",
  deletesAll: "This transaction can delete all keys of the cluster.",

  result: "Result of the last run",
  ranThen: "Then has run",
  ranElse: "Else has run",
  written: "written",
  deleted: (count) => `${counted(count, "key")} deleted`,
  found: (shown, count) => `${shown < count ? `${number(shown)} of ` : ""}${counted(count, "key")}`,
};
