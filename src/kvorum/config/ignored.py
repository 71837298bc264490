"""Refuses to ignore a setting that asks for protection, or that says where the data belongs.

etcd starts beside unknown variables and keys, and deployments rely on that, because many of them are meant
for other programs. But a member that overlooks one of these few admits every client, or keeps its data
outside the volume. So it does not start, unless the setting is also given in a way that takes effect.
"""

import os
from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple

from kvorum.base.presence import exists
from kvorum.config.flag_table import FLAGS
from kvorum.config.keys import keys_of_port
from kvorum.config.settings import Config, ConfigError
from kvorum.config.stray_text import stray_text

_PLACES: Final = ("data-dir", "wal-dir")
_PROTECTIONS: Final = {
    "config-file", "archive-url", "archive-recipient", "audit-log", "host-whitelist",
    *(
        name
        for port in ("client", "peer")
        for key, name in keys_of_port(port).items()
        if not key.endswith((".client-cert-file", ".client-key-file", ".skip-client-san-verification"))
    ),
}  # fmt: skip
_OLD_NAMES: Final = {"ca-file": "trusted-ca-file", "peer-ca-file": "peer-trusted-ca-file"}
_LEAST_SIMILARITY: Final = 0.85
"""Enough for two swapped letters in ``data-dir``, but not for a script's own ``ETCD_DATA``."""


class Ignored(NamedTuple):
    """A flag, a variable or a key that has no effect."""

    source: str
    """Such as ``variable ETCD_DATADIR``."""
    name: str
    """The name as it is typed. A dot separates a section from its key."""
    value: object
    reason: str = "is unknown"


def refuse_ignored(config: Config, ignored: Iterable[Ignored]) -> None:
    """Raise ConfigError if one of these was meant for a protection or a directory that is not set."""
    # An existing member has its data where the mistake has put it, so a correction would start it empty.
    is_new = False
    with suppress(OSError):  # the start reports that the directory is inaccessible
        is_new = not exists(config.member_path)
    for source, name, value, reason in ignored:
        if not value or value in ("false", "*", ("*",)):  # it asks for nothing
            continue
        meant = _meant_setting(name)
        if meant in _OLD_NAMES.values() and not config.is_given(meant.replace("trusted-ca", "cert")):
            continue  # without TLS on that port, it is a leftover or meant for a client
        if meant == "config-file" and not os.path.isfile(str(value)):
            continue  # some images always set ETCD_CONF_FILE, and pass it on if the file exists
        if (meant in _PROTECTIONS or (meant in _PLACES and is_new)) and not config.is_given(meant):
            problem = f"{source} {reason}, so the member would start without --{meant}"
            raise ConfigError(f"{problem}; set that instead, or remove it")
    for place in _PLACES if is_new else ():
        if problem := stray_text(str(config.value(place)), is_free_text=True):
            raise ConfigError(f"{config.sources[place]} {problem}")


def _meant_setting(typed: str) -> str:
    """Return the setting whose name is nearly the typed one, or "" if there is none."""
    from difflib import get_close_matches  # imported late, because correct settings do not need it

    section, _, name = typed.lower().replace("_", "-").rpartition(".")
    known = {flag: flag for flag in FLAGS} | _OLD_NAMES
    if section:
        keys = keys_of_port("peer" if "peer" in section else "client")
        known |= {key.rpartition(".")[2].lower(): flag for key, flag in keys.items()}
        known["ca-file"] = known["trusted-ca-file"]
    found = get_close_matches(name.removeprefix("etcd-").strip("- "), known, n=1, cutoff=_LEAST_SIMILARITY)
    return known[found[0]] if found else ""
