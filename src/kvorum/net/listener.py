"""Listening sockets, and the detection of each connection's protocol: one port serves HTTP/1.1 and gRPC.

`Listener` binds every URL before it accepts, so that an address in use is reported before anything runs. It
does not use the event loop's server, which does not offer three things:

* The number of connections is bounded. The rest waits in the kernel's queue, as behind etcd's LimitListener.
  If that lasts, a member passes them to an overflow that answers probes (``overflow.py``).
  They also wait there while TLS handshakes are behind.
* When an accept fails because descriptors or memory run out, accepting pauses before it is tried again.
* At the bound, quiet connections give their places to new ones (``connection_limit.py``).

`ProtocolDetector` is the first protocol of a connection. It chooses HTTP/2 if ALPN agreed on it or the first
bytes are its preface (prior knowledge, RFC 9113 section 3.3), else HTTP/1.1. The chosen protocol takes over
the transport and gets the bytes received so far. With TLS, HTTP/2 also serves the routes of HTTP/1.1.
"""

import asyncio
import errno
import socket
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final, Protocol, cast, final

from kvorum.base import limits
from kvorum.base.urls import Url, format_remote_address
from kvorum.net.connection_limit import SILENT_BYTES, TLS_BYTES, ConnectionLimit, QuietConnection
from kvorum.net.grpc.protocol import GrpcProtocol
from kvorum.net.host_names import handing_over
from kvorum.net.sockets import ANY_IPV4, ListenError, ListeningSocket, keep_alive, silent_seconds
from kvorum.net.tls.handshake_queue import HandshakeQueue, PendingHandshake, ServerTls
from kvorum.telemetry.closed_connections import PROBE_MARK, Refusals, count_closed, count_lost
from kvorum.telemetry.logging import Logger

ACCEPTS_AT_ONCE: Final = 64
"""Connections accepted for one event of a socket, so that a burst of new ones does not delay others."""
CONNECTIONS_WITHOUT_HELLO: Final = 4096
"""Connections of a TLS port whose ClientHello is incomplete. Beyond it the oldest one is closed."""
_WARNING_SECONDS: Final = 60.0
_OVERFLOW_PAUSE_SECONDS: Final = 0.02
"""Pause while the overflow has no room. Its connections end within milliseconds, and probes wait."""

PREFACE: Final = b"PRI * HTTP/2.0\r\n"
"""The first line of HTTP/2's connection preface. No HTTP/1.1 request begins with it."""
_TLS_RECORD: Final = b"\x16\x03"

_NO_RESOURCES: Final = frozenset((errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM))
_TRY_AGAIN: Final = frozenset((errno.EAGAIN, errno.EWOULDBLOCK, errno.EINTR))


class ProtocolServer(Protocol):
    """The server of one protocol: `HttpServer` or `GrpcServer`."""

    @property
    def sockets(self) -> int:
        """The number of its open connections that the limit counts."""

    @property
    def connections(self) -> Iterable[QuietConnection]:
        """Its open connections."""

    def protocol(self) -> asyncio.Protocol:
        """Return the protocol object of a new connection."""

    async def stop(self, grace_seconds: float) -> None:
        """Finish open requests, then close every connection."""


