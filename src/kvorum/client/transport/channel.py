"""Calls to any member of a cluster: the choice of a connection, deadlines, and safe retries.

The client connects to all endpoints and gives each in turn a call. It prefers others to a member that has
just failed. A call is repeated only if that cannot execute it twice: when the member has certainly not
handled it, or when it only reads. ``slow_read.py`` handles reads at a member that hangs.

A member that has failed must pass a health check (``health.py``) before it gets calls again, unless there is
no better one. After a timeout all members must, because the fault may be at the leader or in the network.

A lasting error of one member (``member_errors.py``) keeps its code once all endpoints have refused. Until
then, its code is UNAVAILABLE, so that watches, renewals and recipes continue as they do in an outage.

With ``one_cluster``, a call that names no member goes only to a connection that ``clusters.py`` allows.

A pool for many users keeps to one member instead (``one_member``), so that no read is older than the one
before. It changes the member only when that one fails.
"""

import asyncio
import os
import ssl
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any, Final, final

from kvorum.client import limits
from kvorum.client.address import Address, parse_address
from kvorum.client.errors import EtcdError, RequestTooLargeError, UnavailableError, error_of, is_temporary
from kvorum.client.hints import hints
from kvorum.client.member_errors import MemberState, is_lasting, state_of, was_not_executed
from kvorum.client.transport.calls import ClientStream, SingleCall
from kvorum.client.transport.clusters import MIXED_CLUSTERS, ClusterCheck
from kvorum.client.transport.connection import ConnectionOptions, MemberConnection, TlsRequiredError
from kvorum.client.transport.deadlines import Deadlines, retry_seconds
from kvorum.client.transport.ends import is_unavailable
from kvorum.client.transport.health import REQUIRE_LEADER, health_check
from kvorum.client.transport.slow_read import Sent, SlowRead, patience_seconds
from kvorum.errors import (
    CANCELLED,
    DEADLINE_EXCEEDED,
    ERR_NO_LEADER,
    INTERNAL,
    OK,
    UNAVAILABLE,
)
from kvorum.net.http2.client import End
from kvorum.runtime.backoff import backoff

_KV: Final = "/etcdserverpb.KV/"
_TXN: Final = "/etcdserverpb.KV/Txn"
"""Transactions are never cancelled at the member, because etcd 3.5.0 to 3.5.4 panics at that if the
transaction only reads (etcd issue 14110). A connection that ends has the same effect, so recipes read with
ranges."""
_RANGE: Final = "/etcdserverpb.KV/Range"
_LOGIN: Final = "/etcdserverpb.Auth/Authenticate"
"""A login is cancelled when another member has answered sooner. So its own member may be dead."""
_WAITING: Final = frozenset(("/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign"))
"""Calls that wait for other clients without a limit. They count as streams of their connection."""
_PROPOSAL_DROPPED: Final = "raft proposal dropped"
"""The error of a leader of etcd that hands over to another member. Its code is UNKNOWN, and the request is in
no log. The call is repeated at the same member: a follower would forward it, and get no answer."""
_EXCEEDED: Final = End(DEADLINE_EXCEEDED, "context deadline exceeded")
"""The end of a call at the client's own deadline."""

type Router = Callable[[MemberConnection], Awaitable[MemberConnection]]
"""Returns the connection for a call: the one that the pool has chosen, or a further one to its member."""


@final
class _Endpoint:
    """One endpoint: its connection, or why it has none."""

    def __init__(self, address: Address) -> None:
        self.address: Final = address
        self.connection: MemberConnection | None = None
        self.connecting: asyncio.Task[None] | None = None
        self.failures = 0
        self.retry_at = 0.0
        """When to connect again (loop time)."""
        self.opened_at = 0.0
        self.alone_until = inf
        """Until when a pool that keeps to one member waits for this connection, and tries no other."""
        self.avoid_until = 0.0
        """Until when other members are preferred."""
        self.suspect = False
        """Whether other members are preferred beyond that time, until this one passes a health check."""
        self.check_at = 0.0
        """The earliest time of the next such check."""
        self.has_lasting_error = False
        """Whether the member has reported such an error since it last passed a check."""
        self.refuses_streams_until = 0.0
        self.problem = ""
        self.wrong_tls = False
        """Whether the settings for TLS have never fitted the member. Waiting does not help then."""

    def usable(self) -> MemberConnection | None:
        """Return the connection if it accepts calls."""
        connection = self.connection
        return connection if connection is not None and connection.usable else None

    def doubt(self) -> tuple[bool, bool, float]:
        """Return a rank for the case that all endpoints are avoided. The one that failed first is chosen.

        A member that has not yet answered the replacement of its connection comes last, because it may hang.
        One that has passed a health check comes first.
        """
        return self.connecting is not None, self.suspect, self.avoid_until


