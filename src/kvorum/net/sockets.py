"""Listening sockets for URLs.

Error texts are those of Go's net package, which etcd prints unchanged ("listen tcp 127.0.0.1:2379: bind:
address already in use"). The choice between several addresses of a host follows Go as well.
"""

import asyncio
import errno
import os
import select
import socket
import sys
from collections.abc import Iterable
from contextlib import suppress
from typing import Final, Protocol, final

from kvorum.base.host_port import join_host_port
from kvorum.base.urls import Url

LISTEN_BACKLOG: Final = 4096
"""Connections that the kernel queues for a listener. The kernel reduces this to ``net.core.somaxconn``, which
is what Go asks for."""
TCP_KEEPALIVE_SECONDS: Final = 30
"""Time without data after which TCP checks if the other side still has the connection (as etcd). A machine
that lost power closes nothing. Without this check, a snapshot upload would wait minutes for its response, and
a listener would keep the connections of such clients for hours or forever."""
TCP_STALL_SECONDS: Final = 300
"""Time after which TCP ends a connection whose other side acknowledges nothing."""
_TCP_RTO_MAX_MS: Final = 44
"""The longest pause between retransmissions, since Linux 6.15. With TCP_KEEPALIVE_SECONDS, the kernel gives
up after about that time instead of 15 minutes."""
_KEEPALIVE_PROBES: Final = 6
"""Checks of an idle connection within that time. With fewer, a lossy link could lose all of them."""
_BYTES_ACKED: Final = slice(120, 128)
"""The position of ``tcpi_bytes_acked`` in Linux's ``struct tcp_info``."""
_BYTES_RECEIVED: Final = slice(128, 136)
_LAST_DATA_RECEIVED_MS: Final = slice(52, 56)

ANY_IPV4: Final = "0.0.0.0"  # noqa: S104 - only used if a URL asks for it
_TCP_KEEPIDLE: Final[int] = getattr(socket, "TCP_KEEPIDLE", 0x10)
"""macOS calls it TCP_KEEPALIVE, with this number."""


class ListenError(OSError):
    """A listen URL cannot be served. The text is one line, in the words of Go's net package."""


@final
class ListeningSocket:
    def __init__(self, url: Url, *, reuse_port: bool, only_ipv4: bool = False) -> None:
        self.secure = url.secure
        """Whether the socket serves TLS."""
        self.plain = not url.secure
        """Whether it serves connections without TLS. Both are true if two URLs name the same address."""
        if url.is_unix:
            self.socket = _listen_unix(url.address)
            self.url = url
            self._path: str | None = url.address
            self._inode = os.stat(url.address).st_ino
        else:
            self.socket = listen_tcp(url.host, url.port, reuse_port=reuse_port, only_ipv4=only_ipv4)
            self.url = Url(url.scheme, join_host_port(url.host, self.socket.getsockname()[1]))
            self._path = None

    def has_waiting(self) -> bool:
        poll = select.poll()
        poll.register(self.socket, select.POLLIN)
        return bool(poll.poll(0))

    def close(self) -> None:
        """Close the socket. The file of a Unix socket is removed, unless another process has replaced it."""
        self.socket.close()
        if self._path is not None:
            with suppress(FileNotFoundError):
                if os.stat(self._path).st_ino == self._inode:
                    os.unlink(self._path)
            self._path = None


class Abortable(Protocol):
    """A connection of a server that shuts down."""

    def abort(self) -> None:
        """Close the connection at once."""


async def wait_or_abort(
    connections: Iterable[Abortable], all_closed: asyncio.Event, grace_seconds: float
) -> None:
    """Wait until all connections are closed. Abort those that are still open after ``grace_seconds``."""
    try:
        await asyncio.wait_for(all_closed.wait(), grace_seconds)
    except TimeoutError:
        for connection in list(connections):
            connection.abort()
        await all_closed.wait()


def end_sending(transport: asyncio.Transport) -> None:
    """Close the sending side of a connection. TLS has no such side."""
    if transport.can_write_eof():
        try:
            transport.write_eof()
        except OSError:  # the client has reset the connection, which is not noticed while reading is paused
            transport.abort()


