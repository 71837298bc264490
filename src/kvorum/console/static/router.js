// The place in the console, which is kept in the address: #/keys?prefix=app/&key=app/colour

import { byteOf, hex } from "./bytes.js";
import { h } from "./dom.js";

/** Longer keys stay out of the address, which browsers limit. The entry of the history still has them. */
const MAX_ADDRESS = 8192;
const DEFAULTS = { page: "keys", prefix: "", separator: "/", key: "" };

/** Return the route: `page` ("keys", "new" or "members"), and the bytes `prefix`, `separator` and `key`. */
export function currentRoute() {
  if (history.state) return history.state;
  const [, page, query = ""] = /^#\/(keys|new|members)(?:\?(.*))?$/.exec(location.hash) ?? [];
  const route = { ...DEFAULTS, page: page ?? DEFAULTS.page };
  for (const [, name, text] of query.matchAll(/(?:^|&)(prefix|separator|key)=([ -%'-~]*)/g)) {
    route[name] = text.replace(/%([0-9a-fA-F]{2})/g, (_, digits) => byteOf(digits));
  }
  return route;
}

/** Change some parts of the route. The window gets the event `popstate`, as for the browser's own buttons. */
export function navigate(changes, { replace = false } = {}) {
  const route = { ...currentRoute(), ...changes };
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
  return h("a", { href: addressOf({ ...currentRoute(), ...changes }), onclick, ...attributes }, ...children);
}

function addressOf(route) {
  const query = ["prefix", "separator", "key"]
    .filter((name) => route[name] !== DEFAULTS[name] && route[name].length < MAX_ADDRESS)
    .map((name) => `${name}=${route[name].replace(/[^\w/.:~-]/g, (byte) => `%${hex(byte)}`)}`)
    .join("&");
  return `#/${route.page}${query && "?"}${query}`;
}