@final
class MemberPool:
    """The connections to a cluster's members. Use it within one event loop, and close it at the end.

    Args:
        addresses: The endpoints.
        options: How to connect.
        max_message_bytes: The longest message of a member.
        one_member: Whether all calls go to the same member until that fails.
        longest_wait_seconds: How long a call waits for a connection, if its own timeout is longer.
        fail_fast: Whether a call fails once each endpoint has refused one connection, as in grpcio.
        credentials: Returns the header field with the token for health checks.
        one_cluster: Whether calls fail while the endpoints belong to different clusters.
    """

    def __init__(
        self,
        addresses: Sequence[Address],
        options: ConnectionOptions,
        max_message_bytes: int = limits.MESSAGE_BYTES,
        *,
        one_member: bool = False,
        longest_wait_seconds: float = inf,
        fail_fast: bool = False,
        credentials: Callable[[], bytes] = bytes,
        one_cluster: bool = False,
    ) -> None:
        self._options: Final = options
        self._max_message_bytes: Final = max_message_bytes
        self.loop: Final = asyncio.get_running_loop()
        self._endpoints: Final = [_Endpoint(address) for address in addresses]
        self._others: Final[dict[Address, _Endpoint]] = {}
        """Members that were named in a call, and are no endpoints of the client."""
        self._retired: list[MemberConnection] = []
        """Connections that get no further calls, but may still have some."""
        self._one_member: Final = one_member
        self._longest_wait_seconds: Final = longest_wait_seconds
        self._fail_fast: Final = fail_fast
        self._credentials: Final = credentials
        self._checks: Final[dict[_Endpoint, asyncio.Task[None]]] = {}
        self.one_cluster = one_cluster
        self._clusters: Final = ClusterCheck(self._connections, self._attempts, self.connect_all)
        self._hold_until = 0.0
        """Until when calls wait for the health checks that follow a timeout."""
        self._deadlines: Final = Deadlines(self.loop, _exceed)
        self._patience: Final = Deadlines(self.loop, self._ask_others)
        self._last = 0
        """The index of the endpoint that got the last call."""
        self._closed = False

    async def close(self) -> None:
        """Close all connections, and wait until they have ended. Their calls end with an error."""
        for connection in self.close_nowait():
            await connection.wait_closed()

    def close_nowait(self) -> list[MemberConnection]:
        """Close all connections without waiting, and return them."""
        self._closed = True
        self._clusters.close()
        for check in self._checks.values():
            check.cancel()
        connections = [*self._retired]
        for endpoint in (*self._endpoints, *self._others.values()):
            if endpoint.connecting is not None:
                endpoint.connecting.cancel()
            if endpoint.connection is not None:
                connections.append(endpoint.connection)
        for connection in connections:
            connection.close("the client was closed")
        return connections

    @property
    def last_address(self) -> Address:
        """The endpoint that got the last call."""
        return self._endpoints[self._last].address

    @property
    def addresses(self) -> Sequence[Address]:
        return [endpoint.address for endpoint in self._endpoints]

    def replace(self, addresses: Sequence[Address]) -> None:
        """Use these endpoints for new calls, at least one. Open calls to other members continue."""
        assert addresses, "no endpoints"
        last = self.last_address
        former = {endpoint.address: endpoint for endpoint in self._endpoints}
        self._endpoints[:] = [
            former.pop(address) if address in former else _Endpoint(address) for address in addresses
        ]
        self._last = addresses.index(last) if last in addresses else 0
        for endpoint in former.values():
            if endpoint in self._checks:
                self._checks[endpoint].cancel()
            if endpoint.connecting is not None:
                endpoint.connecting.cancel()
            if endpoint.connection is not None:
                endpoint.connection.retire()
                self._keep(endpoint.connection)

    def prefer(self, address: Address) -> None:
        """Make a pool that keeps to one member change to this endpoint."""
        self._last = self.addresses.index(address)

    async def unary(
        self,
        path: str,
        request: bytes,
        *,
        metadata: bytes = b"",
        timeout_seconds: float | None = None,
        repeatable: bool = False,
        endpoint: str | None = None,
        route: Router | None = None,
    ) -> bytes | memoryview:
        """Make a call with a single response.

        Args:
            path: ``/etcdserverpb.KV/Range`` and the like.
            request: The serialized request.
            metadata: Header fields from ``encode_fields``.
            timeout_seconds: The longest time, or None for no limit.
            repeatable: Whether the call only reads, so that it may be retried on another member.
            endpoint: The member to call, or None for any.
            route: May choose another connection to the member.

        Raises:
            EtcdError: The call was refused, or no member has answered in time.
        """
        timeout_seconds = None if timeout_seconds == inf else timeout_seconds
        deadline = None if timeout_seconds is None else self.loop.time() + timeout_seconds
        elsewhere = endpoint is None and len(self._endpoints) > 1
        may_ask_others = elsewhere and repeatable and path == _RANGE and not self._one_member
        retries, most_retries = 0, limits.RETRIES if deadline is None else inf
        connection: MemberConnection | None = None
        refusers: list[Address] = []
        while True:
            if self._checks and endpoint is None:
                await self._wait_for_checks(deadline)
            while connection is None or not connection.usable or not (repeatable or connection.is_alive()):
                connection = await self._choose(endpoint, deadline, route)
            call = SingleCall(self.loop.create_future(), self._max_message_bytes)
            call.can_cancel = path != _TXN
            call.is_stream = path in _WAITING
            connection.start(call, path, metadata, request, last=True)
            sent_at = self.loop.time()
            slot = None if deadline is None else self._deadlines.add(call, connection, deadline)
            if may_ask_others:
                call.range_request = request, metadata
                call.patience_seconds = patience_seconds(timeout_seconds)
                patience_slot = self._patience.add(call, connection, sent_at + call.patience_seconds)
            try:
                end = await call.future
            except asyncio.CancelledError:
                connection.cancel(call)
                if path == _LOGIN:
                    self.avoid(connection)
                raise
            finally:
                if slot is not None:
                    self._deadlines.remove(call, slot)
                if may_ask_others:
                    self._patience.remove(call, patience_slot)
            if end.code == OK and call.answer is not None:
                return call.answer
            _check_messages(end, call, request)
            may_move = elsewhere and _may_move(path, metadata, end, repeatable)
            may_move = may_move and self._add_refuser(refusers, connection.address)
            if end.message == _PROPOSAL_DROPPED:
                end = End(UNAVAILABLE, end.message, unprocessed=True)
            else:
                self._note_error(connection, end, inf if call.is_stream else sent_at, named=bool(endpoint))
                connection = None
            end = End(UNAVAILABLE, end.message) if may_move else end
            retries += 1
            if retries > most_retries or not (may_move or self._may_retry(end, repeatable)):
                raise _error(end)
            await self._pause(retries, deadline, end)

    def _add_refuser(self, refusers: list[Address], address: Address) -> bool:
        """Note that an endpoint has refused a call. Return whether some endpoint has not done so yet."""
        refusers.append(address)
        return any(each not in refusers for each in self.addresses)

    def _note_error(self, connection: MemberConnection, end: End, sent_at: float, *, named: bool) -> None:
        """Avoid a member that has failed. If the call has waited for that error, begin health checks."""
        if is_lasting(end.message):
            self.avoid(connection, lasting=True)
            return
        if not (self._cannot_serve(end) or end.code == DEADLINE_EXCEEDED):
            return
        self.avoid(connection)
        now = self.loop.time()
        if named or now - sent_at < limits.SILENT_SECONDS or now < self._hold_until:
            return
        if self._one_member and connection.address != self.last_address:
            return  # the pool has left that member already, and must keep to the new one
        self._hold_until = now + limits.READ_PATIENCE_SECONDS
        for endpoint in self._endpoints:
            endpoint.suspect = True
            self._check_soon(endpoint, reconnect=True)

    def _cannot_serve(self, end: End) -> bool:
        """Return whether the member has failed. A pool for many users passes overload on to them instead."""
        if end is _EXCEEDED or (
            self._one_member
            and (end.message == _EXCEEDED.message or state_of(end.message) is MemberState.OVERLOADED)
        ):
            return end.code == UNAVAILABLE
        return is_temporary(end.code, end.message)

    def _may_retry(self, end: End, repeatable: bool) -> bool:
        """Return whether a failed call may be sent again, even to the same member."""
        return end.unprocessed or (repeatable and self._cannot_serve(end))

    def _stream_failed(self, connection: MemberConnection, end: End) -> End:
        """Avoid a member with a lasting error. Return an error that resumes the stream if others are left."""
        if not is_lasting(end.message):
            return end
        self.avoid(connection, lasting=True)
        now = self.loop.time()
        for endpoint in self._endpoints:
            if endpoint.address == connection.address:
                endpoint.refuses_streams_until = now + limits.AVOID_SECONDS
        all_refuse = all(now < endpoint.refuses_streams_until for endpoint in self._endpoints)
        return end if all_refuse else End(UNAVAILABLE, end.message)

    def _ask_others(self, call: SingleCall, connection: MemberConnection) -> None:
        """Let other members answer a read whose patience has ended."""
        SlowRead(connection, call, partial(self._read_elsewhere, *call.range_request), _is_answer)

    def _read_elsewhere(
        self, request: bytes, metadata: bytes, silent: Collection[MemberConnection]
    ) -> Sent | None:
        """Send a read to a member other than these, if one is connected."""
        for connection in silent:
            self.avoid(connection)
        self.connect_all()
        others = [each for each in self._connections() if each not in silent and self._is_confirmed(each)]
        usable = [endpoint for endpoint in self._endpoints if endpoint.connection in others]
        if not usable:
            return None
        endpoint = min(usable, key=lambda endpoint: (endpoint.suspect, endpoint.avoid_until))
        other, call = endpoint.connection, SingleCall(self.loop.create_future(), self._max_message_bytes)
        assert other is not None

        def avoid_if_failed(ended: asyncio.Future[End]) -> None:
            if not _is_answer(ended.result()):
                self.avoid(other)

        call.future.add_done_callback(avoid_if_failed)
        other.start(call, _RANGE, metadata, request, last=True)
        return other, call

    async def stream(
        self,
        path: str,
        *,
        metadata: bytes = b"",
        timeout_seconds: float | None = None,
        endpoint: str | None = None,
        route: Router | None = None,
    ) -> ClientStream:
        """Open a stream to a member. ``timeout_seconds`` is for the connection, not for the stream.

        Raises:
            EtcdError: No member responds in time.
        """
        connection = await self.reach(endpoint, timeout_seconds, route)
        call = ClientStream(connection, self._max_message_bytes)
        if endpoint is None:
            call.on_error = self._stream_failed
        connection.start(call, path, metadata, None, last=False)
        return call

    async def reach(
        self, endpoint: str | None, timeout_seconds: float | None, route: Router | None = None
    ) -> MemberConnection:
        """Return a connection to ``endpoint``. If that is None, the pool chooses the member.

        Raises:
            EtcdError: No member responds in time.
        """
        deadline = None if timeout_seconds is None else self.loop.time() + timeout_seconds
        return await self._choose(endpoint, deadline, route)

    def avoid(self, connection: MemberConnection, *, lasting: bool = False) -> None:
        """Prefer other members for some seconds, and then until this one passes a health check."""
        for endpoint in self._endpoints:
            if endpoint.connection is (connection.main or connection):
                endpoint.avoid_until = self.loop.time() + limits.AVOID_SECONDS
                endpoint.has_lasting_error |= lasting
                if not endpoint.suspect:
                    endpoint.suspect, endpoint.check_at = True, endpoint.avoid_until

    def note_broken(self, stream: ClientStream) -> None:
        """Avoid the member of a stream that has failed, unless the stream may only have been idle."""
        if not stream.was_cut:
            self.avoid(stream.connection)

    def connect_all(self) -> None:
        """Connect again to the members that have no connection, so that a failover need not wait for that."""
        now = self.loop.time()
        for endpoint in self._endpoints:
            if endpoint.usable() is None:
                self._connect_soon(endpoint, now)

    def replace_connections(self, attempt_ended: Callable[[], None]) -> None:
        """Connect again to all members. Each connection stays in use until its replacement is ready."""
        now = self.loop.time()
        for endpoint in self._endpoints:
            self._connect_soon(endpoint, now)
            if endpoint.connecting is not None:
                endpoint.connecting.add_done_callback(lambda _: attempt_ended())

    def no_answer(self) -> UnavailableError:
        """Return the error for a call that was not sent, because no member has answered in time."""
        return _no_answer(self._endpoints)

    def no_login(self) -> UnavailableError:
        """Return the error for a call that was not sent, because the login has taken too long."""
        return _unprocessed(f"no member responds ({self.problems or 'authentication timed out'})")

    @property
    def problems(self) -> str:
        """The reason for each endpoint that cannot be connected: ``host:port: connection refused``."""
        return _problems(self._endpoints)

    # -- the cluster of the endpoints ----------------------------------------------------------------------

    def was_always_mixed(self, error: EtcdError) -> bool:
        """Return whether an error says that the endpoints differ, as they have from the beginning."""
        return MIXED_CLUSTERS in error.message and not self._clusters.has_agreed

    @property
    def _compares(self) -> bool:
        return self.one_cluster and len(self._endpoints) > 1

    def _connections(self) -> list[MemberConnection]:
        return [connection for endpoint in self._endpoints if (connection := endpoint.usable())]

    def _attempts(self) -> list[asyncio.Task[None]]:
        return [endpoint.connecting for endpoint in self._endpoints if endpoint.connecting is not None]

    def _is_confirmed(self, connection: MemberConnection) -> bool:
        return self._clusters.allows(connection) or not self._compares

    async def _confirmed(self, connection: MemberConnection, deadline: float | None) -> MemberConnection:
        """Return this connection once its cluster is confirmed, or another one if it is silent.

        Raises:
            EtcdError: The endpoints belong to different clusters, or no member responds in time.
        """
        latest = inf if deadline is None else deadline
        patience_seconds = min(limits.COMPARISON_SECONDS, (latest - self.loop.time()) / 4)
        while not self._is_confirmed(connection):
            if not await self._clusters.confirm(connection, patience_seconds, latest):
                self.avoid(connection)
                self.connect_all()
            elif connection.usable:
                break
            if self.loop.time() >= latest:
                raise self.no_answer()
            connection = await self._connect(None, deadline)
        return connection

    # -- health checks -------------------------------------------------------------------------------------

    def _check_soon(self, endpoint: _Endpoint, *, reconnect: bool = False) -> None:
        """Begin a health check, unless one is running."""
        if endpoint not in self._checks and not self._closed:
            task = self._checks[endpoint] = self.loop.create_task(self._check(endpoint, reconnect))
            task.add_done_callback(lambda _: self._checks.pop(endpoint))

    async def _check(self, endpoint: _Endpoint, reconnect: bool) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.HEALTH_CHECK_SECONDS):
                if await self._is_healthy(endpoint, reconnect):
                    endpoint.suspect = endpoint.has_lasting_error = False
                    return
        now = self.loop.time()
        endpoint.avoid_until = now + limits.AVOID_SECONDS
        endpoint.check_at = now + limits.HEALTH_CHECK_PAUSE_SECONDS

    async def _is_healthy(self, endpoint: _Endpoint, reconnect: bool) -> bool:
        """Return whether a member passes a check. With ``reconnect``, replace its connection if it is silent.

        A firewall may have forgotten the connection. The member may also just be slow, so the old connection
        stays until the new one is ready, and its calls continue.
        """
        if endpoint.usable() is None:
            self._connect_soon(endpoint, self.loop.time())
            if endpoint.connecting is not None:
                await asyncio.wait([endpoint.connecting])
        if (connection := endpoint.usable()) is None:
            return False
        with health_check(connection, self._credentials(), with_read=endpoint.has_lasting_error) as status:
            await asyncio.wait([status], timeout=limits.HEAD_START_SECONDS)
            if reconnect and not status.done() and connection.silent_seconds >= limits.SILENT_SECONDS:
                self._connect_soon(endpoint, self.loop.time())
                if endpoint.connecting is not None:
                    either: list[asyncio.Future[Any]] = [status, endpoint.connecting]
                    await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            if endpoint.connection is connection:
                return _is_answer(await status)
        return await self._is_healthy(endpoint, reconnect=False)

    async def _wait_for_checks(self, deadline: float | None) -> None:
        """Delay a call until some member has passed its check, but leave it most of its timeout."""
        now = self.loop.time()
        until = min(self._hold_until, inf if deadline is None else now + (deadline - now) / 4)
        while self._checks and now < until and all(endpoint.suspect for endpoint in self._endpoints):
            checks = self._checks.values()
            await asyncio.wait(checks, timeout=until - now, return_when=asyncio.FIRST_COMPLETED)
            now = self.loop.time()

    # -- the choice ----------------------------------------------------------------------------------------

    async def _choose(
        self, name: str | None, deadline: float | None, route: Router | None = None
    ) -> MemberConnection:
        """Return the connection for a call. Raises as ``_connect`` and ``_confirmed``."""
        while route is not None:
            if (routed := await route(await self._choose(name, deadline))).usable:
                return routed
        if name is not None:
            return await self._connect(name, deadline)
        connection = self._pick() or await self._connect(None, deadline)
        return connection if self._is_confirmed(connection) else await self._confirmed(connection, deadline)

    def _pick(self) -> MemberConnection | None:
        """Return the next usable connection, or None. Endpoints without one are connected meanwhile."""
        endpoints = self._endpoints
        if len(endpoints) == 1 and (connection := endpoints[0].usable()) is not None:
            return connection
        now = self.loop.time()
        first = self._last if self._one_member else self._last + 1
        avoided = None
        for number in range(first, first + len(endpoints)):
            at = number % len(endpoints)
            endpoint = endpoints[at]
            connection = endpoint.usable()
            if endpoint.suspect and endpoint.check_at <= now and connection is not None:
                self._check_soon(endpoint)
            if connection is None:
                self._connect_soon(endpoint, now)
                connects = endpoint.connection is None or endpoint.connection.full
                if self._one_member and connects and not endpoint.failures and now < endpoint.alone_until:
                    return None  # the others are not needed unless this attempt fails or is slow
            elif endpoint.avoid_until <= now and endpoint.connecting is None and not endpoint.suspect:
                self._last = at
                return connection
            elif avoided is None or endpoint.doubt() < endpoints[avoided].doubt():
                avoided = at
        if avoided is None:
            return None
        self._last = avoided
        return endpoints[avoided].connection

    async def _connect(self, name: str | None, deadline: float | None) -> MemberConnection:
        """Wait until an endpoint is connected.

        Raises:
            UnavailableError: None is connected at the deadline, or the settings for TLS fit none.
            EtcdError: The client was closed. The code is not UNAVAILABLE, so that watches end.
        """
        endpoints = self._endpoints if name is None else [self._named(name)]
        latest = self.loop.time() + self._longest_wait_seconds
        latest = latest if deadline is None else min(latest, deadline)
        for endpoint in endpoints:
            if endpoint.retry_at > latest or endpoint.wrong_tls or self._fail_fast:
                endpoint.retry_at = 0.0  # the call does not wait for the end of the pause
        failures = {endpoint: endpoint.failures for endpoint in endpoints}
        while True:
            if self._closed:
                raise EtcdError(CANCELLED, "the client was closed")
            now = self.loop.time()
            connection = self._pick() if name is None else endpoints[0].usable()
            if connection is not None:
                return connection
            if name is not None:
                self._connect_soon(endpoints[0], now)
            if now >= latest or all(
                (endpoint.wrong_tls and endpoint.connecting is None)
                or (self._fail_fast and endpoint.failures > failures.get(endpoint, 0))
                for endpoint in endpoints
            ):
                raise _no_answer(endpoints)
            tasks = [endpoint.connecting for endpoint in endpoints if endpoint.connecting is not None]
            until = min(
                latest,
                now + 60,
                *(endpoint.retry_at for endpoint in endpoints if endpoint.retry_at > now),
                *(endpoint.alone_until for endpoint in endpoints if endpoint.alone_until > now),
            )
            if tasks:
                await asyncio.wait(tasks, timeout=max(0, until - now), return_when=asyncio.FIRST_COMPLETED)
            else:
                await asyncio.sleep(max(0, until - now))

    def _named(self, name: str) -> _Endpoint:
        """Return the endpoint of a member that a call names."""
        address = parse_address(name)
        for endpoint in self._endpoints:
            if endpoint.address == address:
                return endpoint
        return self._others.setdefault(address, _Endpoint(address))

    def _connect_soon(self, endpoint: _Endpoint, now: float) -> None:
        """Start to connect to an endpoint, unless that has just failed, or the server has hung up at once."""
        former = endpoint.connection
        if former is not None and former.engine.draining and not former.engine.seen_answer:
            endpoint.retry_at = max(endpoint.retry_at, endpoint.opened_at + limits.FIRST_RETRY_SECONDS)
            endpoint.problem = endpoint.problem or former.engine.failure
        if endpoint.connecting is None and endpoint.retry_at <= now and not self._closed:
            endpoint.alone_until = now + limits.HEAD_START_SECONDS if self._fail_fast else inf
            task = self.loop.create_task(self._open(endpoint))
            if not task.done():  # an eager task may have failed already
                endpoint.connecting = task

    async def _open(self, endpoint: _Endpoint) -> None:
        try:
            former = endpoint.connection
            endpoint.connection = await MemberConnection.open(endpoint.address, self._options)
            if former is not None:  # it is full or silent, or the member stops. Its watches continue.
                former.retire()
                self._keep(former)
            if self._compares and endpoint in self._endpoints:
                self._clusters.ask(endpoint.connection)
            endpoint.opened_at = self.loop.time()
            endpoint.failures = 0
            endpoint.problem = ""
            endpoint.wrong_tls = False
        except (OSError, ValueError) as error:  # the second: this cannot be a host's name
            endpoint.problem = _reason(error)
            if endpoint.connection is None:
                endpoint.wrong_tls = isinstance(error, ssl.SSLCertVerificationError | TlsRequiredError)
            pause = backoff(endpoint.failures, limits.FIRST_RETRY_SECONDS, limits.LONGEST_RETRY_SECONDS)
            endpoint.failures += 1
            endpoint.retry_at = self.loop.time() + pause
        finally:
            endpoint.connecting = None

    def _keep(self, connection: MemberConnection) -> None:
        """Remember a connection that gets no further calls, for ``close``."""
        self._retired = [former for former in (*self._retired, connection) if not former.closed]

    async def _pause(self, retries: int, deadline: float | None, end: End) -> None:
        """Wait before a call is repeated, once all members have had it. Raise its error at the deadline."""
        if retries < len(self._endpoints):
            return
        seconds = retry_seconds(retries)
        if deadline is not None and self.loop.time() + seconds >= deadline:
            raise _error(end)
        await asyncio.sleep(seconds)


