"""The server side of TLS handshakes: their order, their bounds, and the checks of certificates.

A new connection passes three stages before the protocol above TLS sees it:

1. *Hello*: the bytes are buffered until the ClientHello is complete (``client_hello.py``). No TLS state
   exists yet.
2. *Handshake*: a few handshakes continue or begin in each turn of the event loop. So requests continue while
   thousands of clients reconnect.
3. *Check*: the names, addresses and revocation of the verified certificate are checked.

One time limit covers all three stages. A client that is dropped backs off for seconds, so a burst of them
must wait instead: complete hellos in a queue, and behind those, new connections in the kernel's backlog. Only
a connection that keeps the member waiting is dropped to make room. Every refusal is one line of the log, with
etcd's message and fields.

Source of behaviour: etcd ``client/pkg/transport/listener_tls.go`` and ``server/embed/config_logging.go``. The
time limit is that of the fix for GHSA-6vch-q96h-7gc3.

A member with little CPU time must not spend it all on handshakes that time out. It therefore skips clients
that have disconnected while they waited, and finishes the handshakes that it has begun before it answers many
new ones.
"""

import asyncio
import ssl
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from itertools import islice
from math import inf
from typing import Final, cast, final

from kvorum.base import limits
from kvorum.base.golang import quote
from kvorum.base.host_port import split_host_port
from kvorum.base.urls import UNIX_CLIENT, format_remote_address
from kvorum.net.connection_limit import SILENT_BYTES
from kvorum.net.tls.certificate import Certificate
from kvorum.net.tls.certificate_policy import (
    NameRefusedError,
    address_refusal,
    name_refusal,
    shown_certificates,
)
from kvorum.net.tls.channel import Channel, TooLargeHandshakeError
from kvorum.net.tls.client_hello import NotTlsError, is_whole, parse
from kvorum.net.tls.contexts import ServerContext, check_pairs, server_context
from kvorum.net.tls.expiry.connected_clients import ConnectedClients
from kvorum.net.tls.go_error_texts import NO_CERTIFICATE, explain, refusal_kind
from kvorum.net.tls.identity import CERTIFICATE_NAME, EXTRA_INFO
from kvorum.net.tls.info import TlsInfo
from kvorum.net.tls.revocation import RevocationList
from kvorum.net.tls.transport import TlsTransport
from kvorum.runtime.system.changing_files import FileSource
from kvorum.runtime.tasks import lanes
from kvorum.telemetry.closed_connections import PROBE_MARK, Refusals, count_closed
from kvorum.telemetry.logging import Logger

_TIMEOUTS_AT_ONCE: Final = 32
"""Refusing so many connections takes a few milliseconds, with their lines in the log."""
_WAITING_HELLOS: Final = 128
"""While so many wait, the listener accepts nothing. The time limit does not run in the kernel's backlog."""
_HELLO_BATCH: Final = 128
"""Hellos that may overtake a begun handshake. Their clients then compute while the member does."""
_HELLO_BATCH_SECONDS: Final = 0.25
"""For how long they may. With little CPU time, a whole batch would outlast the clients' timeouts."""
_STALLED_SECONDS: Final = 3.0
"""A handshake that has taken so long must give its place to a waiting one."""
_TOO_MANY: Final = "too many handshakes"
_TLS_1_3: Final = 0x304
_BYTES_WITHOUT_REQUEST: Final = 134
"""The most that a client of TLS 1.3 sends after its hello if it has neither a certificate nor a request:
ChangeCipherSpec (6), an empty Certificate (30), Finished (74) and close_notify (24)."""


