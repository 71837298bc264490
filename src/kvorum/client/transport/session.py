"""What all calls of a client share: the channel, the user's token and the timeout."""

import asyncio
import weakref
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import Final, NamedTuple, final

from google.protobuf.message import DecodeError, Message

from kvorum.client import limits
from kvorum.client.address import Address
from kvorum.client.errors import EtcdError, UnavailableError
from kvorum.client.hidden import HiddenBytes, hidden, hidden_user, hide_secret_fields
from kvorum.client.interruptions.signals import Finalizer
from kvorum.client.namespace import ClientNamespace
from kvorum.client.threads import forks
from kvorum.client.transport.calls import ClientStream
from kvorum.client.transport.channel import MemberPool
from kvorum.client.transport.clusters import cluster_id_of
from kvorum.client.transport.connection import ConnectionOptions
from kvorum.client.transport.deadlines import retry_seconds
from kvorum.client.transport.failover_stream import FailoverStream
from kvorum.client.transport.health import REQUIRE_LEADER
from kvorum.client.transport.renewals import Renewals
from kvorum.client.transport.tracing import CallTracing
from kvorum.client.transport.watch_start import STARTING, wait_for_watches
from kvorum.errors import (
    CANCELLED,
    ERR_AUTH_FAILED,
    ERR_AUTH_NOT_ENABLED,
    ERR_AUTH_OLD_REVISION,
    ERR_INVALID_AUTH_TOKEN,
    ERR_USER_EMPTY,
    ERR_USER_NOT_FOUND,
    INTERNAL,
    PERMISSION_DENIED,
)
from kvorum.net.http2.frames import encode_fields
from kvorum.proto import rpc_pb2 as pb
lazy from kvorum.client.threads.portal import Portal

MORE_FIELDS: Final[ContextVar[bytes]] = ContextVar("more_fields", default=b"")
"""Header fields for all calls of the current task. The console names its browser with them."""

_WRITES: Final = (pb.PutResponse, pb.TxnResponse, pb.DeleteRangeResponse, pb.LeaseRevokeResponse)
"""The responses of the calls that change keys."""
_NAMING_CLUSTER: Final = (pb.RangeResponse, pb.LeaseGrantResponse, *_WRITES)
_OLD_REVISION: Final = (ERR_AUTH_OLD_REVISION.message, "auth: revision in header is old")
_EXPIRED: Final = (*_OLD_REVISION, ERR_INVALID_AUTH_TOKEN.message, "auth: invalid auth token")
"""Refusals that can occur many times in a row, although each login has succeeded."""
STALE_TOKEN: Final = frozenset((*_EXPIRED, ERR_USER_EMPTY.message, "auth: user name is empty"))
"""Refusals after which a new login helps, also with the texts of etcd 3.5.1. The call was not executed."""
_OTHER_USER: Final = (ERR_USER_NOT_FOUND.message, "auth: user not found", "auth: permission denied")
"""Further refusals of a call for administrators if the certificate names another user."""
_WITH_PASSWORD: Final = (pb.AuthenticateRequest, pb.AuthUserAddRequest, pb.AuthUserChangePasswordRequest)

hide_secret_fields(*_WITH_PASSWORD, pb.AuthenticateResponse)


@final
class ClientSettings(NamedTuple):
    """How a client reaches the members, and who it is."""

    addresses: Sequence[Address]
    connection: ConnectionOptions
    user: str = ""
    password: str = ""
    token: str = ""
    max_message_bytes: int = limits.MESSAGE_BYTES
    tracing: CallTracing | None = None
    like_grpcio: bool = False
    """Whether calls keep to one member until it fails, and do not wait while all refuse connections."""
    namespace: bytes = b""


