"""Reads the file of ``--rate-limits``. A line has a kind, a name, and limits for each second:

user        batch         requests=100 bytes=1MB
certificate "my operator" requests=50
address     10.0.0.0/24   bytes=10MiB   # a comment
user        *             requests=1000
user        root          unlimited
"""

import ipaddress
import json
import math
import re
from typing import Final, NamedTuple

from kvorum.base.golang import quote
from kvorum.config.settings import ConfigError
from kvorum.runtime.system.regular_files import read_file

USER: Final = "user"
CERTIFICATE: Final = "certificate"
ADDRESS: Final = "address"
KINDS: Final = (USER, CERTIFICATE, ADDRESS)
EACH: Final = "*"
"""The name for each client that no other line of the kind names."""

type Network = ipaddress.IPv4Network | ipaddress.IPv6Network

_LINE_END: Final = re.compile(r"\r\n|\r|\n")
_INVISIBLE: Final = dict.fromkeys((0xFEFF, 0x200B, 0x1A))
"""Marks of byte order in joined files, spaces without width from web pages, and the end mark of DOS."""
_WORD: Final = r"""(?:"([^"]*)"|'([^']*)'|\u201c([^\u201d]*)\u201d|\u2018([^\u2019]*)\u2019|(\S+))"""
_HEAD: Final = re.compile(rf"(\S+)\s+{_WORD}(?:\s+(.*))?")
_QUOTES: Final = "\"'\u201c\u2018"
_LIMIT: Final = re.compile(r"(requests|bytes)\s*=\s*([0-9][0-9.,]*?)\s*([kmg]i?b|b)?(?:/s)?[,;]?(?:\s+|$)")
_NUMBER: Final = re.compile(r"[0-9]{1,15}(\.[0-9]{1,9})?")
_GROUPED: Final = re.compile(r"[1-9][0-9]{0,2}\.[0-9]{3}")
_UNITS: Final = {"b": 1, "kb": 10**3, "mb": 10**6, "gb": 10**9, "kib": 2**10, "mib": 2**20, "gib": 2**30}
_EXAMPLE: Final = "user NAME requests=100 bytes=1MB"


class Limit(NamedTuple):
    """What a client may use in each second. Infinity is no limit."""

    requests: float = math.inf
    size: float = math.inf


type Rules = dict[tuple[str, str | Network], Limit]
"""By kind and name. The name of an address is a network, or ``EACH``."""


def read_rules(path: str) -> Rules:
    """Return the rules in a file. Raises ConfigError."""
    try:
        return parse_rules(read_file(path))
    except OSError as error:
        raise ConfigError(f"--rate-limits: open {path}: {(error.strerror or str(error)).lower()}") from None
    except ValueError as error:
        raise ConfigError(f"--rate-limits: {path}: {error}") from None


def parse_rules(data: bytes) -> Rules:
    """Return the rules in the content of a file. Raises ValueError, which names the line."""
    rules: Rules = {}
    lines: dict[tuple[str, str | Network], int] = {}
    text = data.decode(json.detect_encoding(data), "replace")  # a comment may be in a legacy encoding
    for number, raw in enumerate(_LINE_END.split(text), 1):
        line = raw.translate(_INVISIBLE).strip()
        if not line or line.startswith("#"):
            continue
        try:
            client, limit = _rule_of(line)
            if rules.setdefault(client, limit) != limit:
                raise ValueError(f"line {lines[client]} has other limits for this {client[0]}")
        except ValueError as error:
            raise ValueError(f"line {number}: {error}") from None
        lines.setdefault(client, number)
    return rules


def _rule_of(line: str) -> tuple[tuple[str, str | Network], Limit]:
    head = _HEAD.fullmatch(line)
    if head is None:
        raise ValueError(f"expected a line such as: {_EXAMPLE}")
    kind, name = head[1].lower(), "".join(filter(None, head.groups()[1:6]))
    if kind not in KINDS:
        raise ValueError(f"{_shown(head[1])} is not user, certificate or address")
    if not name or (head[6] and name[0] in _QUOTES + "#"):
        raise ValueError("the name is missing, or lacks its closing quotation mark")
    if "\ufffd" in name:
        raise ValueError("the name is not valid UTF-8; save the file as UTF-8")
    limit = _limit_of((head[7] or "").partition("#")[0].strip().lower())
    return (kind, _network_of(name) if kind == ADDRESS and name != EACH else name), limit


def _network_of(name: str) -> Network:
    try:
        interface = ipaddress.ip_interface(name.removeprefix("[").replace("]", "", 1))
    except ValueError:
        raise ValueError(f"{_shown(name)} is not an IP address without a port, or a network") from None
    if int(interface.ip) != int(interface.network.network_address):
        raise ValueError(f"write {interface.ip} for the address, or {interface.network} for its network")
    mapped = interface.ip.ipv4_mapped if isinstance(interface, ipaddress.IPv6Interface) else None
    if mapped is not None:  # members see such a client as IPv4
        return ipaddress.IPv4Network((mapped, interface.network.prefixlen - 96))
    return interface.network


def _limit_of(text: str) -> Limit:
    if text == "unlimited":
        return Limit()
    if not text:
        raise ValueError(f"the limits are missing, as in: {_EXAMPLE}")
    given: dict[str, float] = {}
    while text:
        found = _LIMIT.match(text)
        if found is None or (found[3] and found[1] == "requests"):
            raise ValueError(f"{_shown(text)} is not like requests=100, bytes=1MB or unlimited")
        what, number, unit = found.groups()
        if what in given:
            raise ValueError(f"{what} is given twice")
        if _GROUPED.fullmatch(number) or not _NUMBER.fullmatch(number):
            raise ValueError(f"{_shown(number)} is ambiguous or too long; write a number such as 1500 or 1.5")
        whole, _, decimals = number.partition(".")  # integers, so that the result is rounded only once
        given[what] = int(whole + decimals) * _UNITS[unit or "b"] / 10 ** len(decimals)
        text = text[found.end() :]
    return Limit(given.get("requests", math.inf), given.get("bytes", math.inf))


def _shown(text: str) -> str:
    return quote(text[:60])
