"""The flags of an embedded member, from Python values."""

import os
import re
from collections.abc import Iterable, Mapping
from typing import Any, Final, cast, final

from kvorum.base.golang import parse_bool
from kvorum.client.address import refuse_secrets
from kvorum.client.hidden import hidden, hidden_urls

type Plain = str | int | float | os.PathLike[str]
type FlagValue = Plain | Iterable[Plain]
"""True and False for switches, a list for several URLs or names, a mapping for pairs ``name=value``."""


@final
class _Temporary(str):
    """The default of ``data_dir``. It is not None, because that is also what a missing setting gives."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "<temporary>"


TEMPORARY: Final[str] = _Temporary()
_SECRET_NAME: Final = re.compile("password|token|user")
_PEM: Final = re.compile("-----BEGIN|LS0tLS1CRUdJTi")  # the second is the same in base64
_TLS_SWITCHES: Final = ("client-cert-auth", "auto-tls")
_TLS_FILES: Final = ("cert-file", "key-file", "trusted-ca-file")


def hidden_flags[T](flags: T) -> T:
    """Return flags whose ``repr`` shows no secret. The caller assigns them to the same variable."""
    if not isinstance(flags, Mapping):
        return flags if flags is None else cast("T", hidden(repr(flags)))  # ``merge_flags`` refuses it
    return cast("T", {name: _hidden(name, value) for name, value in flags.items()})


def _hidden(name: str, value: Any) -> Any:
    return hidden(value) if _SECRET_NAME.search(name) or _PEM.search(str(value)) else hidden_urls(value)


def merge_flags(given: Mapping[str, FlagValue] | None, named: Mapping[str, FlagValue]) -> dict[str, str]:
    """Return texts by flag name. ``heartbeat_interval`` and ``heartbeat-interval`` are the same flag."""
    if not isinstance(given, Mapping | None):
        raise TypeError('flags must be a mapping such as {"name": "a"}; a directory is passed as data_dir=')
    both = {**(given or {}), **named}
    flags = hidden_flags({name.replace("_", "-").lstrip("-"): _text(name, both[name]) for name in both})
    for name, text in flags.items():
        # The member reads an empty flag as "off", so an unset variable could switch off TLS or a check.
        if not text.strip():
            raise ValueError(f"{name} is empty; give it a value, or leave it out for the default")
        if _PEM.search(text):
            raise ValueError(f"{name} needs the name of a PEM file, not its contents")
        if name.endswith("-urls"):
            refuse_secrets(text)
    return flags


def kept_directory(flags: dict[str, str], data_dir: str | os.PathLike[str], in_memory: bool) -> str | None:
    """Return where a member keeps its data, or None if that is temporary. Move it out of the flags."""
    if data_dir is not TEMPORARY:
        if not (data_dir and os.fspath(data_dir).strip()):
            raise ValueError(
                f'data_dir is {data_dir!r}, as from an empty or missing setting; pass data_dir="NAME.etcd" to'
                " keep the data, or leave the argument out for a temporary store"
            )
        if "data-dir" in flags:
            raise ValueError("the flag data-dir cannot be combined with data_dir=; pass only one of them")
    chosen = flags.pop("data-dir", data_dir) or None
    if in_memory and chosen is not None:
        raise ValueError("in_memory=True cannot be combined with a data directory")
    if chosen is None and "wal-dir" in flags:
        raise ValueError("wal-dir needs a data directory, because the log would outlive temporary data")
    if flags.get("wal-dir"):
        flags["wal-dir"] = os.path.abspath(flags["wal-dir"])  # the program may change its directory
    return None if chosen is None else os.path.abspath(chosen)


def check_client_urls(flags: Mapping[str, str]) -> None:
    """Raise ValueError if the member would advertise an unusable port."""
    advertised, listening = flags.get("advertise-client-urls", ""), flags.get("listen-client-urls", "")
    if _has_port_0(advertised) and not _has_port_0(listening):
        raise ValueError("port 0 in advertise-client-urls needs port 0 in listen-client-urls")


def check_tls(flags: Mapping[str, str], peer_scheme: str) -> None:
    """Raise ValueError for flags of TLS that would protect no port. The member would only log that."""
    for prefix, side, default in (("", "client", "http"), ("peer-", "peer", peer_scheme)):
        asked = [name for name in _TLS_FILES if prefix + name in flags]
        asked += [name for name in _TLS_SWITCHES if parse_bool(flags.get(prefix + name, "false"))]
        urls = [flags.get(f"listen-{side}-urls", f"{default}:")]
        if side == "client":
            urls += [flags.get(f"listen-{name}-urls", "") for name in ("client-http", "metrics")]
        if asked and not re.search("https:|unixs:", ",".join(urls), re.IGNORECASE):
            raise ValueError(
                f"{prefix}{asked[0]} would protect nothing, because the member listens for {side}s without"
                f' TLS; pass {prefix}cert-file and {prefix}key-file with listen-{side}-urls="https://IP:PORT"'
            )


def _has_port_0(urls: str) -> bool:
    return any(url.strip().endswith(":0") for url in urls.split(","))


def _text(name: str, value: FlagValue) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, (str, int, float, os.PathLike)):
        return os.fspath(value) if isinstance(value, os.PathLike) else str(value)
    if isinstance(value, bytes) or not hasattr(value, "__iter__"):
        raise TypeError(
            f"the flag {name} needs a text, a number, a path or a list, not {value!r}; leave it out for the"
            " default"
        )
    if isinstance(value, Mapping):
        return ",".join(f"{key}={_text(name, part)}" for key, part in value.items())
    return ",".join(_text(name, part) for part in value)
