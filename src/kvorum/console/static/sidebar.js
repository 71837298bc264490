// The sidebar: the cluster, the links to the pages, the theme and the user.

import { CLUSTER, failure, logOut } from "./lib/api.js";
import { button, h, redraw, select } from "./lib/dom.js";
import { discardDrafts, mayDiscard } from "./lib/drafts.js";
import { about, isRoot } from "./lib/permissions.js";
import { currentRoute, link } from "./lib/router.js";
import { texts } from "./texts/common.js";

const THEME = "kvorum-theme";
const GROUPS = {
  diagnosis: ["overview", "clients", "slow", "audit"],
  data: ["keys", "search", "deleted", "watch", "transaction", "v2"],
  coordination: ["leases", "locks"],
  cluster: ["members", "raft", "charts", "users"],
};
const ONLY_FOR_ROOT = ["clients", "slow", "audit"];

const header = document.querySelector("header");

/** Return the name of the page that shows a route. */
export function pageOf(route) {
  return Object.values(GROUPS).flat().includes(route.page) ? route.page : "keys";
}

/** Draw the sidebar for the names of the clusters. Without `showsPages`, it has no links and no user. */
export function drawSidebar(clusters, showsPages) {
  const leave = async () => {
    if (!(await mayDiscard())) return;
    await logOut().catch(failure);
    discardDrafts();
    location.reload();
  };
  redraw(
    header,
    h("h1", {}, h("img", { src: "icon.svg", alt: "" }), texts.product),
    clusters.length > 1 ? clusterChoice(clusters) : h("span", { class: "cluster" }, clusters),
    showsPages && h("nav", {}, Object.keys(GROUPS).flatMap(group)),
    h(
      "div",
      { class: "settings" },
      showsPages && about.read_only && h("span", { class: "badge" }, texts.readOnly),
      showsPages &&
        Boolean(about.user) &&
        button(texts.logOut(about.user), leave, { class: "quiet", name: "logout" }),
      themeChoice(),
    ),
  );
  revealCurrent();
}

/** Scroll to the link of the current page. A narrow screen shows only some links. */
function revealCurrent() {
  header.querySelector("[aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" });
}

function group(name) {
  const pages = GROUPS[name].filter((page) => isRoot() || !ONLY_FOR_ROOT.includes(page));
  const current = pageOf(currentRoute());
  const tab = (page) =>
    link({ page }, { name: page, "aria-current": page === current && "page" }, texts.pages[page]);
  return [h("span", { class: "group" }, texts.groups[name]), ...pages.map(tab)];
}

/** Return the list of clusters. A choice loads the page again, so that no edit reaches another cluster. */
function clusterChoice(clusters) {
  const current = CLUSTER || clusters[0];
  const onchange = ({ target }) => {
    const query = target.value === clusters[0] ? "" : `?cluster=${encodeURIComponent(target.value)}`;
    target.value = current; // the user may stay on this page, or come back to it
    location.assign(`./${query}#/${pageOf(currentRoute())}`);
  };
  const labels = Object.fromEntries([...clusters, current].map((name) => [name, name]));
  return select(labels, current, {
    class: "cluster",
    name: "cluster",
    "aria-label": texts.cluster,
    onchange,
  });
}

function themeChoice() {
  const onchange = ({ target }) => {
    localStorage.setItem(THEME, target.value);
    applyTheme();
  };
  return select(texts.themes, localStorage.getItem(THEME), {
    name: "theme",
    "aria-label": texts.theme,
    onchange,
  });
}

function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem(THEME) ?? "auto";
}

addEventListener("resize", revealCurrent);
applyTheme();