@final
class ServerTls:
    """The certificate and rules of a listener. `load` creates one from files.

    The revocation list is reloaded on its own, so that it also changes while a renewal is half done.
    """

    def __init__(
        self,
        info: TlsInfo,
        context: FileSource[ssl.SSLContext],
        *,
        check_addresses: bool,
        log: Logger | None = None,
    ) -> None:
        self.info: Final = info
        self._log: Final = log
        self.context: Final = context
        self.revoked: Final = FileSource((info.crl_file,), self._load_revoked, self._keep_revoked)
        self.connected: Final = ConnectedClients()
        self.check_addresses: Final = check_addresses
        """Whether a client's certificate must be valid for the client's address (on the peer port)."""
        self.advice: Callable[[bytes], bytes] = lambda _: b""
        """Returns further text for the refusal of a request in plain HTTP."""
        self._open: Final[dict[asyncio.Transport, tuple[Certificate, ...]]] = {}

    def admit(
        self, transport: asyncio.Transport, shown: tuple[Certificate, ...], host: str
    ) -> Callable[[], None] | None:
        """Record a connection with the certificates that it has shown. Returns what to call at its end."""
        uncount = self.connected.add(shown, host)
        if not self.info.crl_file:
            return uncount
        self._open[transport] = shown

        def forget() -> None:
            del self._open[transport]
            if uncount is not None:
                uncount()

        return forget

    def close_revoked(self) -> None:
        for transport, shown in list(self._open.items()):
            if self.revoked.latest.revocation(shown):
                transport.abort()

    def _load_revoked(self) -> RevocationList:
        return RevocationList.load(self.info.crl_file) if self.info.crl_file else RevocationList(frozenset())

    def _keep_revoked(self, error: Exception) -> None:
        self.revoked.latest.problem = str(error)
        if self._log is not None:
            self._log.warn("failed to reload the revocation list; keeping the old one", error=error)

    @staticmethod
    def load(info: TlsInfo, log: Logger, *, check_addresses: bool = False) -> ServerTls:
        """Load the files, and reload them when they change. Raises TlsError if they cannot be used."""
        check_pairs(info)

        def failed(error: Exception) -> None:
            log.warn("failed to create peer certificate", cert_file=info.cert_file, key_file=info.key_file,
                     error=error)  # fmt: skip

        files = (info.cert_file, info.key_file, info.trusted_ca_file)
        check = check_addresses and not info.skip_client_san_verify
        return ServerTls(
            info, FileSource(files, lambda: server_context(info), failed), check_addresses=check, log=log
        )


