// What the page of v2 keys keeps while other pages are shown. It is only in memory.

let v3User = "";

export const session = {
  /** The `user` and `password` for each call. A guest has neither. */
  login: {},
  /** The open editors, by path. */
  editors: new Map(),

  /** Forget both if the console's user has logged out. */
  continueFor(user) {
    if (v3User && user !== v3User) [this.login, this.editors] = [{}, new Map()];
    v3User = user;
  },
};

addEventListener("beforeunload", (event) => {
  if ([...session.editors.values()].some((editor) => editor.hasChanges)) event.preventDefault();
});
