// The advice to turn authentication on, or the clients that this would lock out (locked_out in users.py).

import { command } from "../lib/command.js";
import { h } from "../lib/dom.js";
import { texts } from "../texts/users.js";
import { showName } from "./names.js";

export function adviceToEnable({ certificates, unchecked, silent, root_has_certificate }) {
  const locked = ({ name, reason }) =>
    h("li", {}, h("bdi", { class: "code" }, showName(name)), ": ", texts.lockReasons[reason]);
  const isBlocked = certificates.length > 0;
  // etcd enables authentication even if root cannot log in, and does not tell whether it has a password.
  const steps = root_has_certificate
    ? [h("p", {}, texts.howToEnable), command("auth enable")]
    : [
        h("p", {}, texts.howToCreateRoot),
        command("auth enable --create-root --user root"),
        h("p", {}, texts.keepRoot),
      ];
  return h(
    "div",
    { class: "notice advice" },
    isBlocked && [h("strong", {}, texts.lockedOut), h("ul", {}, certificates.map(locked))],
    unchecked > 0 && h("p", {}, texts.unchecked(unchecked)),
    silent.length > 0 && h("p", {}, texts.unknownCertificates(silent.join(", "))),
    !isBlocked && [...steps, h("p", {}, texts.needPasswords)],
  );
}