@final
class HandshakeQueue:
    """The connections of one listener whose handshake is not complete.

    Invariant: ``pending`` contains them by age, and each is in one of ``_silent``, ``_hellos`` and
    ``_begun``. A connection leaves exactly once, by `remove`.
    """

    def __init__(
        self,
        tls: ServerTls,
        log: Logger,
        make_protocol: Callable[[], asyncio.Protocol],
        *,
        on_room: Callable[[], None],
        silent_bound: int,
        refusals: Refusals,
        for_peers: bool = False,
        bound: int = limits.MAX_TLS_HANDSHAKES,
        seconds: float = limits.TLS_HANDSHAKE_SECONDS,
    ) -> None:
        """Create an empty queue.

        Args:
            make_protocol: returns the protocol for a connection whose handshake is complete.
            on_room: called when `has_room` becomes true.
            silent_bound: the largest number of connections without a complete hello.
            refusals: counts the refused connections, except for those of probes.
            for_peers: whether other members connect here. The log line of a refusal says so.
            bound: the largest number of handshakes that have begun.
            seconds: how long a connection may be pending.
        """
        self.tls: Final = tls
        self.log: Final = log
        self.refusals: Final = refusals
        self.make_protocol: Final = make_protocol
        self.pending: Final[dict[PendingHandshake, None]] = {}
        self.endpoint: Final = "peer" if for_peers else "client"
        self.refused = 0
        """The number of refused connections."""
        self._bound: Final = bound
        self._seconds: Final = seconds
        self._on_room: Final = on_room
        self._silent_bound: Final = silent_bound
        self._silent: Final[dict[PendingHandshake, None]] = {}
        self._hellos: Final[dict[PendingHandshake, None]] = {}
        self._begun: Final[dict[PendingHandshake, float]] = {}
        """The handshakes with TLS state, and from when on each counts as stalled."""
        self._ready: Final[deque[PendingHandshake]] = deque()
        """Those of them that have received more bytes."""
        self._batched = 0
        """The number of steps since ``_ready`` was empty."""
        self._batch_ends_at = 0.0
        self._stall_timer: asyncio.TimerHandle | None = None
        self._is_reloading = False
        self._sweeper: asyncio.TimerHandle | None = None
        self._tasks: Final[set[asyncio.Task[None]]] = set()

    def close(self) -> None:
        """Drop all pending connections."""
        for handshake in list(self.pending):
            handshake.evict()
        for task in self._tasks:
            task.cancel()
        for timer in (self._sweeper, self._stall_timer):
            if timer is not None:
                timer.cancel()
        self._sweeper = self._stall_timer = None

    @property
    def has_room(self) -> bool:
        """Whether the listener may accept further connections."""
        return len(self._hellos) < _WAITING_HELLOS

    def add(self, handshake: PendingHandshake) -> None:
        """Add a new connection. If too many have sent no hello, refuse the oldest of those."""
        self.pending[handshake] = self._silent[handshake] = None
        if len(self._silent) > self._silent_bound:
            count_closed("tls_handshakes")
            next(iter(self._silent)).refuse(_TOO_MANY)
        if self._sweeper is None:
            loop = asyncio.get_running_loop()
            self._sweeper = loop.call_later(self._seconds, self._sweep, loop)

    def remove(self, handshake: PendingHandshake) -> None:
        """Remove a pending connection, and give its place to the next one."""
        del self.pending[handshake]
        self._silent.pop(handshake, None)
        self._begun.pop(handshake, None)
        if handshake in self._hellos:
            self._remove_hello(handshake)
        elif self._hellos:
            self._proceed_soon()

    def can_proceed(self, handshake: PendingHandshake) -> None:
        """Schedule the next step of a handshake: its ClientHello is complete, or more bytes have arrived."""
        if handshake in self._begun:
            if not self._ready:
                self._batch_ends_at = asyncio.get_running_loop().time() + _HELLO_BATCH_SECONDS
            self._ready.append(handshake)
        else:
            self._silent.pop(handshake, None)
            self._hellos[handshake] = None
        self._proceed_soon()

    def quiet_since(self, handshake: PendingHandshake) -> float:
        """Return since when a connection has been silent or counts as stalled, or infinity."""
        if handshake in self._silent:
            return handshake.since - handshake.queued_seconds
        return self._begun.get(handshake, inf)

    def spawn(self, work: Coroutine[object, object, None]) -> asyncio.Task[None]:
        """Start a task, and keep a reference to it until it is done."""
        self._tasks.add(task := asyncio.create_task(work))
        task.add_done_callback(self._tasks.discard)
        return task

    def _proceed_soon(self) -> None:
        if not self._is_reloading:
            lanes().handshakes.later(self, self._proceed)

    def _proceed(self) -> bool:
        """Proceed with one handshake. If the certificate files are due for a check, do that first."""
        if self.tls.context.is_due or self.tls.revoked.is_due:
            self._is_reloading = True
            self.spawn(self._reload_files())
            return False
        handshake = self._next()
        if handshake is None:
            return False
        handshake.proceed()
        return bool(self._ready or self._hellos)

    def _next(self) -> PendingHandshake | None:
        """Return whose turn it is. After a batch of hellos, all handshakes that have begun go first."""
        self._batched = self._batched + 1 if self._ready else 0
        loop = asyncio.get_running_loop()
        is_in_batch = self._batched <= _HELLO_BATCH and loop.time() < self._batch_ends_at
        is_batching = self._hellos and is_in_batch and len(self._begun) < self._bound
        while self._ready and not is_batching:
            handshake = self._ready.popleft()
            if handshake in self.pending:
                return handshake
        if not self._hellos or not self._make_place(loop):
            return None
        handshake = next(iter(self._hellos))
        self._remove_hello(handshake)
        self._begun[handshake] = loop.time() + _STALLED_SECONDS
        return handshake

    def _make_place(self, loop: asyncio.AbstractEventLoop) -> bool:
        """Return whether a handshake may begin, if need be in place of a stalled one. If not, retry later."""
        if len(self._begun) < self._bound:
            return True
        oldest, stalled_at = next(iter(self._begun.items()))
        if stalled_at <= loop.time():
            count_closed("tls_handshakes")
            oldest.refuse(_TOO_MANY)
            return True
        if self._stall_timer is not None:
            self._stall_timer.cancel()
        self._stall_timer = loop.call_at(stalled_at, self._proceed_soon)
        return False

    def _remove_hello(self, handshake: PendingHandshake) -> None:
        del self._hellos[handshake]
        if len(self._hellos) == _WAITING_HELLOS - 1:
            self._on_room()

    async def _reload_files(self) -> None:
        await asyncio.gather(self.tls.context.fresh(), self.tls.revoked.fresh())
        self._is_reloading = False
        if self._proceed():
            self._proceed_soon()

    def _sweep(self, loop: asyncio.AbstractEventLoop) -> None:
        """Refuse the connections whose time is over, and schedule the next sweep."""
        self._sweeper = None
        now = loop.time()
        for oldest in list(islice(self.pending, _TIMEOUTS_AT_ONCE)):
            if oldest.since + self._seconds <= now:
                oldest.time_out()
        if self.pending:
            self._sweeper = loop.call_at(next(iter(self.pending)).since + self._seconds, self._sweep, loop)


