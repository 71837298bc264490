import { counted, number, texts as common } from "./common.js";

export const texts = {
  ...common,

  about: "Find a text in keys and values. The console reads them in slices, and sends only the hits.",
  text: "Text",
  within: "Look in",
  places: { both: "Keys and values", keys: "Keys", values: "Values" },
  matchCase: "Match case",
  search: "Search",
  noText: "Type a text to search for",
  howToType: "The text is not a pattern. Write \\xff for any byte, and \\\\ for a backslash.",
  hits: "Hits",
  summary: (hits, searched, left, revision) =>
    `${counted(hits, "hit")} in ${left ? `${number(searched)} of ` : ""}${counted(searched + left, "key")}, ` +
    `as of revision ${revision}`,
  inMaskedPart: "the match is in a masked part",
  noHits: "No hits",
  whyNoHits: "The search does not decode Kubernetes objects, and skips older versions.",
  restricted: "The search covers only the keys that this user may read.",
  compactedMeanwhile: (revision) =>
    `A compaction has removed revision ${revision}. The search has continued at a newer one.`,
};
