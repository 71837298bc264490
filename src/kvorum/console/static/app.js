// The frame of the console. It shows the page of the route, or asks for what the calls need first.

import { call, failure, logIn, refusals, takeAccessKey } from "./lib/api.js";
import { certificateAdvice } from "./lib/command.js";
import { button, emptyState, errorBox, field, fill, h } from "./lib/dom.js";
import { discardDrafts, mayDiscard } from "./lib/drafts.js";
import { about, setAbout } from "./lib/permissions.js";
import { currentRoute } from "./lib/router.js";
import { followQuorum } from "./quorum.js";
import { drawSidebar, pageOf } from "./sidebar.js";
import { texts } from "./texts/common.js";
import "./values/value-input.js"; // it guards the fields of one line on all pages

const main = document.querySelector("main");
let clusters = [];
/** The endpoint for `kvorum console`, if the member of this console requires client certificates. */
let certificateEndpoint;
/** False while the frame shows something else, such as the form for a login. */
let showsPages = false;
/** The user of the open edits. They stay if that user logs in again, or if they needed no login. */
let lastUser = "";
/** How far the user has scrolled at each route, as JSON. */
const places = new Map();
let shownRoute = "";
let following = new AbortController();

async function start() {
  try {
    await takeAccessKey();
    ({ clusters, certificate_endpoint: certificateEndpoint } = await call("clusters"));
    following.abort();
    following = new AbortController();
    followQuorum(document.querySelector("#quorum"), following.signal);
    setAbout(await call("about"));
    showsPages = true;
    if (lastUser && about.user !== lastUser) discardDrafts();
    lastUser = about.user;
    fill(main);
    showRoute();
  } catch (error) {
    if (!["access", "login"].includes(failure(error).kind))
      showInstead(errorBox(error, button(texts.retry, start)));
  }
}

/**
 * Show the page of the route. Its class is the default export of `page.js` in the folder of its name.
 * `isReturn` says that the user has pressed Back or Forward.
 */
async function showRoute(isReturn = false) {
  places.set(shownRoute, main.scrollTop);
  const route = (shownRoute = JSON.stringify(currentRoute()));
  const name = pageOf(currentRoute());
  document.title = texts.title(texts.pages[name], about.cluster);
  drawSidebar(clusters, true);
  if (!customElements.get(`${name}-page`)) {
    fill(main);
    if (!(await load(name)) || !showsPages || name !== pageOf(currentRoute())) return;
  }
  if (main.firstChild?.localName !== `${name}-page`)
    fill(main, h(`${name}-page`, { class: name !== "keys" && "page" }));
  main.firstChild.show?.(currentRoute());
  if (isReturn) main.scrollTop = places.get(route) ?? 0;
}

/** Load the class of a page, and define its element. Returns whether that has worked. */
async function load(name) {
  try {
    const { default: Page } = await import(`./${name}/page.js`);
    if (!customElements.getName(Page)) customElements.define(`${name}-page`, Page);
    return true;
  } catch (error) {
    if (!(error instanceof TypeError)) throw error;
    // A browser does not repeat a failed import.
    showInstead(
      errorBox(
        { kind: "offline", message: error.message },
        button(texts.retry, () => location.reload()),
      ),
    );
    return false;
  }
}

function showInstead(content) {
  showsPages = false;
  document.querySelector("dialog:not(.uncertain)")?.close();
  drawSidebar(clusters, false);
  fill(main, h("div", { class: "alone" }, content));
}

/** Show the form for a login. `event.detail` says whether the user may continue without one. */
function askForLogin(event) {
  if (main.querySelector("form.login")) return;
  const user = h("input", { autocomplete: "username", autocapitalize: "off", required: true });
  const password = h("input", { type: "password", autocomplete: "current-password" });
  const submit = h("button", { class: "primary" }, texts.logIn);
  const cancel = event.detail?.isOptional && button(texts.cancel, start);
  const problem = h("div");
  const onsubmit = async () => {
    if (lastUser && user.value !== lastUser && !(await mayDiscard())) return;
    submit.disabled = true;
    try {
      await logIn(user.value, password.value);
      await start();
    } catch (error) {
      fill(problem, errorBox(failure(error)));
      submit.disabled = false;
      password.select();
    }
  };
  const fields = [field(texts.user, user), field(texts.password, password)];
  const advice = h("p", { class: "hint" }, texts.whyLogIn);
  showInstead(
    h(
      "form",
      { class: "login", onsubmit },
      h("h2", {}, texts.logIn),
      advice,
      fields,
      problem,
      submit,
      cancel,
      certificateEndpoint !== undefined && certificateAdvice(certificateEndpoint),
    ),
  );
  user.focus();
}

refusals.addEventListener("login", askForLogin);
refusals.addEventListener("access", () =>
  showInstead(emptyState(texts.noAccess, h("p", {}, texts.errors.access))),
);
addEventListener("submit", (event) => event.preventDefault()); // no form loads another page
addEventListener("popstate", ({ isTrusted }) =>
  showsPages && !location.hash.startsWith("#access=") ? showRoute(isTrusted) : start(),
);
start();
