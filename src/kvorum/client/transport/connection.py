"""A connection to one member: the HTTP/2 engine on an asyncio transport."""

import asyncio
import os
import select
import socket
import ssl
import sys
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from typing import Any, Final, NamedTuple, cast, final

from kvorum.client.address import Address
from kvorum.client.limits import (
    CALLS_PER_WRITE,
    CLOSE_SECONDS,
    CONNECT_SECONDS,
    KEEPALIVE_SECONDS,
    KEEPALIVE_TIMEOUT_SECONDS,
    PING_ANSWER_SECONDS,
)
from kvorum.client.security import Tls, context_of, latest_context, server_name_of
from kvorum.client.threads import forks
from kvorum.net import forward_proxy, host_names
from kvorum.net.http2.client import ClientCall, ClientEngine
from kvorum.net.http2.frames import ACK, HEADER_SIZE, PING, encode_fields, frame

_USER_AGENT: Final = "kvorum"
_PING_ANSWER_HEADER: Final = frame(PING, ACK, 0, bytes(8))[:HEADER_SIZE]
_POLLRDHUP: Final[int] = getattr(select, "POLLRDHUP", 0)
"""Only Linux has it. Other systems report POLLHUP, at the latest after a reset."""
_HTTPS_ONLY: Final = b"Client sent an HTTP request to an HTTPS server"
"""What Kvorum answers on a port with TLS. etcd only closes the connection."""
_NOT_TLS: Final = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG")
"""The reasons that versions of OpenSSL give if the response to a handshake is not TLS."""
_BAD_CERTIFICATE_ALERT: Final = b"\x15\x03\x03\x00\x02\x02\x2a"
"""A record with this fatal alert (RFC 8446 section 6). A client sends it before it encrypts anything."""
NO_TLS: Final = "the member does not use https on this port; use http://, without certificates"

type _Context = ssl.SSLContext | None
"""A NamedTuple evaluates its annotations, but not an alias. So a command without TLS need not load ssl."""


@final
class TlsRequiredError(OSError):
    """The member has said that it needs TLS, or a certificate, and the client uses none."""


@final
class ConnectionOptions(NamedTuple):
    """How to connect, and how long a member may be silent during a call."""

    context: _Context = None
    """For endpoints whose URL asks for TLS, and for those without a scheme."""
    server_name: str = ""
    """The name that the member's certificate must have. Empty means the endpoint's host."""
    connect_seconds: float = CONNECT_SECONDS
    keepalive_seconds: float = KEEPALIVE_SECONDS
    keepalive_timeout_seconds: float = KEEPALIVE_TIMEOUT_SECONDS
    keepalive_without_calls: bool = False
    """Whether to send PINGs also while there are no calls. etcd refuses them by default."""
    latest_context: Callable[[], Awaitable[_Context]] | None = None
    """Returns the context of each new connection, in place of ``context``, if its files can change."""


def options_for(tls: Tls | None, addresses: Sequence[Address]) -> ConnectionOptions:
    """Return the options of a client with these certificates. Raises OSError if one cannot be read."""
    if tls is None:
        return ConnectionOptions(context_of(None, addresses))
    return ConnectionOptions(server_name=tls.server_name, latest_context=latest_context(tls, addresses))


