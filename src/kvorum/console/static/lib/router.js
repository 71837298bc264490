// The place in the console, which is kept in the address: #/keys?prefix=app/&key=app/colour

import { byteOf, hex } from "./bytes.js";
import { h } from "./dom.js";

/** Longer keys stay out of the address, which browsers limit. The entry of the history still has them. */
const MAX_ADDRESS = 8192;
const DEFAULTS = { page: "overview", prefix: "", separator: "/", key: "" };

/** Return the route: `page`, the bytes `prefix`, `separator` and `key`, and further bytes that a page has set. */
export function currentRoute() {
  if (history.state) return history.state;
  const [, page, query = ""] = /^#\/(\w+)(?:\?(.*))?$/.exec(location.hash) ?? [];
  const route = { ...DEFAULTS, page: page ?? DEFAULTS.page };
  for (const [, name, text] of query.matchAll(/(?:^|&)([a-z]+)=([ -%'-~]*)/g)) {
    route[name] = text.replace(/%([0-9a-fA-F]{2})/g, (_, digits) => byteOf(digits));
  }
  return route;
}

/** Change some parts of the route. The window gets the event `popstate`, as for the browser's own buttons. */
export function navigate(changes, { replace = false } = {}) {
  const route = changed(changes);
  history[replace ? "replaceState" : "pushState"](route, "", addressOf(route));
  dispatchEvent(new PopStateEvent("popstate"));
}

/** Return a link that changes some parts of the route. */
export function link(changes, attributes, ...children) {
  const onclick = (event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return; // the browser opens another tab
    event.preventDefault();
    navigate(changes);
  };
  return h("a", { href: addressOf(changed(changes)), onclick, ...attributes }, ...children);
}

/** Return the route after changes. Another page keeps only the parts that all pages share. */
function changed(changes) {
  const route = currentRoute();
  const { prefix, separator, key } = route;
  return {
    ...((changes.page ?? route.page) === route.page ? route : { prefix, separator, key }),
    ...changes,
  };
}

function addressOf(route) {
  const query = Object.keys(route)
    .filter(
      (name) => name !== "page" && route[name] !== (DEFAULTS[name] ?? "") && route[name].length < MAX_ADDRESS,
    )
    .map((name) => `${name}=${route[name].replace(/[^\w/.:~-]/g, (byte) => `%${hex(byte)}`)}`)
    .join("&");
  return `#/${route.page}${query && "?"}${query}`;
}
