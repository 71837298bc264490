"""URLs of flags and members, with etcd's rules and error texts.

A member's URL has a scheme (``http``, ``https``, ``unix`` or ``unixs``), a host and a port, and nothing else.
The URL of a Unix socket may have a path instead.
This module is pure and resolves no names. Source of behaviour: etcd ``client/pkg/types/urls.go`` and
``embed.checkBindURLs``; parse errors have the texts of Go's ``net/url``.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final
lazy from ipaddress import ip_address

from kvorum.base.golang import quote
from kvorum.base.host_port import join_host_port, split_host_port

SCHEMES: Final = ("http", "https", "unix", "unixs")
_SCHEME: Final = r"[A-Za-z][A-Za-z0-9+.-]*"
_PORT: Final = r"(:[0-9]*)?"
_HOST: Final = r"[^\x00- #/?@\\^`{|}\x7f]*"  # a range of all other characters takes 10 ms to compile
_BAD_HOST_ESCAPE: Final = "%(?!25|[89A-Fa-f][0-9A-Fa-f])"
_IPV6_AND_PORT: Final = r"\[([0-9A-Fa-f:.]+)(?:%25[A-Za-z0-9._~-]+)?\]:[0-9]*"
_BAD_PATH_ESCAPE: Final = "%(?![0-9A-Fa-f]{2})"
"""These are compiled when they are used, because that takes a tenth of the time in which a tool starts."""


@dataclass(frozen=True, order=True)
class Url:
    """A listen or advertise URL. Its text is the one in etcd's messages and member lists."""

    scheme: str
    """One of SCHEMES."""
    address: str
    """``host:port`` as given. For ``unix`` URLs, the path of the socket."""

    def __str__(self) -> str:
        return f"{self.scheme}://{self.address}"

    @property
    def host(self) -> str:
        """The host without the brackets of an IPv6 address. It may be empty."""
        return self._host_and_port()[0]

    @property
    def port(self) -> str:
        return self._host_and_port()[1]

    def _host_and_port(self) -> tuple[str, str]:
        return ("", "") if self.is_path else split_host_port(self.address)

    @property
    def is_path(self) -> bool:
        """Whether this is the URL of a Unix socket whose name does not have the form ``host:port``."""
        return self.is_unix and ("/" in self.address or not _is_host_and_port(self.address))

    @property
    def secure(self) -> bool:
        return self.scheme in ("https", "unixs")

    @property
    def is_unix(self) -> bool:
        """Whether this is the URL of a Unix socket. Its path is then the whole ``address``."""
        return self.scheme in ("unix", "unixs")


def _is_host_and_port(address: str) -> bool:
    try:
        split_host_port(address)
    except ValueError:
        return False
    return True


def is_ip_address(host: str) -> bool:
    """Return whether ``host`` is an IP address, not a name."""
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


UNIX_CLIENT: Final = "@"
"""How Go prints the address of a client on a Unix socket, which has none."""


def is_loopback(host: str) -> bool:
    """Return whether a name or an IP address always means this machine."""
    host = host.lower().rstrip(".")
    if host == "localhost" or host.endswith(".localhost"):
        return True
    try:
        return ip_address(host).is_loopback  # also for ::ffff:127.0.0.1
    except ValueError:
        return False


def format_remote_address(peername: object) -> str:
    """Return a transport's ``peername`` as Go prints a remote address.

    A listener for ``[::]`` sees the IPv4 address 10.0.0.1 as ::ffff:10.0.0.1.
    """
    if isinstance(peername, tuple) and len(peername) >= 2:
        host = str(peername[0])
        return join_host_port(host.removeprefix("::ffff:") if "." in host else host, peername[1])
    return UNIX_CLIENT


def parse_url(text: str) -> Url:
    """Parse a member's URL. Raises ValueError with etcd's text."""
    text = text.strip()
    scheme, address, path = _split(text)
    if scheme not in SCHEMES:
        raise ValueError(f"URL scheme must be http, https, unix, or unixs: {text}")
    if scheme in ("unix", "unixs"):
        return Url(scheme, address + path)
    if not _is_host_and_port(address):
        raise ValueError(f'URL address does not have the form "host:port": {text}')
    if path:
        raise ValueError(f"URL must not contain a path: {text}")
    return Url(scheme, address)