@final
class Listener:
    """The listening sockets of a set of URLs, and the connections accepted on them.

    Each connection is counted in exactly one place: in ``_connecting`` while its transport is created, in
    ``_handshake_queue`` during a TLS handshake, in ``_silent`` until its protocol is chosen, then by that
    protocol's server.
    """

    def __init__(
        self,
        logger: Logger,
        *,
        http1: ProtocolServer,
        http2: ProtocolServer,
        tls: ServerTls | None = None,
        max_connections: int | None = None,
        bound: ConnectionLimit | None = None,
        for_peers: bool = False,
        silent_connections: int | None = None,
        handshakes: int = limits.MAX_TLS_HANDSHAKES,
        handshake_seconds: float = limits.TLS_HANDSHAKE_SECONDS,
        reuse_port: bool = False,
        only_grpc: bool = False,
        overflow: Listener | None = None,
        refusals: Refusals | None = None,
    ) -> None:
        """Create a listener without sockets.

        Args:
            logger: for refusals and failures.
            http1: serves connections that are not HTTP/2.
            http2: serves connections that begin with HTTP/2's preface or agreed on ``h2``.
            tls: for ``https`` and ``unixs`` URLs.
            max_connections: bound on open connections; by default what RLIMIT_NOFILE allows, as in etcd.
            bound: a limit shared with other listeners, instead of ``max_connections``.
            for_peers: whether other members connect here, for whom the shared limit reserves a share.
            silent_connections: bound on connections without first bytes, and on those without a TLS hello.
            handshakes: bound on connections in their TLS handshake.
            handshake_seconds: how long a handshake may take.
            reuse_port: ``--socket-reuse-port``.
            only_grpc: whether HTTP/2 serves only gRPC with TLS, too.
            overflow: a listener without sockets, for the connections that have found no room.
            refusals: counts the connections that are refused because of TLS.
        """
        self._refusals: Final = refusals or Refusals()
        self.only_grpc: Final = only_grpc
        self.http1: Final = http1
        self.http2: Final = http2
        self._logger: Final = logger
        self._handshake_queue: HandshakeQueue | None = None
        if tls is not None:
            self._handshake_queue = HandshakeQueue(
                tls,
                logger,
                self._first_bytes,
                on_room=self._watch_sockets,
                silent_bound=silent_connections or CONNECTIONS_WITHOUT_HELLO,
                for_peers=for_peers,
                refusals=self._refusals,
                bound=handshakes,
                seconds=handshake_seconds,
            )
        self._bound: Final = bound or ConnectionLimit(max_connections)
        self._bound.add(lambda: self.connections, self._closable)
        self._bound.on_leak = self._warn_of_leak
        self._is_peer_port: Final = for_peers
        # A listener may use all of a limit that it does not share.
        self._for_peers: Final = for_peers or bound is None
        self._overflow: Final = overflow
        self._overflow_of: Listener | None = None
        if overflow is not None:
            overflow._overflow_of = self
        self._full_since: float | None = None
        """Since when connections have waited for room, without the kernel's queue becoming empty."""
        self._silent_bound: Final = silent_connections
        self._reuse_port: Final = reuse_port
        self._sockets: list[ListeningSocket] = []
        self._connecting: set[asyncio.Task[None]] = set()
        self._silent: dict[ProtocolDetector, None] = {}
        self.is_accepting = False
        self._is_diverted = False
        self._accept_timer: asyncio.TimerHandle | None = None
        self._warn_at = 0.0
        self.accepted = 0
        self.accept_failures = 0
        """Accepts that failed because descriptors or memory ran out."""

    def bind(self, urls: Sequence[Url]) -> list[Url]:
        """Bind every URL and listen. Returns the URLs as bound (port 0 replaced).

        Two URLs with the same address, with and without TLS, share a socket, as in etcd. 0.0.0.0 also serves
        IPv6, unless another URL has an IPv6 address with the same port.

        Raises:
            ListenError: a URL cannot be bound. All sockets are closed then.
        """
        bound: list[ListeningSocket] = []
        as_bound: list[Url] = []
        by_address: dict[str, ListeningSocket] = {}
        ipv6_ports = {url.port for url in urls if not url.is_unix and ":" in url.host}
        try:
            for url in urls:
                if url.secure and self._handshake_queue is None:
                    raise ListenError(
                        "TLS key/cert (--cert-file, --key-file) must be provided for client url"
                        f" {url} with HTTPS scheme"
                    )
                shared = by_address.get(url.address)
                if shared is None:
                    only_ipv4 = not url.is_unix and url.host == ANY_IPV4 and url.port in ipv6_ports
                    shared = ListeningSocket(url, reuse_port=self._reuse_port, only_ipv4=only_ipv4)
                    bound.append(shared)
                    if self._is_peer_port and not url.is_unix:
                        keep_alive(shared.socket)
                    by_address[shared.url.address] = shared
                shared.secure = shared.secure or url.secure
                shared.plain = shared.plain or not url.secure
                as_bound.append(Url(url.scheme, shared.url.address))
        except BaseException:
            for one in bound:
                one.close()
            raise
        self._sockets += bound
        return as_bound

    def start(self, *, only_overflow: bool = False) -> None:
        """Start to accept. Connections since `bind` have waited in the kernel's queue.

        With ``only_overflow``, the overflow gets all connections that speak before the next call.
        """
        self.is_accepting, self._is_diverted = True, only_overflow
        self._watch_sockets()
        if self._overflow is not None:
            self._overflow.start()

    @contextmanager
    def refusing(self) -> Iterator[None]:
        """Close new connections during a block before `start`, so that their clients do not wait."""

        def refuse(listening: socket.socket) -> None:
            with suppress(OSError):
                listening.accept()[0].close()

        assert not self.is_accepting
        for one in self._sockets:
            asyncio.get_running_loop().add_reader(one.socket.fileno(), refuse, one.socket)
        try:
            yield
        finally:
            self._unwatch_sockets()

    def stop_accepting(self) -> None:
        """Close the listening sockets, and drop connections without a protocol. The others stay open."""
        self.is_accepting = False
        if self._accept_timer is not None:
            self._accept_timer.cancel()
            self._accept_timer = None
        loop = asyncio.get_running_loop()
        for one in self._sockets:
            loop.remove_reader(one.socket.fileno())
            one.close()
        self._sockets.clear()
        for connection in list(self._silent):
            connection.abort()
        if self._handshake_queue is not None:
            self._handshake_queue.close()

    async def stop(self, grace_seconds: float) -> None:
        """Stop accepting, and give open requests of both protocols up to ``grace_seconds`` to finish."""
        self.stop_accepting()
        for task in list(self._connecting):
            task.cancel()
        await asyncio.gather(*self._connecting, return_exceptions=True)
        await asyncio.gather(self.http1.stop(grace_seconds), self.http2.stop(grace_seconds))
        if self._overflow is not None:
            await self._overflow.stop(0)

    @property
    def connections(self) -> int:
        """The number of open connections of every kind."""
        settled = self.http1.sockets + self.http2.sockets
        handshakes = 0 if self._handshake_queue is None else len(self._handshake_queue.pending)
        return len(self._connecting) + handshakes + len(self._silent) + settled

    def _closable(self) -> Iterator[QuietConnection]:
        """Yield the connections that may have to make room. Those that other members use do not."""
        yield from self._silent
        if self._handshake_queue is not None:
            yield from self._handshake_queue.pending
        yield from (one for one in self.http1.connections if not self._is_peer_port or not one.is_used())
        yield from self.http2.connections

    def _warn_of_leak(self, host: str) -> None:
        now = asyncio.get_running_loop().time()
        if now >= self._warn_at:
            self._warn_at = now + _WARNING_SECONDS
            self._logger.warn("connections take too much memory; closing a client's newest ones", host=host)

    # --- accepting ------------------------------------------------------------------------------------------

    def _watch_sockets(self) -> None:
        loop = asyncio.get_running_loop()
        if self.is_accepting and self._accept_timer is None:
            for one in self._sockets:
                loop.add_reader(one.socket.fileno(), self._accept, one)

    def _unwatch_sockets(self) -> None:
        loop = asyncio.get_running_loop()
        for one in self._sockets:
            loop.remove_reader(one.socket.fileno())

    def _accept(self, one: ListeningSocket) -> None:
        """Accept the connections that wait on one socket, within the bounds."""
        if self._is_diverted:
            self._accept_for_overflow(one)
            return
        if not self._has_room():
            self._accept_beyond_limit(one)
            return
        if one.secure and self._handshake_queue is not None and not self._handshake_queue.has_room:
            asyncio.get_running_loop().remove_reader(one.socket.fileno())  # until it has room again
            return
        for _ in range(ACCEPTS_AT_ONCE):
            if not self._accept_one(one, self):
                return
            if not self._has_room():
                if not one.has_waiting():
                    self._full_since = None
                return

    def _has_room(self) -> bool:
        return self._bound.has_room(for_peers=self._for_peers)

    def _accept_beyond_limit(self, one: ListeningSocket) -> None:
        """Make room for a connection, let it wait, or pass it to the overflow."""
        now = asyncio.get_running_loop().time()
        if self._full_since is None:
            self._full_since = now
        is_urgent = now - self._full_since >= limits.UNUSED_CONNECTION_SECONDS
        if self._connecting or self._bound.make_room(is_urgent=is_urgent):
            if not self._connecting and now >= self._warn_at:
                self._warn_at = now + _WARNING_SECONDS
                self._logger.warn(
                    "too many open files; closing quiet connections", limit=self._bound.for_clients
                )
            return  # the socket is still readable in the next turn
        self._bound.on_full()
        if self._overflow is None or now - self._full_since < limits.CONNECTION_WAIT_SECONDS:
            self._pause_accepting(limits.ACCEPT_PAUSE_SECONDS)
        else:
            self._accept_for_overflow(one)

    def _accept_for_overflow(self, one: ListeningSocket) -> None:
        """Accept one connection in each turn of the loop, so that a probe is read before any is dropped."""
        if self._overflow is not None and self._overflow._has_room():
            can_wait = not one.secure and self._has_room()  # it may first speak when the member has started
            self._accept_one(one, self if can_wait else self._overflow)
        elif self._overflow is None or not self._overflow._bound.make_room():
            self._pause_accepting(_OVERFLOW_PAUSE_SECONDS)

    def _accept_one(self, one: ListeningSocket, receiver: Listener) -> bool:
        """Accept a connection for this listener or its overflow. Returns whether another may follow."""
        try:
            accepted, _ = one.socket.accept()
        except OSError as error:
            if error.errno in _NO_RESOURCES:
                self.accept_failures += 1
                if self._bound.make_room():
                    return False
                self._logger.warn("accept failed", error=error, retry_seconds=limits.ACCEPT_PAUSE_SECONDS)
                self._pause_accepting(limits.ACCEPT_PAUSE_SECONDS)
                return False
            if error.errno in _TRY_AGAIN:
                self._full_since = None
                return False
            return True  # ECONNABORTED and similar: this client is gone, others may wait
        receiver._set_up(accepted, one)
        return True

    def _set_up(self, accepted: socket.socket, one: ListeningSocket) -> None:
        handshake_queue = self._handshake_queue if one.secure else None
        accepted.setblocking(False)
        loop = asyncio.get_running_loop()
        self.accepted += 1
        connection = (
            ProtocolDetector(self, loop)
            if handshake_queue is None
            else PendingHandshake(handshake_queue, self.transport_ready, plain=one.plain)
        )
        task = loop.create_task(self._connect(loop, connection, accepted))
        connection.setting_up = task
        self._connecting.add(task)
        if self._full_since is not None:
            connection.queued_seconds = silent_seconds(accepted)
        self._bound.note_accepted()
        task.add_done_callback(lambda done: self._connected(done, accepted))

    def _connected(self, task: asyncio.Task[None], accepted: socket.socket) -> None:
        self._connecting.discard(task)
        if task.cancelled():  # perhaps before it ran at all
            accepted.close()

    async def _connect(
        self, loop: asyncio.AbstractEventLoop, first: asyncio.Protocol, accepted: socket.socket
    ) -> None:
        with suppress(OSError), handing_over(accepted):
            await loop.connect_accepted_socket(lambda: first, accepted)

    def _first_bytes(self) -> ProtocolDetector:
        return ProtocolDetector(self, asyncio.get_running_loop())

    def _pause_accepting(self, seconds: float) -> None:
        """Stop accepting for a moment, because connections or descriptors have run out."""
        self._unwatch_sockets()
        self._accept_timer = asyncio.get_running_loop().call_later(seconds, self._resume_accepting)

    def _resume_accepting(self) -> None:
        self._accept_timer = None
        self._watch_sockets()

    # --- what connections call ------------------------------------------------------------------------------

    def wait_for_first_bytes(self, connection: ProtocolDetector) -> None:
        """Register a connection whose protocol is unknown. If there are too many, the oldest is dropped."""
        self.transport_ready(connection)
        if not self.is_accepting:
            connection.abort()
            return
        self._silent[connection] = None
        if self._silent_bound is not None and len(self._silent) > self._silent_bound:
            count_closed("open_files")
            next(iter(self._silent)).evict()

    def serving(self) -> Listener:
        """Return who serves a connection that speaks now, which may be long after it was accepted."""
        port = self._overflow_of
        if port is None:
            return self._overflow if self._is_diverted and self._overflow is not None else self
        if port._is_diverted:
            return self
        if port._has_room():
            return port
        count_closed("open_files")
        return self

    def transport_ready(self, connection: ProtocolDetector | PendingHandshake) -> None:
        """Stop counting a connection in ``_connecting``, because its transport exists."""
        if connection.setting_up is not None:
            self._connecting.discard(connection.setting_up)

    def protocol_chosen(self, connection: ProtocolDetector) -> None:
        self._silent.pop(connection, None)

    def count_unexpected_tls(self, peername: object) -> None:
        """Count a connection that has begun a TLS handshake at a port without TLS."""
        port = "peer" if self._is_peer_port else "client"
        self._refusals.count("unexpected_tls", format_remote_address(peername), port=port)

    def open_http(self) -> asyncio.Protocol | None:
        """Return the protocol for a request over HTTP/2, which counts as a connection. None: no room."""
        if self._has_room() or self._bound.make_room():
            return self.http1.protocol()
        self._bound.on_full()
        return None if self._overflow is None else self._overflow.open_http()


