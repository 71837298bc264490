// The frame of the console. It shows the page of the route, or asks for what the calls need first.

import { call, failure, logIn, logOut, refusals, takeAccessKey } from "./api.js";
import { button, emptyState, errorBox, field, fill, h, redraw } from "./dom.js";
import { discardEdits } from "./key-editor.js";
import { KeysPage } from "./keys-page.js";
import { MembersPage } from "./members-page.js";
import { currentRoute, link } from "./router.js";
import { texts } from "./texts.js";

const header = document.querySelector("header");
const main = document.querySelector("main");
/** The answer to the call `about`, or null while the pages cannot be shown. */
let about = null;
/** The user of the open edits. They stay if that user logs in again, or if they needed no login. */
let lastUser = "";

async function start() {
  try {
    await takeAccessKey();
    about = await call("about");
    if (lastUser && about.user !== lastUser) discardEdits();
    lastUser = about.user;
    fill(main);
    showRoute();
  } catch (error) {
    if (!["access", "login"].includes(failure(error).kind))
      showInstead(errorBox(error, button(texts.retry, start)));
  }
}

function showRoute() {
  const route = currentRoute();
  const Page = route.page === "members" ? MembersPage : KeysPage;
  if (!(main.firstChild instanceof Page)) fill(main, new Page(about));
  main.firstChild.show?.(route);
  document.title = texts.title(route.page === "members" ? texts.members : texts.keys, about.endpoints[0]);
  drawHeader(route);
}

function drawHeader(route) {
  const tab = (page, isCurrent) =>
    link({ page }, { name: page, "aria-current": isCurrent && "page" }, texts[page]);
  const leave = () =>
    logOut()
      .catch(failure)
      .then(() => location.reload());
  redraw(
    header,
    h("h1", {}, h("img", { src: "icon.svg", alt: "" }), texts.product),
    about && [
      h("nav", {}, tab("keys", route.page !== "members"), tab("members", route.page === "members")),
      h("span", { class: "endpoints" }, about.endpoints.join(", ")),
      about.read_only && h("span", { class: "badge" }, texts.readOnly),
      about.user !== "" && button(texts.logOut(about.user), leave, { class: "quiet" }),
    ],
  );
}

function showInstead(content) {
  about = null;
  document.querySelector("dialog")?.close();
  drawHeader();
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
  const onsubmit = async (submission) => {
    submission.preventDefault();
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
    ),
  );
  user.focus();
}

refusals.addEventListener("login", askForLogin);
refusals.addEventListener("access", () =>
  showInstead(emptyState(texts.noAccess, h("p", {}, texts.errors.access))),
);
addEventListener("popstate", () => (about && !location.hash.startsWith("#access=") ? showRoute() : start()));
start();