@final
class MemberConnection(asyncio.Protocol):
    """A connection, from its first bytes to its end.

    ``ready`` is set when the member's first SETTINGS frame has arrived. A member that hangs accepts
    connections, but does not send it.
    """

    def __init__(self, address: Address, options: ConnectionOptions) -> None:
        self.address: Final = address
        self.engine: Final = ClientEngine()
        self.main: MemberConnection | None = None
        """The pool's connection to the same member, if this is a further one. Its failures count for both."""
        self.cluster_id: int | None = None
        """Set by ``clusters.py``: 0 if the other end does not reveal it, and None without an answer."""
        self._options: Final = options
        self._loop: Final = asyncio.get_running_loop()
        self.ready: Final[asyncio.Future[None]] = self._loop.create_future()
        self._transport: asyncio.Transport | None = None
        self._descriptor = -1
        self._socket: forks.OwnSocket | None = None
        self._generation: Final = forks.generation()
        self._poll: Any = None
        self._polled = False
        """Whether ``is_alive`` has asked the system since the last write."""
        self._flushing = False
        self._flushing_later = False
        """Whether a timer will send the answer to a PING, unless a call takes it along."""
        self._new_calls = 0
        """The calls that have begun since the last write."""
        self._heads: Final[dict[str, bytes]] = {}
        """The header blocks of the methods that were called."""
        self._closed: Final = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._heard_at = 0.0
        """When the member has sent something, or was first expected to (loop time)."""
        self._asked_at = 0.0
        """When the last PING was sent."""

    @classmethod
    async def open(cls, address: Address, options: ConnectionOptions) -> MemberConnection:
        """Connect to a member, and wait until it answers. Try each address of its host.

        Raises:
            OSError: The member cannot be reached, or does not respond in time. ``ssl.SSLError`` is an
                OSError.
            ValueError: The name cannot be that of a host.
        """
        if address.path:
            if os.name == "nt":
                raise OSError("asyncio has no Unix sockets on Windows")
            return await cls._open(address, options, "")
        if proxy := forward_proxy.proxy_for(address.host, address.port):
            return await cls._open(address, options, proxy)
        failures: list[OSError] = []
        for *_, found in await host_names.addresses(address.host, address.port):
            try:
                return await cls._open(address, options, host_names.numeric_host(found))
            except OSError as error:
                failures.append(error)
        # Prefer the error of an address that accepted the connection. It says more than "connection refused".
        accepted = (error for error in failures if error.errno is None or isinstance(error, ssl.SSLError))
        raise next(accepted, failures[0])

    @classmethod
    async def _open(
        cls, address: Address, options: ConnectionOptions, host: str | forward_proxy.Proxy
    ) -> MemberConnection:
        """Connect to ``host``, which is one address of the member or a proxy, or to its Unix socket."""
        connection = cls(address, options)
        try:
            async with asyncio.timeout(options.connect_seconds):
                context = options.context if address.secured is not False else None
                if address.secured is not False and options.latest_context is not None:
                    context = await options.latest_context()
                if address.secured and context is None:  # only a member that a call names uses TLS
                    context = context_of(None, [address])
                name = None if context is None else options.server_name or server_name_of(address, context)
                await connection._connect(host, context, name)
                try:
                    await connection.ready
                except ConnectionError as error:
                    if context is None:
                        hint = "it may be waiting to start, or need https. `kvorumctl doctor` may know why"
                        raise ConnectionError(f"{error}; {hint}") from None
                    raise
        except BaseException as error:  # also if the member was ready, and the client was closed meanwhile
            connection._abort("the member does not respond")
            if getattr(error, "reason", None) in _NOT_TLS:
                raise ConnectionError(NO_TLS) from error
            if isinstance(error, ConnectionResetError) and not error.args:  # asyncio's error for this case
                raise ConnectionError(
                    "the member has closed the connection during the handshake; does it use http://?"
                ) from error
            if isinstance(error, TimeoutError):
                through = " through the proxy of HTTPS_PROXY" * isinstance(host, forward_proxy.Proxy)
                raise TimeoutError(f"the member does not respond{through}") from None
            raise
        if options.keepalive_without_calls:
            connection._watch_silence()
        return connection

    @property
    def usable(self) -> bool:
        """Whether the connection accepts further calls."""
        return not self.engine.draining and not self.full

    @property
    def full(self) -> bool:
        """Whether watches and other streams take half of the calls that the member allows at once.

        The same holds for the resets that it allows.
        """
        engine = self.engine
        return engine.streams * 2 > engine.max_calls or engine.has_many_resets()

    @property
    def silent_seconds(self) -> float:
        """How long the member has sent nothing, although it has calls."""
        return self._loop.time() - self._heard_at

    @property
    def closed(self) -> bool:
        return self._closed.is_set()

    @property
    def inherited(self) -> bool:
        """Whether a parent process has opened the connection. Then this process must leave it alone."""
        return self._generation != forks.generation()

    def is_alive(self) -> bool:
        """Return False, and retire the connection, if the member has closed it.

        The program may have blocked the event loop, so that it has not noticed that. A write would then fail,
        and could not be repeated. The system is asked once for each batch of calls.
        """
        if sys.platform != "win32" and not self._polled and hasattr(select, "poll"):  # eventlet removes it
            self._polled = True
            if self._poll is None:
                self._poll = select.poll()
                self._poll.register(self._descriptor, select.POLLIN | _POLLRDHUP)
            for _, events in self._poll.poll(0):
                if events & ~select.POLLIN:
                    self.retire()
        return not self.engine.draining

    def start(
        self, call: ClientCall, path: str, metadata: bytes, message: bytes | None, *, last: bool
    ) -> None:
        """Begin a call of the method ``path``. ``metadata`` are fields from ``encode_fields``."""
        head = self._heads.get(path)
        if head is None:
            head = self._heads[path] = self._head(path)
        self.engine.start(call, head + metadata, message, last=last)
        self._new_calls += 1
        if self._new_calls >= CALLS_PER_WRITE:
            self._flush()
        elif not self._flushing:
            self._flush_soon()
        if self._timer is None:
            self._watch_silence()

    def send(self, call: ClientCall, message: bytes) -> None:
        """Send a further message of a call."""
        self.engine.send(call, message)
        self._flush_soon()

    def finish(self, call: ClientCall) -> None:
        """Tell the member that the call has no further message."""
        self.engine.finish(call)
        self._flush_soon()

    def cancel(self, call: ClientCall) -> None:
        """End a call. Its methods are not called any more."""
        if self.inherited:
            return
        self.engine.cancel(call)
        self._flush_soon()
        self._close_if_done()

    def read(self, call: ClientCall, size: int) -> None:
        """Note that a message of ``size`` bytes was read."""
        self.engine.read(call, size)
        if self.engine.out:
            self._flush_replies()

    def retire(self) -> None:
        """Accept no further calls, and close the connection after the last one."""
        self.engine.drain("the client uses other members now")
        self._close_if_done()

    def close(self, reason: str) -> None:
        """Close the connection. Its calls end with an error."""
        self._end(reason)
        if self._transport is not None:
            self._flush()
            if not self._transport.is_closing():
                self._transport.close()
            # The transport first sends its buffer, which never ends if the member does not read.
            self._timer = self._loop.call_later(self._options.keepalive_timeout_seconds, self._abort, reason)

    def _abort(self, reason: str) -> None:
        """End the connection at once. ``close`` would wait for the member to take the last bytes."""
        self._end(reason)
        transport, self._transport = self._transport, None  # uvloop may have closed it, and refuses to write
        if transport is not None:
            transport.abort()

    async def wait_closed(self) -> None:
        """Wait until the transport is closed. Abort it if the last messages of TLS take long."""
        transport = self._transport
        if transport is None:
            return
        try:
            async with asyncio.timeout(CLOSE_SECONDS):
                await self._closed.wait()
        except TimeoutError:
            transport.abort()
            await self._closed.wait()

    # -- asyncio.Protocol ----------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the preface."""
        self._transport = cast("asyncio.Transport", transport)
        self._descriptor = transport.get_extra_info("socket").fileno()
        self._socket = self._socket or forks.OwnSocket(self._descriptor)
        self._flush()

    def data_received(self, data: bytes) -> None:
        engine = self.engine
        self._heard_at = self._loop.time()
        if not engine.seen_settings and _HTTPS_ONLY in data:
            self._refuse(TlsRequiredError("the member needs https"))
        engine.receive(data)
        if self._close_if_done():
            return
        if engine.seen_settings and not self.ready.done():
            self.ready.set_result(None)
        if engine.out:
            self._flush_replies()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._closed.set()
        if str(getattr(exc, "reason", "")).endswith("_ALERT_CERTIFICATE_REQUIRED"):
            self._refuse(TlsRequiredError("the member needs a client certificate"))
        self._end(f"the connection was lost: {exc}" if exc else "the member has closed the connection")

    def pause_writing(self) -> None:
        """Stop sending messages, because the member does not read them."""
        self.engine.set_paused(True)

    def resume_writing(self) -> None:
        self.engine.set_paused(False)
        self._flush_soon()

    # -- within --------------------------------------------------------------------------------------------

    async def _connect(self, host: str | forward_proxy.Proxy, context: _Context, name: str | None) -> None:
        """Open the transport, which includes the handshake if there is a ``context``."""
        address, loop = self.address, self._loop
        if address.path and context is None:
            await loop.create_unix_connection(lambda: self, address.path)
            return
        if address.path:
            connected = await self._open_unix_socket()
        elif isinstance(host, forward_proxy.Proxy):
            connected = await forward_proxy.open_tunnel(host, address.host, address.port)
            self._own(connected)
        else:
            connected = await host_names.open_socket(host, address.port, created=self._own)
        create = loop.create_unix_connection if address.path else loop.create_connection
        with host_names.handing_over(connected), _alerting(connected) if context else nullcontext():
            await create(lambda: self, sock=connected, ssl=context, server_hostname=name)

    async def _open_unix_socket(self) -> socket.socket:
        created = socket.socket(socket.AddressFamily["AF_UNIX"])  # Windows lacks the attribute
        try:
            self._own(created)
            created.setblocking(False)
            await self._loop.sock_connect(created, self.address.path)
        except BaseException:
            created.close()
            raise
        return created

    def _own(self, created: socket.socket) -> None:
        """Keep a socket from child processes, also from those that are forked during its handshake."""
        self._socket = forks.OwnSocket(created.fileno())

    def _head(self, path: str) -> bytes:
        secured = self._transport is not None and self._transport.get_extra_info("ssl_object") is not None
        return encode_fields(
            [
                (":method", "POST"),
                (":scheme", "https" if secured else "http"),
                (":path", path),
                (":authority", self.address.authority),
                ("content-type", "application/grpc"),
                ("te", "trailers"),
                ("user-agent", _USER_AGENT),
            ]
        )

    def _end(self, reason: str) -> None:
        self.engine.lost(reason)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._refuse(ConnectionError(reason))

    def _refuse(self, error: OSError) -> None:
        """Make ``open`` fail, unless it has a result already."""
        if not self.ready.done():
            self.ready.set_exception(error)
            self.ready.exception()  # ``open`` may not wait for it any more

    def _close_if_done(self) -> bool:
        """Close the connection if it has no calls, and accepts none. Return whether that is so."""
        engine = self.engine
        if not engine.draining or engine.calls:
            return False
        self.close(engine.failure or "the member has closed the connection")
        return True

    def _flush_soon(self) -> None:
        if not self._flushing:
            self._flushing = True
            self._loop.call_soon(self._flush)

    def _flush_replies(self) -> None:
        """Write what the engine replies to the member. The answer to a PING alone waits for a call."""
        out = self.engine.out
        if len(out) > 1 or out[0][:HEADER_SIZE] != _PING_ANSWER_HEADER:
            self._flush_soon()
        elif not self._flushing_later:
            self._flushing_later = True
            self._loop.call_later(PING_ANSWER_SECONDS, self._flush_delayed)

    def _flush_delayed(self) -> None:
        self._flushing_later = False
        self._flush()

    def _flush(self) -> None:
        self._new_calls = 0
        self._flushing = self._polled = False
        out = self.engine.out
        if out and self._transport is not None and not self._transport.is_closing():
            self._transport.write(b"".join(out))
        out.clear()

    def _watch_silence(self) -> None:
        self._heard_at = self._loop.time()
        self._timer = self._loop.call_later(self._options.keepalive_seconds, self._check_silence)

    def _check_silence(self) -> None:
        """Send a PING if the member was silent since a call, also if the call was given up meanwhile.

        Otherwise the client would send each call to a connection that has died in silence.
        """
        self._timer = None
        now = self._loop.time()
        silent_at = self._heard_at + self._options.keepalive_seconds
        if silent_at <= now:
            self._asked_at = now
            self.engine.ping()
            self._flush_soon()
            self._timer = self._loop.call_later(self._options.keepalive_timeout_seconds, self._check_response)
        elif self.engine.calls or self._options.keepalive_without_calls:
            self._timer = self._loop.call_at(silent_at, self._check_silence)

    def _check_response(self) -> None:
        """Close the connection if the member has not answered the PING."""
        if self._heard_at >= self._asked_at:  # the clock of uvloop counts milliseconds
            self._check_silence()
        else:
            self._abort("the member does not respond")


@contextmanager
def _alerting(connected: socket.socket) -> Iterator[None]:
    """Send the alert "bad certificate" if the handshake in the block refuses the member's certificate.

    Event loops close their descriptor without sending it, so this needs a second one. Without the alert, the
    member could not tell this client from a load balancer's check, and would not count the failure.
    """
    spare = None
    if os.name != "nt":  # there the event loop shuts the connection down for all descriptors
        with suppress(OSError):  # the last descriptor is better spent on the connection itself
            spare = connected.dup()
    if spare is None:
        yield
        return
    with spare:
        _owner = forks.OwnSocket(spare.fileno())  # it acts for as long as it is referred to
        try:
            yield
        except ssl.SSLCertVerificationError:
            with suppress(OSError):
                spare.send(_BAD_CERTIFICATE_ALERT)
            raise
