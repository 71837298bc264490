"""Connections of the tools through the HTTP proxy that ``HTTPS_PROXY`` names, by the rules of grpc-go.

That variable applies to all connections, with or without TLS, and each one is a tunnel (RFC 9110 section
9.3.6, CONNECT). The proxy resolves the host name. Sources of behaviour: Go's ``httpproxy`` package and
grpc-go's ``internal/transport/proxy.go``.

Only a program that calls ``use_environment`` uses a proxy. Members and the client library connect directly.
"""

import asyncio
import os
import re
import socket
from binascii import b2a_base64
from contextlib import suppress
from typing import Final, NamedTuple, final
lazy from ipaddress import ip_address, ip_network
lazy from urllib.parse import unquote_to_bytes, urlsplit

from kvorum.base.host_port import join_host_port, split_host_port
from kvorum.net import host_names

_DEFAULT_PORT: Final = 443
"""grpc-go uses it for a proxy of any scheme."""
_HEAD_BYTES: Final = 16 * 1024
"""The longest response of a proxy, up to the empty line."""

_variables: Final[dict[str, str]] = {}


@final
class Proxy(NamedTuple):
    """A proxy's address. ``authorization`` is the value of Proxy-Authorization, or empty."""

    host: str
    port: int
    authorization: str


def use_environment() -> None:
    """Make later connections of this process obey ``HTTPS_PROXY`` and ``NO_PROXY``, or their lower case."""
    for name in ("HTTPS_PROXY", "NO_PROXY"):
        _variables[name] = os.environ.get(name) or os.environ.get(name.lower(), "")


def proxy_for(host: str, port: int) -> Proxy | None:
    """Return the proxy for a server, or None. Raises OSError if the variable is not a proxy's URL."""
    text = _variables.get("HTTPS_PROXY", "")
    if not text or _is_direct(host, str(port)):
        return None
    with suppress(ValueError):
        url = urlsplit(text if "://" in text else f"http://{text}")
        if url.hostname and url.scheme in ("http", "https"):  # grpc-go never uses TLS with the proxy itself
            user = unquote_to_bytes(f"{url.username}:{url.password or ''}")
            basic = "" if url.username is None else f"Basic {b2a_base64(user, newline=False).decode()}"
            return Proxy(url.hostname, url.port or _DEFAULT_PORT, basic)
    raise OSError("HTTPS_PROXY must have the form http://[user:password@]host:port")  # it may have a password


def _is_direct(host: str, port: str) -> bool:
    """Return whether a server is on this machine, or is listed in ``NO_PROXY``."""
    name, address = _ascii(host), None
    with suppress(ValueError):
        address = ip_address(host.partition("%")[0])
        address = getattr(address, "ipv4_mapped", None) or address
    if name == "localhost" or (address is not None and address.is_loopback):
        return True
    for entry in map(str.strip, _variables["NO_PROXY"].split(",")):
        if entry == "*":
            return True
        listed, listed_port = entry, ""
        with suppress(ValueError):
            listed, listed_port = split_host_port(entry)
        if not listed or listed_port not in ("", port):
            continue
        if address is not None:
            with suppress(ValueError):
                if address in ip_network(listed, strict=False):
                    return True
        elif listed.startswith((".", "*.")):  # only the subdomains
            if name.endswith("." + _ascii(listed.partition(".")[2])):
                return True
        elif f".{name}".endswith("." + _ascii(listed)):
            return True
    return False


def _ascii(name: str) -> str:
    with suppress(UnicodeError):
        return (name if name.isascii() else name.encode("idna").decode()).lower()
    return name


async def connect(
    protocol: asyncio.Protocol, host: str, port: int, local: tuple[str, int] | None = None
) -> asyncio.Transport:
    """Connect as ``host_names.connect`` does, through the proxy if there is one for the server."""
    if (proxy := proxy_for(host, port)) is None:
        return await host_names.connect(protocol, host, port, local)
    connected = await open_tunnel(proxy, host, port)
    with host_names.handing_over(connected):
        transport, _ = await asyncio.get_running_loop().create_connection(lambda: protocol, sock=connected)
    return transport


async def open_tunnel(proxy: Proxy, host: str, port: int) -> socket.socket:
    """Return a socket that leads to a server. Raises OSError or ValueError."""
    target = join_host_port(_ascii(host), str(port))
    if not re.fullmatch(r"[!-~]+", target):
        raise ValueError(f"invalid host name {host!r}")
    authorization = proxy.authorization and f"Proxy-Authorization: {proxy.authorization}\r\n"
    request = f"CONNECT {target} HTTP/1.1\r\nHost: {target}\r\nUser-Agent: kvorum\r\n{authorization}\r\n"
    try:
        connected = await host_names.open_socket(proxy.host, proxy.port)
        try:
            await asyncio.get_running_loop().sock_sendall(connected, request.encode())
            await _read_consent(connected)
        except BaseException:
            connected.close()
            raise
    except OSError as error:
        reason = (
            os.strerror(error.errno).lower() if error.errno and error.errno > 0 else error.strerror or error
        )
        address = join_host_port(proxy.host, str(proxy.port))
        raise OSError(f"the proxy {address} of HTTPS_PROXY: {reason}") from None
    return connected


async def _read_consent(connected: socket.socket) -> None:
    """Read the proxy's response byte by byte, because the server's data may follow it. Raises OSError."""
    loop, head = asyncio.get_running_loop(), bytearray()
    while not head.endswith((b"\n\r\n", b"\n\n")) and len(head) < _HEAD_BYTES:
        if not (byte := await loop.sock_recv(connected, 1)):
            raise OSError("it has closed the connection")
        head += byte
    status = re.match(rb"HTTP/1\.\d +(\d{3}[ -~]{0,80})", head)
    if status is None or len(head) >= _HEAD_BYTES:
        raise OSError("its response is not HTTP")
    if not status[1].startswith(b"200"):
        raise OSError(f"it responds with {status[1].decode()}")