@final
class ClientSession:
    """The shared state of a client and its copies with other timeouts.

    In each process, it belongs to the event loop that makes the first call.
    """

    def __init__(self, settings: ClientSettings) -> None:
        settings = settings._replace(
            user=hidden_user(settings.user), password=hidden(settings.password), token=hidden(settings.token)
        )
        self._settings = settings
        self.namespace: Final = ClientNamespace(settings.namespace) if settings.namespace else None
        self._channel: MemberPool | None = None
        self._renewal_channel: MemberPool | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self.closed = False
        """Whether ``close`` was called."""
        self._one_cluster = True
        self.revision = 0
        """The newest revision that a write of this client has returned."""
        self.may_get_password = False
        """Whether the program can call ``set_password``. The tools, the console and ``etcd3`` cannot."""
        self.cluster_id = 0
        """The cluster that has last served keys, a lease or a watch, or 0."""
        self._finalizers: Final[list[Finalizer]] = []
        """They close the connections of an ``AsyncClient`` that the program has dropped."""
        self._token: bytes | None = None
        """The header field with the user's token; empty if calls need none, None before the login."""
        if settings.token:
            self._token = HiddenBytes(encode_fields([("token", settings.token)]))
        elif not settings.user:
            self._token = b""
        self._login_locks: defaultdict[MemberPool, asyncio.Lock] = defaultdict(asyncio.Lock)
        """Each pool logs in by itself, so that a slow connection of one does not delay the other."""
        self.renewals = Renewals(self)
        self.portal: weakref.ref[Portal] | None = None
        """The portal of a blocking client."""
        self.at_first_call: list[Callable[[], None]] = []
        """What a child process runs in its event loop, to continue the work that it has inherited."""
        self.checks: Final[dict[asyncio.Task[None], None]] = {}
        """The running tasks of ``forgotten_prefix.py``."""
        self.checks_prefixes = True
        forks.register(self)

    def _after_fork(self) -> None:
        """Start without connections and leases. The token is valid in both processes."""
        if self._loop is not None:
            forks.keep(self._channel, self._renewal_channel, self._login_locks, self.renewals)
            forks.keep(asyncio.all_tasks(self._loop))
            self._channel = self._renewal_channel = self._loop = None
            self._login_locks = defaultdict(asyncio.Lock)
            self.renewals = Renewals(self)
            self.checks.clear()

    @property
    def endpoints(self) -> str:
        """The endpoints, separated by commas."""
        return ",".join(address.endpoint for address in self._settings.addresses)

    @property
    def channel(self) -> MemberPool:
        """The connections, which begin with the first call."""
        if self._channel is None:
            self._loop = _running_loop()
            self._channel = self._own(self._new_channel(self._settings.addresses))
            while self.at_first_call:
                self._loop.call_soon(self.at_first_call.pop())
        elif self._loop is not asyncio.get_running_loop():
            forks.generation()  # after a fork that was not noticed yet, this forgets the loop
            if self._loop is None:
                return self.channel
            raise RuntimeError("the client belongs to another event loop; create one for each loop")
        return self._channel

    @property
    def renewal_channel(self) -> MemberPool:
        """The connections for renewals of leases, which must not wait behind megabytes of other calls."""
        if self._renewal_channel is None:
            self._renewal_channel = self._own(self._new_channel(self._settings.addresses))
        return self._renewal_channel

    def _own(self, pool: MemberPool) -> MemberPool:
        """Close a pool when this object is freed, unless a portal does that. The event loop would keep it."""
        if self.portal is None and not self._settings.like_grpcio:
            self._finalizers.append(Finalizer(partial(_abandon, pool, forks.generation())))
        return pool

    def _new_channel(self, addresses: Sequence[Address]) -> MemberPool:
        if self.closed:
            raise EtcdError(CANCELLED, "the client was closed")
        settings = self._settings
        session = weakref.ref(self)  # a cycle would keep a client that the program has dropped
        return MemberPool(
            addresses,
            settings.connection,
            settings.max_message_bytes,
            one_member=settings.like_grpcio,
            fail_fast=settings.like_grpcio,
            credentials=lambda: (alive._token if (alive := session()) else None) or b"",
            one_cluster=self._one_cluster,
        )

    def allow_mixed_clusters(self) -> None:
        """Let the endpoints belong to different clusters from now on, for a tool that diagnoses this."""
        self._one_cluster = False
        if self._channel is not None:
            self._channel.one_cluster = False

    def awaits_password(self, error: EtcdError) -> bool:
        """Return whether an error is a refused login that ``set_password`` may end."""
        return self.may_get_password and error.message == ERR_AUTH_FAILED.message

    def set_password(self, password: str) -> None:
        """Use a password from the next login on. The token stays, as the cluster may still have the old."""
        self._settings = self._settings._replace(password=password)
        self.renewals.wake()

    async def set_endpoints(self, addresses: Sequence[Address], timeout_seconds: float | None) -> None:
        """Do the work of ``AsyncClient.set_endpoints``. Until they are checked, they get no credentials."""
        options = self._settings.connection
        was_plain = any(address.secured is False for address in self._settings.addresses)
        uses_tls = (options.context or options.latest_context) and not was_plain
        if uses_tls and any(address.secured is False for address in addresses):
            raise ValueError("calls would no longer be encrypted. Use https:// or unixs:// endpoints")
        channel, trial, found = self.channel, self._new_channel(addresses), None
        try:
            connection = await trial.reach(None, timeout_seconds)
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_seconds):
                    found = connection.cluster_id or await cluster_id_of(connection)
            if found is None:
                raise trial.no_answer()
        finally:
            await trial.close()
        if found and self.cluster_id not in (0, found):
            raise ValueError(
                f"the endpoints belong to the cluster {found:x}, but the client's revisions, leases and"
                f" watches to {self.cluster_id:x}. Create another client for another cluster"
            )
        self._settings = self._settings._replace(addresses=addresses)
        for pool in filter(None, (channel, self._renewal_channel)):
            pool.replace(addresses)

    async def close(self) -> None:
        """Stop renewing leases, and close the connections."""
        forks.generation()
        self.closed = True
        for finalizer in self._finalizers:
            finalizer.cancel()
        if self._loop is not None and self._loop.is_closed():
            return  # the connections cannot be used any more, and the garbage collector closes them
        self.renewals.close()
        # All are closed before the first wait, because anyio cancels each wait in a cancelled scope.
        pools = [pool for pool in (self._channel, self._renewal_channel) if pool]
        connections = [connection for pool in pools for connection in pool.close_nowait()]
        await asyncio.gather(*(connection.wait_closed() for connection in connections))

    async def call[R: Message](
        self,
        method: str,
        request: Message,
        response: type[R],
        timeout_seconds: float | None,
        *,
        repeatable: bool = False,
        endpoint: str | None = None,
    ) -> R:
        """Make a call with a single response. The last three arguments are those of ``MemberPool.unary``.

        ``method`` is ``KV/Range`` or the like. The package is ``etcdserverpb`` unless another is given.

        Raises:
            EtcdError: The call was refused, or no member has answered in time.
        """
        path = path_of(method)
        body = request.SerializeToString()
        if "Auth/" in path:  # not by the request's class, because a program may have its own
            body = HiddenBytes(body)
        if self.namespace is not None:
            body = self.namespace.enter_call(path, body)
        if STARTING and issubclass(response, _WRITES):
            timeout_seconds = await wait_for_watches(self._settings.addresses, timeout_seconds)
        try:
            if self._settings.tracing is None:
                data = await self._call(path, body, b"", timeout_seconds, repeatable, endpoint)
                answer = decode(response, data)
            else:
                with self._settings.tracing.call(path) as fields:
                    data = await self._call(path, body, fields, timeout_seconds, repeatable, endpoint)
                    answer = decode(response, data)
        except UnavailableError as error:
            if repeatable and issubclass(response, (*_WRITES, pb.LeaseGrantResponse)):
                error.unprocessed = False  # the error describes only the last attempt
            raise
        if isinstance(answer, _NAMING_CLUSTER):
            header = answer.header
            self.cluster_id = header.cluster_id or self.cluster_id
            if isinstance(answer, _WRITES):
                self.revision = max(self.revision, header.revision)
        if self.namespace is not None:
            self.namespace.leave_call(path, answer)
        return answer

    async def call_slow[R: Message](
        self,
        method: str,
        request: Message,
        response: type[R],
        timeout_seconds: float | None,
        endpoint: str | None = None,
    ) -> R:
        """Make a call that may take any time. ``timeout_seconds`` is for the connection and the login.

        Raises:
            EtcdError: The call was refused, or no member has answered in time.
        """
        await self.login(self.channel, timeout_seconds)
        await self.channel.reach(endpoint, timeout_seconds)
        return await self.call(method, request, response, None, endpoint=endpoint)

    async def _call(
        self,
        path: str,
        body: bytes,
        fields: bytes,
        timeout_seconds: float | None,
        repeatable: bool,
        endpoint: str | None,
    ) -> bytes | memoryview:
        """Make a call with the user's token and these header fields. Log in again if the token is old."""
        channel = self.channel
        started, left = channel.loop.time(), timeout_seconds
        attempts, more = limits.LOGINS + limits.RETRIES, MORE_FIELDS.get()
        for attempt in range(1, attempts + 1):
            token = self._token
            if token is None or attempt > 1:
                token = await self.login(channel, _remaining(timeout_seconds, started))
                left = _remaining(timeout_seconds, started)
            try:
                return await channel.unary(
                    path,
                    body,
                    metadata=HiddenBytes(token + fields + more) if fields or more else token,
                    timeout_seconds=left,
                    repeatable=repeatable,
                    endpoint=endpoint,
                )
            except EtcdError as error:
                if not self.is_stale_token(error, token):
                    raise
                refusal = error  # a call with a refused token was not executed, so even a write may repeat
            if limits.LOGINS <= attempt < attempts:
                pause, left = retry_seconds(attempt - limits.LOGINS), _remaining(timeout_seconds, started)
                if refusal.message not in _EXPIRED or (left is not None and left <= pause):
                    break
                await asyncio.sleep(pause)
        raise refusal

    async def stream(
        self,
        method: str,
        timeout_seconds: float | None,
        *,
        require_leader: bool = False,
        endpoint: str | None = None,
        channel: MemberPool | None = None,
    ) -> ClientStream:
        """Open a stream. ``timeout_seconds`` is for the connection and the login.

        With ``require_leader``, the member ends the stream when it loses its leader. ``channel`` has the
        connections to use, if not those of all calls. The other arguments are as in ``call``.

        Raises:
            EtcdError: No member responds in time, or authentication failed.
        """
        channel = channel or self.channel
        metadata = HiddenBytes(await self.login(channel, timeout_seconds) + MORE_FIELDS.get())
        # In ``kvorum.etcd3``, a watch at the only member stays open. If it ended, a compaction since its last
        # event would prevent it from resuming, and there is no other member to gain by that.
        if require_leader and not (self._settings.like_grpcio and len(self._settings.addresses) == 1):
            metadata = HiddenBytes(metadata + REQUIRE_LEADER)
        return await channel.stream(
            path_of(method), metadata=metadata, timeout_seconds=timeout_seconds, endpoint=endpoint
        )

    async def failover_stream(
        self, method: str, timeout_seconds: float | None, *, require_leader: bool = False
    ) -> FailoverStream:
        """Open a stream as ``stream`` does. If its member refuses it, it begins again at another one."""
        reopen = partial(self.stream, method, timeout_seconds, require_leader=require_leader)
        return FailoverStream(self.channel, await reopen(), reopen)

    async def login(
        self,
        channel: MemberPool,
        timeout_seconds: float | None,
        patience_seconds: float = limits.LOGIN_PATIENCE_SECONDS,
    ) -> bytes:
        """Return the header field with the user's token. Concurrent calls share one login.

        If a member has not answered after ``patience_seconds``, the next one is asked as well.

        Raises:
            EtcdError: The name or password is wrong, or no member has answered in time.
        """
        if (token := self._token) is not None:
            return token
        lock, now = self._login_locks[channel], asyncio.get_running_loop().time
        deadline = None if timeout_seconds is None else now() + timeout_seconds
        try:
            async with asyncio.timeout_at(deadline):
                await lock.acquire()
        except TimeoutError:
            raise channel.no_login() from None
        if (token := self._token) is not None:
            lock.release()
            return token
        left = None if deadline is None else deadline - now()
        asking = asyncio.ensure_future(self._ask_members(channel, left, patience_seconds))
        asking.add_done_callback(lambda _: lock.release())
        asking.add_done_callback(lambda task: task.cancelled() or task.exception())  # it may have no caller
        return await asyncio.shield(asking)  # each caller may give up sooner than a login takes

    async def _ask_members(
        self, channel: MemberPool, timeout_seconds: float | None, patience_seconds: float
    ) -> bytes:
        """Return the first token that arrives. A member may be dead, or just slow to check a password."""
        started = _now()
        attempts: list[asyncio.Task[bytes]] = []
        try:
            while self._token is None:
                if len(attempts) < len(self._settings.addresses):
                    left = _remaining(timeout_seconds, started)
                    attempts.append(asyncio.create_task(self._authenticate(channel, left)))
                done, _ = await asyncio.wait(
                    attempts, timeout=patience_seconds, return_when=asyncio.FIRST_COMPLETED
                )
                if done and self._token is None:
                    return done.pop().result()
            return self._token
        finally:
            for attempt in attempts:
                if not attempt.cancel() and not attempt.cancelled():
                    attempt.exception()  # asyncio would log an error that was not read

    async def _authenticate(self, channel: MemberPool, timeout_seconds: float | None) -> bytes:
        password = self._settings.password
        request = pb.AuthenticateRequest(name=self._settings.user, password=password)
        try:
            answer = await channel.unary(
                path_of("Auth/Authenticate"),
                HiddenBytes(request.SerializeToString()),
                metadata=MORE_FIELDS.get(),
                timeout_seconds=timeout_seconds,
                repeatable=True,
            )
        except EtcdError as error:
            if error.message == ERR_AUTH_FAILED.message and password is not self._settings.password:
                return await self._authenticate(channel, timeout_seconds)
            if error.message != ERR_AUTH_NOT_ENABLED.message:
                raise
            self._token = b""
        else:
            answer = HiddenBytes(answer)
            token = hidden(decode(pb.AuthenticateResponse, answer).token)
            if not (token.isascii() and token.isprintable()):
                raise EtcdError(INTERNAL, "grpc: the member's token is not printable ASCII")
            self._token = HiddenBytes(encode_fields([("token", token)]))
        return self._token

    def forget_login(self) -> bool:
        """Let the next call begin with a login. Return False if the client has no user."""
        if self._settings.user:
            self._token = None
        return bool(self._settings.user)

    def is_stale_token(self, error: EtcdError, token: bytes | None = None) -> bool:
        """Return whether another attempt helps after an error. A client with a user logs in for it.

        ``token`` is what the refused call has sent. Another call may have replaced it already.
        """
        if not self._settings.user:
            # A user without a token is known by a certificate. The member only has to look at the user again.
            return self._token == b"" and error.message in _OLD_REVISION
        # Without a token, a member takes the user from the certificate. Users may be enabled by now.
        was_other_user = token == b"" and (error.code == PERMISSION_DENIED or error.message in _OTHER_USER)
        if error.message not in STALE_TOKEN and not was_other_user:
            return False
        if token is None or token == self._token:
            self._token = None
        return True


