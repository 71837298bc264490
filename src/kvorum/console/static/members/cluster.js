// What the parts of the page compute from the list of members.

import { fromText, showShortKey } from "../lib/bytes.js";
import { texts } from "../texts/members.js";

/** Return a text that a member has chosen, as one short line without invisible characters. */
export function showText(text, most = 300) {
  return showShortKey(fromText(text.slice(0, 4 * most)), most);
}

export function nameOf(member) {
  return showText(member.name, 80) || texts.unnamed;
}

/** Count the voters: all, those that answer, those that work, and those of which that is not known. */
export function votesOf(members) {
  const voters = members.filter(({ is_learner }) => !is_learner);
  return {
    voters: voters.length,
    answering: voters.filter(({ status }) => status).length,
    working: voters.filter(({ status, is_connected }) => status || is_connected).length,
    unknown: voters.filter(({ is_connected }) => is_connected === null).length,
    hasBrokenLink: voters.some(({ cannot_reach }) => voters.some(({ id }) => cannot_reach.includes(id))),
  };
}

/** Return the highest value of a field of the statuses. */
export function newest(members, name) {
  return Math.max(0, ...members.map(({ status }) => status?.[name] ?? 0));
}
