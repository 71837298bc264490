"""The argument ``peers``: the members of a cluster by name, and the flags that follow from them."""

import ipaddress
import re
import socket
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final, final

from kvorum.base.golang import parse_bool
from kvorum.base.host_port import join_host_port
from kvorum.base.urls import Url, is_ip_address, is_loopback
from kvorum.client.hidden import HiddenText

type Peers = Mapping[str, str] | str
"""Addresses by name, or a text such as ``a=10.0.0.1:2380,b=10.0.0.2:2380,c=10.0.0.3:2380``."""

_DEFAULT_PORT: Final = 2380
_ADDRESS: Final = re.compile(
    r"(?:(?P<scheme>https?)://)?(?:\[(?P<ipv6>[^\]]*:[^\]]*)\]|(?P<host>[\w.-]+))(?::(?P<port>\d{1,5}))?/?",
    re.ASCII | re.IGNORECASE,
)
_REPLACED_FLAGS: Final = (
    "name", "initial-cluster", "initial-advertise-peer-urls",
    "discovery", "discovery-srv", "discovery-token", "discovery-endpoints",
)  # fmt: skip


def hidden_peers(peers: Peers) -> Peers:
    """Hide peers that have a URL with a password, which ``PeerList`` refuses."""
    return HiddenText(peers) if re.search(r":[^\s,']*@", str(peers)) else peers


@final
class PeerList:
    """The checked ``peers`` of one member."""

    def __init__(self, name: str, peers: Peers, flags: Mapping[str, str]) -> None:
        """Raise ValueError or TypeError if the members could not form a cluster. This resolves no names."""
        if isinstance(peers, HiddenText):
            raise ValueError("each of the peers needs host:port, not a URL with a user")
        for flag in _REPLACED_FLAGS:
            if flag in flags:
                raise ValueError(
                    f"the flag {flag} cannot be combined with name= and peers=, which replace it"
                )
        has_tls = bool(flags.get("peer-cert-file")) or bool(parse_bool(flags.get("peer-auto-tls", "false")))
        self._urls: Final[dict[str, Url]] = {}
        for peer, address in _pairs(peers):
            url = _parse_address(peer, address, has_tls=has_tls)
            if peer in self._urls:
                raise ValueError(f"peers has the name {peer!r} twice")
            for other, known in self._urls.items():
                if known == url:
                    raise ValueError(f"peers gives {other!r} and {peer!r} the same address, {url.address}")
            self._urls[peer] = url
        if not self._urls:
            raise ValueError("peers is empty; leave it out for a cluster of one")
        if name not in self._urls:
            raise ValueError(f"name={name!r} is not among the peers, which are {', '.join(self._urls)}")
        self.own: Final = self._urls[name]
        self._name: Final = name
        self._chooses_listeners: Final = "listen-peer-urls" not in flags

    def flags(self) -> dict[str, str]:
        """Return the member's flags. This may wait for DNS. Raises OSError if it cannot listen."""
        flags = {
            "initial-cluster": ",".join(f"{name}={url}" for name, url in self._urls.items()),
            "initial-advertise-peer-urls": str(self.own),
            "auto-join": "true",
            "auto-repair": "true",
        }
        if self._chooses_listeners:
            urls = (Url(self.own.scheme, join_host_port(ip, self.own.port)) for ip in self._local_addresses())
            flags["listen-peer-urls"] = ",".join(map(str, urls))
        return flags

    def _local_addresses(self) -> list[str]:
        """Return the IP addresses of the member's host. The port is trusted, so it opens on no others."""
        host = self.own.host
        found = _resolve(host)
        local = [ip for ip in found if _is_local(ip)]
        if not local:
            problem = "is not an address of this machine" if found else "cannot be resolved"
        elif not is_loopback(host) and all(map(is_loopback, local)) and self._has_remote_peers():
            problem = f"resolves to {local[0]} here, which other machines cannot reach (see /etc/hosts)"
        else:
            return local
        raise OSError(
            f"{host}, the host of {self._name} in peers, {problem}. If name and peers are right, as with NAT,"
            f' say where to listen: listen_peer_urls="{self.own.scheme}://0.0.0.0:{self.own.port}"'
        )

    def _has_remote_peers(self) -> bool:
        return any(not is_loopback(ip) for url in self._urls.values() for ip in _resolve(url.host))


def _pairs(peers: Peers) -> Iterable[tuple[str, str]]:
    given: object = peers
    if isinstance(given, str):
        entries = re.findall(r"[^,\s]+", re.sub(r"\s*=\s*", "=", given))
        pairs = [(entry.partition("=")[0], entry.partition("=")[2]) for entry in entries]
    elif isinstance(given, Mapping):
        pairs = list(given.items())
    else:  # None as well: with an unset variable, each process would become a cluster of its own
        raise TypeError(
            f'peers must be a mapping or a text such as "a=host1:2380,b=host2:2380", not {given!r}'
        )
    for name, address in pairs:
        if not (isinstance(name, str) and isinstance(address, str)):
            raise TypeError(f'peers needs names and addresses such as "host:2380", not {name!r}: {address!r}')
        if not (re.fullmatch(r"[^\s,=&;%+]+", name) and address):
            raise ValueError(
                f"each of the peers needs a plain name and an address (a=host:2380), not {name!r}"
            )
        yield name, address.strip()


def _parse_address(name: str, address: str, *, has_tls: bool) -> Url:
    """Return the URL of a peer. The scheme follows from the TLS flags, and the port is etcd's by default."""
    match = _ADDRESS.fullmatch(address)
    if match is None or (match["ipv6"] and not is_ip_address(match["ipv6"])):
        shown = repr(address) if "@" not in address else "a URL with a user"
        raise ValueError(f"the peer {name!r} needs host:port, or [address]:port for IPv6, not {shown}")
    host, port = match["ipv6"] or match["host"].lower(), int(match["port"] or _DEFAULT_PORT)
    if not 0 < port < 1 << 16:
        raise ValueError(f"the peer {name!r} needs a port from 1 to 65535, not {port}")
    if is_ip_address(host) and ipaddress.ip_address(host).is_unspecified:
        raise ValueError(f"other members cannot reach {name!r} at {host}; that belongs in listen_peer_urls")
    scheme = "https" if has_tls else "http"
    if (match["scheme"] or scheme).lower() != scheme:
        raise ValueError(
            f"the peer {name!r} has an http address, so the flags for peer TLS would not protect it"
            if has_tls
            else f"the https address of {name!r} needs peer_cert_file and peer_key_file, or peer_auto_tls"
        )
    return Url(scheme, join_host_port(host, port))


def _resolve(host: str) -> list[str]:
    with suppress(OSError, UnicodeError):
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        return list(dict.fromkeys(str(one[4][0]) for one in found))
    return []


def _is_local(ip: str) -> bool:
    with suppress(OSError), socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET) as probe:
        probe.bind((ip, 0))
        return True
    return False