def keep_alive(connection: socket.socket | None, *, for_clients: bool = False) -> None:
    """Make TCP end a connection whose other machine has restarted or is unreachable. Ignores None.

    The connections of a listening socket inherit the setting. Those ``for_clients`` get no TCP_USER_TIMEOUT,
    because Linux also applies it to a suspended reader whose machine still answers.
    """
    if connection is not None:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        interval = (TCP_STALL_SECONDS - TCP_KEEPALIVE_SECONDS) // _KEEPALIVE_PROBES
        with suppress(OSError):  # a system without these options, such as Wine, uses its own times
            connection.setsockopt(socket.IPPROTO_TCP, _TCP_KEEPIDLE, TCP_KEEPALIVE_SECONDS)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, interval)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, _KEEPALIVE_PROBES)
        if sys.platform == "linux":  # TCP sends no keepalive while data is unacknowledged
            if for_clients:
                with suppress(OSError):
                    connection.setsockopt(socket.IPPROTO_TCP, _TCP_RTO_MAX_MS, TCP_KEEPALIVE_SECONDS * 1000)
            else:
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, TCP_STALL_SECONDS * 1000)


def acknowledged_bytes(connection: socket.socket | None) -> int:
    """Return how many bytes the other machine has acknowledged, or 0 if the kernel does not say."""
    return int.from_bytes(_tcp_info(connection)[_BYTES_ACKED], sys.byteorder)


def silent_seconds(connection: socket.socket | None) -> float:
    """Return the age of a connection that has received nothing, with its time in the kernel's queue, or 0."""
    info = _tcp_info(connection)
    if any(info[_BYTES_RECEIVED]):
        return 0.0
    return int.from_bytes(info[_LAST_DATA_RECEIVED_MS], sys.byteorder) / 1000


def _tcp_info(connection: socket.socket | None) -> bytes:
    if sys.platform == "linux" and connection is not None:
        with suppress(OSError):  # a Unix socket, or a closed one
            return connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _BYTES_RECEIVED.stop)
    return b""


def listen_tcp(host: str, port: str, *, reuse_port: bool = False, only_ipv4: bool = False) -> socket.socket:
    """Return a listening socket that does not block. Raises ListenError.

    As in Go, the hosts "", 0.0.0.0 and :: all mean IPv4 and IPv6, or only IPv4 on a machine without IPv6.
    """
    if port.isdecimal() and int(port) > 0xFFFF:  # getaddrinfo would take the remainder
        raise ListenError(f"listen tcp: address {port}: invalid port")
    try:
        found = socket.getaddrinfo(host or None, port or 0, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except socket.gaierror, UnicodeError:
        raise ListenError(f"listen tcp: lookup {host}: no such host") from None
    family, _, _, _, address = next((one for one in found if one[0] == socket.AF_INET), found[0])
    label = join_host_port(str(address[0]), int(address[1])) if host else f":{port}"
    if address[0] in (ANY_IPV4, "::"):
        has_both = socket.has_dualstack_ipv6() and not only_ipv4
        family, wildcard = (socket.AF_INET6, "::") if has_both else (socket.AF_INET, ANY_IPV4)
        address = wildcard, int(address[1])
    try:
        listening = socket.socket(family, socket.SOCK_STREAM)
    except OSError as error:
        raise ListenError(error.errno, f"listen tcp {label}: socket: {_reason(error)}") from None
    try:
        listening.setblocking(False)
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if reuse_port:
            listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        if family == socket.AF_INET6:
            listening.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0 if address[0] == "::" else 1)
        keep_alive(listening, for_clients=True)
        listening.bind(address)
        listening.listen(LISTEN_BACKLOG)
    except OSError as error:
        listening.close()
        raise _listen_error("tcp", label, error) from None
    return listening


def _listen_unix(path: str) -> socket.socket:
    """Listen on a Unix socket. A file left by an earlier process is removed, as in etcd."""
    listening = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        listening.setblocking(False)
        with suppress(FileNotFoundError):
            os.unlink(path)
        listening.bind(path)
        listening.listen(LISTEN_BACKLOG)
    except OSError as error:
        listening.close()
        raise _listen_error("unix", path, error) from None
    return listening


def _listen_error(network: str, label: str, error: OSError) -> ListenError:
    failed = ListenError(f"listen {network} {label}: bind: {_reason(error)}")
    failed.errno = error.errno
    return failed


def _reason(error: OSError) -> str:
    # A path too long for a socket is an OSError without a number in Python; the kernel would say EINVAL.
    text = os.strerror(error.errno or errno.EINVAL)
    return text[:1].lower() + text[1:]