@final
class PendingHandshake(asyncio.Protocol):
    """A connection whose handshake is not complete."""

    __slots__ = (
        "_address", "_address_check", "_allow_plain", "_buffer", "_certificates", "_channel",
        "_hello", "_later_bytes", "_may_be_check", "_queue", "_transport",
        "_transport_ready", "queued_seconds", "setting_up", "since",
    )  # fmt: skip

    def __init__(
        self,
        queue: HandshakeQueue,
        transport_ready: Callable[[PendingHandshake], None],
        *,
        plain: bool = False,
    ) -> None:
        """With ``plain``, connections without TLS are accepted as well."""
        self._allow_plain: Final = plain
        self._queue: Final = queue
        self._transport_ready: Final = transport_ready
        self.setting_up: asyncio.Task[None] | None = None
        """The listener's task that creates the transport."""
        self.since = 0.0
        self.queued_seconds = 0.0
        """How long it was silent in the kernel's queue."""
        self._transport: asyncio.Transport | None = None
        self._address = ""
        self._buffer = b""
        self._hello = b""
        self._later_bytes = 0
        """The number of bytes after the hello."""
        self._may_be_check = False
        """Whether it was refused for lack of a certificate, and stays until it sends a request or leaves."""
        self._channel: Channel | None = None
        self._certificates: tuple[Certificate, ...] = ()
        self._address_check: asyncio.Task[None] | None = None

    # --- what the transport calls -----------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._address = format_remote_address(transport.get_extra_info("peername"))
        self.since = asyncio.get_running_loop().time()
        self._transport_ready(self)
        self._queue.add(self)

    def data_received(self, data: bytes) -> None:
        """Buffer the ClientHello, or continue the handshake."""
        if self not in self._queue.pending:
            return
        if self._channel is not None:
            self._later_bytes += len(data)
        if self._may_be_check:
            self._count_if_client()
            return
        self._buffer += data
        if self._channel is not None:
            self._wait_for_turn()
            return
        try:
            is_complete = is_whole(self._buffer)
        except NotTlsError as error:
            if self._allow_plain:
                self._accept_plain()
            else:
                if error.answer:
                    self._count("plain_text", "")
                self.refuse(str(error), error.answer and error.answer + self._queue.tls.advice(self._buffer))
            return
        if len(self._buffer) > limits.TLS_HANDSHAKE_BYTES:
            count_closed("tls_handshake_size")
            self.refuse(f"tls: {len(self._buffer)} bytes before the handshake")
        elif is_complete:
            self._queue.can_proceed(self)  # reading continues, to notice a client that gives up meanwhile

    def eof_received(self) -> bool:
        self.refuse("EOF", by_client=True)
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        if exc is not None:
            self.refuse(f"read tcp {self.endpoints()}: {explain(exc, server_side=True)}", by_client=True)
        else:
            self.refuse("EOF", by_client=True)
        self._transport = None
        if self._channel is not None:
            self._channel.leave_cache()

    # --- what the queue calls -------------------------------------------------------------------------

    def proceed(self) -> None:
        """Begin or continue the TLS handshake, send its output, and read on."""
        transport = self._transport
        if transport is None or transport.is_closing():
            return
        if self._channel is None:
            self._channel = Channel(self._queue.tls.context.latest, server_side=True)
            self._hello = self._buffer
        channel, data, self._buffer = self._channel, self._buffer, b""
        try:
            transport.resume_reading()
        except RuntimeError:  # uvloop has closed it after a failed write, and reports that in the next turn
            return
        try:
            is_done = channel.handshake(data)
        except ssl.SSLError as error:
            if isinstance(error, TooLargeHandshakeError):
                count_closed("tls_handshake_size")
            if isinstance(error, NameRefusedError):
                self._certificates = (error.certificate,)
            self._fail(error, transport, channel.take_output())
            return
        except OSError as error:
            self.refuse(str(error))
            return
        output = channel.take_output()
        if output:
            transport.write(output)
        if is_done and not transport.is_closing():  # the write may have failed
            self._check_certificate(channel, transport)

    def refuse(self, reason: str, answer: bytes = b"", *, by_client: bool = False) -> None:
        """Refuse and log the connection. ``answer`` is sent to the client first.

        ``by_client`` says that the client has closed or reset it. Before the first byte, that is a load
        balancer's TCP check, which deserves no warning.
        """
        if not self._leave():
            return
        if not self._may_be_check:
            self._count(refusal_kind(reason), reason)
            self._log_refusal(reason, by_client=by_client)
        if self._transport is not None:
            if answer:
                self._transport.write(answer)
            self._transport.close()

    def _log_refusal(self, reason: str, *, by_client: bool = False) -> None:
        self._queue.refused += 1
        fields: dict[str, object] = {
            "remote-addr": self._address,
            "server-name": parse(self._hello or self._buffer).server_name,
        }
        if self._certificates:
            fields["ip-addresses"] = list(self._certificates[0].addresses)
            fields["dns-names"] = list(self._certificates[0].dns_names)
        message = f"rejected connection on {self._queue.endpoint} endpoint"
        is_check = by_client and not self._hello and not self._buffer
        log = self._queue.log.debug if is_check else self._queue.log.warn
        log(message, fields | {"error": reason})

    def time_out(self) -> None:
        """Refuse the connection, unless it may be a client without TLS that has connected early."""
        if self._allow_plain and not self._hello and not self._buffer:
            self._accept_plain()
        else:
            count_closed("tls_handshake_time")
            self.refuse(f"read tcp {self.endpoints()}: i/o timeout")

    def extra_info(self, name: str) -> object:
        return None if self._transport is None else self._transport.get_extra_info(name)

    def quiet_since(self) -> float:
        """Return since when the server has only waited for the client, or infinity."""
        return self._queue.quiet_since(self)

    def is_used(self) -> bool:
        return False

    def idle_bytes(self) -> int:
        return SILENT_BYTES + len(self._buffer)  # the queue bounds the handshakes that have begun

    def endpoints(self) -> str:
        """Return our address and the client's, as in Go's errors."""
        return f"{format_remote_address(self.extra_info('sockname'))}->{self._address}"

    def evict(self) -> None:
        """Cut the connection without logging it."""
        if self._leave() and self._transport is not None:
            self._transport.abort()

    # --- within -------------------------------------------------------------------------------------------

    def _fail(self, error: ssl.SSLError, transport: asyncio.Transport, alert: bytes) -> None:
        """Refuse the connection after a failed handshake.

        With TLS 1.3, a client sends its request before it learns that it lacks a certificate. Only that
        request tells it from a load balancer's check, so the connection stays pending until then.
        """
        hello = parse(self._hello)
        reason = explain(error, server_side=True, hello=hello)
        is_limited = self._queue.tls.context.latest.maximum_version == ssl.TLSVersion.TLSv1_2
        if reason != NO_CERTIFICATE or _TLS_1_3 not in hello.versions or is_limited:
            self.refuse(reason, alert)
            return
        self._may_be_check = True
        self._log_refusal(reason)
        with suppress(OSError, RuntimeError):  # the client has left, which the transport reports
            transport.write(alert)
            transport.write_eof()
        self._count_if_client()

    def _count_if_client(self) -> None:
        if self._later_bytes > _BYTES_WITHOUT_REQUEST:
            self._count("no_certificate", "")
            self.refuse(NO_CERTIFICATE)

    def _count(self, kind: str, detail: str) -> None:
        if kind and PROBE_MARK.encode() not in (self._hello or self._buffer):
            if self._certificates:
                detail = f"{detail}, for the certificate {quote(self._certificates[0].common_name)}"
            self._queue.refusals.count(kind, self._address, detail, port=self._queue.endpoint)

    def _wait_for_turn(self) -> None:
        """Read nothing more before the queue has handled what arrived."""
        if self._transport is not None:
            self._transport.pause_reading()
            self._queue.can_proceed(self)

    def _leave(self) -> bool:
        """Leave the queue. Returns False if the connection was not pending any more."""
        if self not in self._queue.pending:
            return False
        self._queue.remove(self)
        if self._address_check is not None:
            self._address_check.cancel()
        return True

    def _check_certificate(self, channel: Channel, transport: asyncio.Transport) -> None:
        """Check the client's certificate. A check that needs DNS runs as a task."""
        tls = self._queue.tls
        try:
            has_asked = channel.context.verify_mode != ssl.CERT_NONE
            certificates = shown_certificates(channel.session) if has_asked else ()
        except ValueError:
            self.refuse("x509: malformed certificate")
            return
        self._certificates = certificates
        refusal = name_refusal(tls.info, certificates[0]) if certificates else ""
        if refusal:  # a resumed session has no Certificate message, at which ``trust/`` refuses
            self.refuse(refusal)
        elif certificates and tls.check_addresses and self._address != UNIX_CLIENT:
            transport.pause_reading()
            host, _ = split_host_port(self._address)
            self._address_check = self._queue.spawn(self._check_address(certificates[0], host))
        else:
            self._accept()

    async def _check_address(self, certificate: Certificate, host: str) -> None:
        refusal = await address_refusal(certificate, host)
        self._address_check = None
        if self._transport is None:
            return
        if refusal:
            self.refuse(refusal)
        elif self in self._queue.pending:
            self._transport.resume_reading()
            self._accept()

    def _accept_plain(self) -> None:
        """Accept a connection without TLS, with the bytes received so far."""
        transport = self._transport
        if transport is not None and self._leave():
            protocol = self._queue.make_protocol()
            transport.set_protocol(protocol)
            protocol.connection_made(transport)
            protocol.data_received(self._buffer)

    def _accept(self) -> None:
        """Accept the connection, unless its certificate is revoked."""
        channel, transport = self._channel, self._transport
        assert channel is not None
        assert transport is not None
        if self._certificates:
            refusal = self._queue.tls.revoked.latest.revocation(self._certificates)
            if refusal:
                self.refuse(refusal)
                return
        self._leave()
        name = self._certificates[0].common_name if self._certificates else None
        names_user = isinstance(channel.context, ServerContext) and channel.context.names_users
        known = {EXTRA_INFO: name if names_user else None, CERTIFICATE_NAME: name}
        on_lost = self._queue.tls.admit(transport, self._certificates, self._address.rsplit(":", 1)[0])
        lane = lanes().priority if self._queue.endpoint == "peer" else lanes().input
        TlsTransport(transport, channel, known, lane, on_lost).start(self._queue.make_protocol())