def _abandon(pool: MemberPool, generation: int) -> None:
    """Close a pool from any thread, unless it is that of a parent process."""
    if generation == forks.generation():
        with suppress(RuntimeError):  # the loop is closed already
            pool.loop.call_soon_threadsafe(pool.close_nowait)


def _running_loop() -> asyncio.AbstractEventLoop:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        text = "AsyncClient needs the event loop of asyncio; with trio, use Client in a thread"
        raise RuntimeError(text) from None


def _now() -> float:
    """Return the time of the event loop. Tests of programs often freeze ``time.monotonic``."""
    return asyncio.get_running_loop().time()


def _remaining(timeout_seconds: float | None, started: float) -> float | None:
    """Return what is left of a timeout that has begun at ``started``."""
    return None if timeout_seconds is None else max(0.0, timeout_seconds - (_now() - started))


def decode[R: Message](response: type[R], data: bytes | memoryview) -> R:
    """Parse an answer.

    Raises:
        EtcdError: It is no such message.
    """
    try:
        return response.FromString(data)  # type: ignore[arg-type]  # every parser takes a memoryview
    except DecodeError as error:
        raise EtcdError(INTERNAL, f"grpc: failed to unmarshal the received message: {error}") from None


def path_of(method: str) -> str:
    """Return the path of ``KV/Range`` and the like."""
    return f"/{method}" if "." in method else f"/etcdserverpb.{method}"
