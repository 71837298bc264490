"""Refuses to ignore a setting that asks for protection, or that says where the data belongs.

etcd starts beside unknown variables and keys, and deployments rely on that, because many of them are meant
for other programs. But a member that overlooks one of these few admits every client, or keeps its data
outside the volume. So it does not start if the other settings leave that very harm possible.
"""

import os
from collections.abc import Iterable
from typing import Final, NamedTuple
lazy from difflib import get_close_matches

from kvorum.config.flag_table import FLAGS
from kvorum.config.keys import keys_of_port
from kvorum.config.settings import Config, ConfigError
from kvorum.config.stray_text import stray_text
from kvorum.net.tls.insecure_settings import exposed_urls

_OLD_NAMES: Final = {"ca-file": "trusted-ca-file", "peer-ca-file": "peer-trusted-ca-file"}
_TRUE: Final = ("true", "t", "1", "yes", "on")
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
    """Raise ConfigError if one of these was meant for a protection or a directory that the member lacks."""
    for source, name, value, reason in ignored:
        if not value or value in ("false", "*", ("*",)):  # it asks for nothing
            continue
        if name == "ETCD_CONF_FILE" and config.is_given("listen-client-urls"):
            continue  # Bitnami's scripts set the URLs themselves, and have another use for this file
        meant = _meant_setting(name)
        if meant and (harm := _harm_without(meant, str(value), config)):
            problem = f"{source} {reason}, so the member would start without --{_OLD_NAMES.get(meant, meant)}"
            raise ConfigError(f"{problem}; {harm}. Set that instead, or remove it")
    for place in ("data-dir", "wal-dir"):
        if (problem := stray_text(str(config.value(place)), is_free_text=True)) and config.is_new:
            raise ConfigError(f"{config.sources[place]} {problem}")


def _harm_without(name: str, value: str, config: Config) -> str:
    """Return what goes wrong if a setting does not get this value, or "" if nothing does."""
    if name in _OLD_NAMES or name in {*keys_of_port("client").values(), *keys_of_port("peer").values()}:
        return "connections that it should refuse would get in" if _admits_more(name, value, config) else ""
    if config.value(name) and config.is_given(name):
        return ""
    if name in ("data-dir", "wal-dir"):
        # An existing member has its data where the mistake has put it, so a correction would start it empty.
        is_elsewhere = os.path.realpath(value) != os.path.realpath(config.data_dir)
        is_lost = is_elsewhere and config.is_new and not config.value("data-dir")
        return f"its data would go to {os.path.abspath(config.data_dir)}" if is_lost else ""
    if name == "config-file":
        return "the settings in that file would not apply" if os.path.isfile(value) else ""
    return {
        "archive-url": "nothing would be backed up",
        "archive-recipient": "the archive would not be encrypted" if config.archive_url else "",
        "audit-log": "no request would be recorded",
        "host-whitelist": "requests for any host name would be served",
    }.get(name, "")


def _admits_more(name: str, value: str, config: Config) -> bool:
    """Return whether a port admits connections that this TLS setting would refuse.

    A certificate or a key is no such setting: an ``https`` URL does not start without them.
    """
    is_peer = name.startswith("peer-")
    urls = config.listen_peer_urls if is_peer else config.client_ports
    info = config.peer_tls if is_peer else config.client_tls
    is_secure, is_exposed = any(url.secure for url in urls), bool(exposed_urls(urls))
    if name in _OLD_NAMES:  # without a certificate for that port, it is a leftover or meant for a client
        return is_secure and not info.empty and not info.trusted_ca_file
    if name.endswith("client-cert-auth"):  # a CA file alone makes a port require certificates
        return value.lower() in _TRUE and (is_exposed or (is_secure and not info.trusted_ca_file))
    is_restriction = name.endswith(("trusted-ca-file", "allowed-cn", "allowed-hostname", "crl-file"))
    return is_restriction and not config.value(name) and (is_secure or is_exposed)


def _meant_setting(typed: str) -> str:
    """Return the setting whose name is nearly the typed one, or "" if there is none."""
    section, _, name = typed.lower().replace("_", "-").rpartition(".")
    name = name.removeprefix("etcd-").strip("- ")
    known = {flag: flag for flag in FLAGS if flag == name or flag not in _OLD_NAMES}
    if name == "client-ca-file" and not section:  # Kubernetes' name for the CA that verifies clients
        return "ca-file"
    if section:
        keys = keys_of_port("peer" if "peer" in section else "client")
        known |= {key.rpartition(".")[2].lower(): flag for key, flag in keys.items()}
        known["ca-file"] = known["trusted-ca-file"]
    if "crl" not in name and "clr" not in name:  # a script's own CA, CRT or CSR file is no revocation list
        known = {key: flag for key, flag in known.items() if "crl" not in flag}
    found = get_close_matches(name, known, n=1, cutoff=_LEAST_SIMILARITY)
    return known[found[0]] if found else ""
