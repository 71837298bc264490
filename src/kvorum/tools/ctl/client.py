"""Calls to members, for commands that wait for the answers. The connections are those of ``kvorum.client``.

Like etcd's client, it tries all endpoints until one connects, and gives each call the whole
``--command-timeout``. A write that a member may have executed is never repeated.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Coroutine, Iterator
from contextlib import suppress
from functools import partial
from typing import Any, Final, final

from google.protobuf.message import Message

from kvorum.client.address import Address, parse_address
from kvorum.client.errors import EtcdError, UnavailableError
from kvorum.client.limits import MESSAGE_BYTES
from kvorum.client.security import Tls, context_of
from kvorum.client.threads.portal import Portal
from kvorum.client.transport.clusters import MIXED_CLUSTERS
from kvorum.client.transport.connection import ConnectionOptions
from kvorum.client.transport.failover_stream import FailoverStream
from kvorum.client.transport.session import ClientSession, ClientSettings, decode
from kvorum.errors import CANCELLED, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED
from kvorum.net import forward_proxy
from kvorum.proto import rpc_pb2 as pb
from kvorum.runtime.system.regular_files import check_readable
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_BAD_CONNECTION, CtlError
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.settings import Settings
lazy from kvorum.client.asynchronous import AsyncClient
lazy from kvorum.diagnosis.members import LocatedMember, locate
lazy from kvorum.tools.ctl.watch import ResponseWatch

_SHORTEST_KEEPALIVE_SECONDS: Final = 10.0
"""Members close connections whose PINGs are less than 5 s apart."""
_READS: Final = frozenset(
    (
        "KV/Range", "Cluster/MemberList", "Lease/LeaseLeases", "Lease/LeaseTimeToLive", "Auth/AuthStatus",
        "Auth/RoleGet", "Auth/RoleList", "Auth/UserGet", "Auth/UserList",
    )
)  # fmt: skip
"""The calls that are repeated if a member fails or has no leader."""


@final
class ResponseStream[R: Message]:
    """The responses of a stream. Iterate over them, and call ``cancel`` at the end. Any thread may ``send``.

    Raises, while iterating:
        CallError: The stream ended with an error.
    """

    def __init__(
        self, portal: Portal, session: ClientSession, call: FailoverStream, response: type[R]
    ) -> None:
        self._portal: Final = portal
        self._session: Final = session
        self._call: Final = call
        self._response: Final = response
        self._deadline: float | None = None

    def __iter__(self) -> Iterator[R]:
        while (message := _run(self._portal, self._read())) is not None:
            yield message

    async def _read(self) -> R | None:
        left = None if self._deadline is None else self._deadline - time.monotonic()
        try:
            async with asyncio.timeout(left):
                message = await self._call.read()
        except TimeoutError, UnavailableError:
            self._session.channel.note_broken(self._call.call)
            raise
        return None if message is None else decode(self._response, message)

    def send(self, request: Message, *, last: bool = False, timeout_seconds: float | None = None) -> None:
        """Send a request, and limit the time for its responses. Raises CallError if the client was closed."""
        self._deadline = None if timeout_seconds is None else time.monotonic() + timeout_seconds
        _run(self._portal, self._write(request.SerializeToString(), last=last))

    async def _write(self, message: bytes, *, last: bool) -> None:
        self._call.write(message)
        if last:
            self._call.finish()

    def cancel(self) -> None:
        """End the stream. Nothing may read it any more."""
        self._call.call.abandon()


@final
class Client:
    """Calls members. As a context manager, it closes its connections at the end.

    ``settings.endpoints`` are ``host:port``, or URLs with ``http``, ``https`` or ``unix``.

    Raises:
        CtlError: A certificate cannot be read.
    """

    def __init__(self, settings: Settings) -> None:
        self._settings: Final = settings
        forward_proxy.use_environment()
        self._portal: Final = Portal(brief=True)
        self._malformed: Final[list[str]] = []
        addresses: dict[Address, None] = {}
        for endpoint in settings.endpoints:
            try:
                addresses[parse_address(self._url(endpoint))] = None
            except ValueError as error:
                self._malformed.append(f"{endpoint}: {error}")
        self.addresses: Final = tuple(addresses)
        options = ConnectionOptions(
            _tls_context(settings, self.addresses),
            settings.server_name,
            settings.dial_timeout.seconds,
            max(_SHORTEST_KEEPALIVE_SECONDS, settings.keepalive_time.seconds),
            settings.keepalive_timeout.seconds,
        )
        self._session: Final = ClientSession(
            ClientSettings(
                self.addresses,
                options,
                settings.user,
                settings.password,
                settings.auth_jwt_token,
                settings.max_recv_bytes or MESSAGE_BYTES,
            )
        )

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._portal.run(self._session.close())
        self._portal.close()

    def allow_mixed_clusters(self) -> None:
        """Let the endpoints belong to different clusters, for a command that shows it."""
        self._session.allow_mixed_clusters()

    def for_recipes(self) -> AsyncClient:
        """Log in, and return a client with the same connections. Pass its coroutines to ``run``."""
        self.run(self._login())
        return self.before_login()

    def before_login(self) -> AsyncClient:
        """Return the same client, which logs in with its first call."""
        return AsyncClient._of(self._session, self._seconds)

    def locate(self) -> list[LocatedMember]:
        """Return the members that have started, each with an endpoint that answers. Raises CallError."""
        settings = self._session._settings
        has_tls = settings.connection.context is not None
        located = self.run(locate(self.for_recipes(), settings.addresses, has_tls=has_tls))
        return [one for one in located if one.member.name]

    def run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Return the result of a coroutine that makes calls. Raises CallError."""
        return _run(self._portal, coroutine)

    def iterate[T](self, items: AsyncIterator[T]) -> Iterator[T]:
        """Yield the items of an iterator that makes calls. Raises CallError."""

        async def following() -> T:
            return await anext(items)

        with suppress(StopAsyncIteration):
            while True:
                yield self.run(following())

    def call[R: Message](
        self, method: str, request: Message, response: type[R], endpoint: str | None = None
    ) -> R:
        """Make a unary call such as ``KV/Range``, at ``endpoint`` or at the first reachable one.

        Raises:
            CallError: The call was refused, or no endpoint was reachable in time.
        """
        self._check_size(request)
        return _run(self._portal, self._call(method, request, response, endpoint))

    def stream[R: Message](
        self,
        method: str,
        request: Message,
        response: type[R],
        *,
        several: bool = False,
        timeout_seconds: float | None = None,
        require_leader: bool = False,
    ) -> ResponseStream[R]:
        """Open a stream to the first reachable endpoint, within ``--command-timeout``.

        With ``several``, more requests can follow. ``timeout_seconds`` limits the responses to the first one.
        With ``require_leader``, the member ends the stream when it loses its leader.

        Raises:
            CallError: No endpoint was reachable in time.
        """
        self._check_size(request)
        call = _run(self._portal, self._open(method, require_leader=require_leader))
        stream = ResponseStream(self._portal, self._session, call, response)
        stream.send(request, last=not several, timeout_seconds=timeout_seconds)
        return stream

    def watch(self, request: pb.WatchCreateRequest) -> ResponseWatch:
        """Return a watch that survives broken streams. It begins with ``responses``. Raises CallError."""
        self._check_size(pb.WatchRequest(create_request=request))
        return ResponseWatch(self._session, request, self._seconds)

    def responses(
        self, watch: ResponseWatch, idle_seconds: float | None = None
    ) -> Iterator[pb.WatchResponse]:
        """Yield the responses until the member cancels the watch. The last one says why. Raises CallError.

        After ``idle_seconds`` without a response, an empty one is yielded.
        """
        read = watch.next_response if idle_seconds is None else partial(watch.poll, idle_seconds)
        try:
            while not (response := self.run(read())).canceled:
                yield response
        except CallError as error:
            if self._session._token is None:  # the login has failed
                error.code = EXIT_BAD_CONNECTION
            raise
        yield response

    def unreachable(self) -> str:
        """Return `` (<endpoint>: <reason>, ...)`` for the endpoints that cannot be connected, or nothing."""
        problems = self._portal.call(lambda: self._session.channel.problems)
        reasons = [*self._malformed, *([problems] if problems else [])]
        return f" ({', '.join(reasons)})" if reasons else ""

    async def _call[R: Message](
        self, method: str, request: Message, response: type[R], endpoint: str | None
    ) -> R:
        await self._login()
        url = None if endpoint is None else self._url(endpoint)
        repeatable = url is None and method in _READS
        return await self._session.call(
            method, request, response, self._seconds, repeatable=repeatable, endpoint=url
        )

    async def _open(self, method: str, *, require_leader: bool) -> FailoverStream:
        self._session.forget_login()  # the token may expire before a stream is reopened
        await self._login()
        return await self._session.failover_stream(method, self._seconds, require_leader=require_leader)

    async def _login(self) -> None:
        try:
            await self._session.login(self._session.channel, self._seconds)
        except EtcdError as error:
            refused = _call_error(error)
            refused.code = EXIT_BAD_CONNECTION  # for etcdctl, a login is part of connecting
            raise refused from None

    @property
    def _seconds(self) -> float:
        return self._settings.command_timeout.seconds

    def _url(self, endpoint: str) -> str:
        """Return the endpoint with a scheme."""
        scheme, address = address_of(endpoint)
        return endpoint if scheme else f"{'https' if self._settings.wants_tls else 'http'}://{address}"

    def _check_size(self, request: Message) -> None:
        size, largest = request.ByteSize(), self._settings.max_request_bytes
        if largest and size > largest:
            text = f"trying to send message larger than max ({size} vs. {largest})"
            raise CallError(RESOURCE_EXHAUSTED, text)


