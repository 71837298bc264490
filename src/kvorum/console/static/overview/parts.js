// What the overview shares with the pages of clients, slow requests and the audit log.

import { showShortKey } from "../lib/bytes.js";
import { errorBox, h, prose } from "../lib/dom.js";
import { codeCell, numberCell, numberTitle, table, td, tr } from "../lib/table.js";
import { texts } from "../texts/diagnosis.js";

export const REFRESH_MS = 3000;

/** Return the name of a caller. `user` and `certificate` are bytes. */
export function callerOf({ user, certificate }) {
  if (user) return texts.namedUser(showShortKey(user));
  return certificate ? texts.namedCertificate(showShortKey(certificate)) : texts.anonymous;
}

/** Return what stands in place of an answer that only root gets. */
export function refusal(error) {
  return error.kind === "denied" ? hint(texts.needsRoot) : errorBox(error);
}

export function hint(text) {
  return h("p", { class: "hint" }, prose(text));
}

/** Return a line for each member with a `problem`. */
export function problemsOf(members) {
  return members
    .filter(({ problem }) => problem)
    .map(({ name, member, problem }) => hint(texts.notAnswered(name ?? member, problem)));
}

/** Return the table of the rows of the call `top`. Members with `problems` may have further clients. */
export function loadTable(rows, problems) {
  if (!rows.length) return !problems.length && hint(texts.noClients);
  const line = (row) =>
    tr(
      codeCell(row.is_others ? texts.others : callerOf(row)),
      codeCell(showShortKey(row.address)),
      td(showShortKey(row.method)),
      codeCell(showShortKey(row.prefix)),
      [row.requests, row.refused].map((rate) => numberCell(texts.rate(rate, rate && row.is_estimate))),
      [row.received_bytes, row.sent_bytes].map((rate) => numberCell(texts.bytes(Math.round(rate)))),
      numberCell(texts.number(row.watches)),
    );
  const titles = [texts.client, texts.address, texts.method, texts.prefix];
  const columns = [...titles, ...Object.values(texts.rates).map(numberTitle)];
  return table(texts.pages.clients, columns, rows.map(line));
}