def _exceed(call: SingleCall, connection: MemberConnection) -> None:
    """End a call at its deadline."""
    connection.cancel(call)
    call.ended(_EXCEEDED)


def _check_messages(end: End, call: SingleCall, request: bytes) -> None:
    """Raise EtcdError if a call has succeeded without a response, or its request was too large to read."""
    if end.code == OK:
        raise EtcdError(INTERNAL, "the member ended the call without a message")
    too_large = f"grpc: received message larger than max ({len(request)} "
    if end.message.startswith(too_large) and not call.need:  # a large answer has the same text
        raise RequestTooLargeError(end.code, end.message)


def _may_move(path: str, metadata: bytes, end: End, repeatable: bool) -> bool:
    """Return whether a member has refused a call that each of the other members may get."""
    if repeatable:
        return is_lasting(end.message)
    if end.message == ERR_NO_LEADER.message:  # a member checks this header before it proposes the write
        return path.startswith(_KV) and REQUIRE_LEADER in metadata
    return was_not_executed(path, end.message)


def _is_answer(end: End) -> bool:
    """Return whether another member would end a read in the same way."""
    return not (end.unprocessed or is_unavailable(end.code, end.message) or is_lasting(end.message))


def _problems(endpoints: Sequence[_Endpoint]) -> str:
    return ", ".join(f"{endpoint.address}: {endpoint.problem}" for endpoint in endpoints if endpoint.problem)


def _no_answer(endpoints: Sequence[_Endpoint]) -> UnavailableError:
    known = hints(endpoint.address for endpoint in endpoints)
    return _unprocessed(f"no member responds ({_problems(endpoints) or 'no connection in time'}){known}")


def _reason(error: OSError | ValueError) -> str:
    """Return why a connection failed.

    The texts of asyncio repeat the address, so the system's are used. Windows has none for errors of sockets.
    """
    if isinstance(error, ValueError) and not isinstance(error, OSError):
        return "this is not a host name"
    if isinstance(error, ssl.SSLError) or error.errno is None or error.errno <= 0 or os.name == "nt":
        return (error.strerror or str(error) or "the member has closed the connection").lower()
    return os.strerror(error.errno).lower()


def _error(end: End) -> EtcdError:
    return _unprocessed(end.message) if end.unprocessed else error_of(end.code, end.message)


def _unprocessed(message: str) -> UnavailableError:
    error = UnavailableError(UNAVAILABLE, message)
    error.unprocessed = True
    return error