def _run[T](portal: Portal, coroutine: Coroutine[Any, Any, T]) -> T:
    """Return the result of a call. Raises CallError."""
    try:
        return portal.run(coroutine)
    except EtcdError as error:
        raise _call_error(error) from None
    except TimeoutError, ValueError:  # the second: the endpoint is malformed
        raise CallError(DEADLINE_EXCEEDED, "") from None
    except asyncio.CancelledError:
        raise CallError(CANCELLED, "the client was closed") from None


def _call_error(error: EtcdError) -> CallError:
    """Return the error of etcd's client, which only waits while no member can be connected."""
    if isinstance(error, UnavailableError) and error.unprocessed and MIXED_CLUSTERS not in error.message:
        return CallError(DEADLINE_EXCEEDED, "")
    return CallError(error.code, error.message)


def tls_of(settings: Settings) -> Tls | None:
    """Return the certificates and the server's name, or None without flags for TLS."""
    verify = not settings.insecure_skip_tls_verify
    tls = Tls(settings.cacert, settings.cert, settings.key, settings.server_name, verify)
    return tls if settings.wants_tls else None


def _tls_context(settings: Settings, addresses: tuple[Address, ...]) -> Any:
    """Return the context for connections with TLS, or None if no endpoint uses it. Raises CtlError."""
    if not settings.wants_tls:
        return context_of(None, addresses)
    if bool(settings.cert) != bool(settings.key):
        problem = f"[key: {settings.key}, cert: {settings.cert}]"
        raise CtlError(EXIT_BAD_ARGUMENTS, f"KeyFile and CertFile must both be present{problem}")
    try:
        for path in (settings.cacert, settings.key, settings.cert):
            if path:
                check_readable(path)
        return context_of(tls_of(settings), addresses)
    except OSError as error:
        problem = error.strerror or str(error)
        problem = f"open {error.filename}: {problem.lower()}" if error.filename else problem
        raise CtlError(EXIT_BAD_ARGUMENTS, problem) from None


def address_of(endpoint: str) -> tuple[str, str]:
    """Split ``host:port``, ``http://host:port`` or ``unix:path`` into scheme (may be empty) and address."""
    scheme, separator, address = endpoint.partition("://")
    if separator:
        return scheme, address if scheme.startswith("unix") else address.rstrip("/")
    scheme, separator, path = endpoint.partition(":")
    return (scheme, path) if separator and scheme in ("unix", "unixs") else ("", endpoint.rstrip("/"))
