// What the user has typed and not saved. It stays while other pages are open, and ends only after a question.

import { texts } from "../texts/common.js";
import { button, h, openDialog } from "./dom.js";

const stores = [];

/** Return a new Map for drafts. Each of its values has the property `hasChanges`. */
export function draftStore() {
  stores.push(new Map());
  return stores.at(-1);
}

function allDrafts() {
  return stores.flatMap((store) => [...store.values()]);
}

/** Return whether some drafts, or else all, may be discarded. The user is asked if one has changes. */
export async function mayDiscard(drafts = allDrafts()) {
  const count = drafts.filter((draft) => draft.hasChanges).length;
  if (!count) return true;
  const buttons = [
    button(texts.keepEditing, () => dialog.close()),
    button(texts.discard, () => dialog.close("discard"), { class: "primary danger" }),
  ];
  const { dialog, closed } = openDialog(texts.discardTitle, h("p", {}, texts.unsaved(count)), buttons);
  await new Promise((resolve) => closed.addEventListener("abort", resolve));
  return dialog.returnValue === "discard";
}

export function discardDrafts() {
  for (const store of stores) store.clear();
}

// The browser asks before a reload, another cluster, another site, and the end of the tab.
addEventListener("beforeunload", (event) => {
  if (allDrafts().some((draft) => draft.hasChanges)) event.preventDefault();
});