def is_valid_for_etcd(url: Url) -> bool:
    """Return whether etcd and Kvorum can parse the text of a URL again.

    In a host, only a percent sign and bytes beyond ASCII may be escaped. Newer releases of etcd require an
    IPv6 address in brackets, whose zone has no escapes.
    """
    try:
        if parse_url(str(url)) != url:  # ``unix:a b`` has a path, but its text has a host
            return False
    except ValueError:
        return False
    authority, _, path = url.address.partition("/")
    if re.search(_BAD_HOST_ESCAPE, authority) or re.search(_BAD_PATH_ESCAPE, path):
        return False
    if "[" not in authority:
        return True
    match = re.fullmatch(_IPV6_AND_PORT, authority)
    return match is not None and ":" in match[1] and is_ip_address(match[1])


def parse_urls(texts: Iterable[str]) -> tuple[Url, ...]:
    """Parse URLs and return them sorted by their text, which is etcd's order."""
    return tuple(sorted((parse_url(text) for text in texts), key=str))


def parse_dialled_urls(texts: Iterable[str]) -> tuple[Url, ...]:
    """Do the same for URLs that others must connect to. etcd also accepts those that cannot be reached."""
    urls = parse_urls(texts)
    for url in urls:
        if not url.is_unix and not (url.host and 0 < int(url.port or 0) < 1 << 16):
            raise ValueError(f"URL must have a host, and a port from 1 to 65535: {url}")
    return urls


def check_syntax(text: str) -> None:
    """Raise ValueError if Go cannot parse a URL."""
    _split(text)


def _split(text: str) -> tuple[str, str, str]:
    """Return scheme, authority and path. Raises ValueError with the texts of Go's ``url.Parse``."""
    text_part = text.partition("#")[0]
    if re.search(r"[\x00-\x1f\x7f]", text_part):
        raise ValueError(f"parse {quote(text)}: net/url: invalid control character in URL")
    scheme, colon, rest = text_part.partition(":")
    if not colon or "/" in scheme or "?" in scheme:
        scheme, rest = "", text_part
    elif not scheme:
        raise ValueError(f"parse {quote(text)}: missing protocol scheme")
    elif not re.fullmatch(_SCHEME, scheme):
        raise ValueError(f"parse {quote(text)}: first path segment in URL cannot contain colon")
    rest = rest.partition("?")[0]
    if not rest.startswith("//"):
        return scheme.lower(), "", rest
    address, slash, path = rest[2:].partition("/")
    address = address.rpartition("@")[2]
    _check_authority(text, address)
    return scheme.lower(), address, slash + path


def _check_authority(text: str, address: str) -> None:
    if address.startswith("["):
        end = address.rfind("]")
        if end < 0:
            raise ValueError(f"parse {quote(text)}: missing ']' in host")
        port = address[end + 1 :]
    else:
        colon = address.rfind(":")
        port = address[colon:] if colon >= 0 else ""
    if not re.fullmatch(_PORT, port):
        # In "user:pass/word@host" the apparent port is a part of the password.
        shown = port if "@" not in text else ":xxxxx"
        raise ValueError(f"parse {quote(text)}: invalid port {quote(shown)} after host")
    if not re.fullmatch(_HOST, address):
        bad = next(char for char in address if not re.fullmatch(_HOST, char))
        raise ValueError(f"parse {quote(text)}: invalid character {quote(bad)} in host name")


def check_bind_urls(urls: Iterable[Url]) -> None:
    """Raise ValueError unless every host is an IP address or ``localhost``, as a listener needs."""
    for url in urls:
        if not url.is_unix and url.host != "localhost" and not is_ip_address(url.host):
            raise ValueError(f"expected IP in URL for binding ({url})")


def parse_cluster(text: str) -> dict[str, tuple[Url, ...]]:
    """Parse ``name=url,name=url``, in which a name may occur again. Raises ValueError with etcd's text."""
    members: dict[str, list[str]] = {}
    for part in text.split(","):
        if part:
            name, _, url = part.partition("=")
            members.setdefault(name, []).append(url)
    return {name: parse_urls(urls) for name, urls in members.items()}


def format_cluster(members: Mapping[str, Sequence[Url]]) -> str:
    """Return ``name=url`` pairs, sorted and joined by commas, as etcd prints a cluster."""
    return ",".join(sorted(f"{name}={url}" for name, urls in members.items() for url in urls))
