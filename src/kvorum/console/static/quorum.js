// The notice above every page, and above the login, that the cluster has lost its quorum (quorum.py).

import { call, failure } from "./lib/api.js";
import { fill, h } from "./lib/dom.js";
import { link } from "./lib/router.js";
import { sleep, whileVisible } from "./lib/schedule.js";
import { texts } from "./texts/common.js";

const PAUSE_MS = 3000;

/** Keep the notice in an element. A stream would occupy one of the browser's six connections. */
export function followQuorum(element, signal) {
  const overview = link({ page: "overview" }, {}, texts.quorumSteps);
  const words = h("p", {}, h("strong", {}, texts.noQuorumTitle), " ", texts.whyNoQuorum, " ", overview);
  const notice = h("div", { class: "notice bad", role: "alert" }, words);
  whileVisible(async (visible) => {
    while (!visible.aborted) {
      const answer = await call("quorum", {}, visible).catch(failure);
      if (answer) fill(element, answer.is_lost && notice);
      await sleep(PAUSE_MS, visible);
    }
  }, signal);
}