@final
class ProtocolDetector(asyncio.Protocol):
    """A new connection whose protocol is not known yet."""

    __slots__ = ("_buffer", "_listener", "_loop", "_transport", "queued_seconds", "setting_up", "since")

    def __init__(self, listener: Listener, loop: asyncio.AbstractEventLoop) -> None:
        self._listener: Final = listener
        self._loop: Final = loop
        self._transport: asyncio.Transport | None = None
        self._buffer = b""
        self.setting_up: asyncio.Task[None] | None = None
        self.since = 0.0
        self.queued_seconds = 0.0
        """How long it was silent in the kernel's queue."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Choose the protocol that ALPN agreed on, or wait for the first bytes."""
        self._transport = cast("asyncio.Transport", transport)
        self.since = self._loop.time()
        tls = transport.get_extra_info("ssl_object")
        agreed = tls.selected_alpn_protocol() if tls is not None else None
        if agreed == "h2":
            self._hand_over(is_http2=True)
        elif agreed == "http/1.1":
            self._hand_over(is_http2=False)
        else:
            self._listener.wait_for_first_bytes(self)

    def data_received(self, data: bytes) -> None:
        """Choose HTTP/2 after its preface, and HTTP/1.1 as soon as the bytes differ from it."""
        self._buffer += data
        if self._buffer.startswith(PREFACE):
            self._hand_over(is_http2=True)
        elif not PREFACE.startswith(self._buffer):
            if self._buffer.startswith(_TLS_RECORD) and PROBE_MARK.encode() not in self._buffer:
                self._listener.count_unexpected_tls(self.extra_info("peername"))
            self._hand_over(is_http2=False)

    def connection_lost(self, exc: Exception | None) -> None:
        count_lost(exc)
        self._transport = None
        self._listener.protocol_chosen(self)

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def extra_info(self, name: str) -> object:
        return None if self._transport is None else self._transport.get_extra_info(name)

    def quiet_since(self) -> float:
        return self.since - self.queued_seconds

    def is_used(self) -> bool:
        return False

    def idle_bytes(self) -> int:
        is_tls = self._transport is not None and self._transport.get_extra_info("ssl_object") is not None
        return TLS_BYTES if is_tls else SILENT_BYTES

    def evict(self) -> None:
        self._listener.protocol_chosen(self)
        self.abort()

    def _hand_over(self, *, is_http2: bool) -> None:
        transport, listener = self._transport, self._listener
        assert transport is not None
        listener.transport_ready(self)
        listener.protocol_chosen(self)
        listener = listener.serving()
        chosen = (listener.http2 if is_http2 else listener.http1).protocol()
        if isinstance(chosen, GrpcProtocol):
            chosen.has_socket = True
            if transport.get_extra_info("ssl_object") is not None and not listener.only_grpc:
                chosen.open_http = listener.open_http
        transport.set_protocol(chosen)
        chosen.connection_made(transport)
        if self._buffer:
            chosen.data_received(self._buffer)
