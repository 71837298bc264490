// What the page of v2 keys keeps while other pages are shown. It is only in memory.

import { draftStore } from "../lib/drafts.js";

let v3User = "";

export const session = {
  /** The `user` and `password` for each call. A guest has neither. */
  login: {},
  /** The open editors, by path. */
  editors: draftStore(),

  /** Forget the login if the console's user has logged out. */
  continueFor(user) {
    if (v3User && user !== v3User) this.login = {};
    v3User = user;
  },
};
