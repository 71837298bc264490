"""Calls to the members: messages are forwarded as bytes, and errors of members unchanged.

All calls go to one member, which is chosen at random at startup. So reads never go back in time, and they see
earlier writes. The proxy switches to the next member when the connection breaks, when the member does not
answer pings, or when it reports that it cannot serve. `MemberPool` does this, and repeats calls if that is
safe. ``routes.py`` chooses among several connections to that member.
"""

import random
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import AbstractContextManager, asynccontextmanager, nullcontext
from contextvars import ContextVar
from functools import lru_cache, partial
from typing import Final, final
from weakref import WeakKeyDictionary

from kvorum.client.address import parse_address
from kvorum.client.limits import MESSAGE_BYTES
from kvorum.client.member_errors import MemberState, state_of
from kvorum.client.transport.calls import ClientStream
from kvorum.client.transport.channel import MemberPool
from kvorum.client.transport.connection import ConnectionOptions, MemberConnection
from kvorum.client.transport.failover_stream import FailoverStream
from kvorum.client.watching.progress import is_reliable_version
from kvorum.errors import ERR_PERMISSION_DENIED, ERR_USER_EMPTY, RESOURCE_EXHAUSTED, UNAVAILABLE, EtcdError
from kvorum.net.http2.frames import encode_fields
from kvorum.net.priority_calls import PRIORITY_METHODS
from kvorum.proto import rpc_pb2
from kvorum.proxy.grpc.history import SeenHistory, header_of, linearizable_count
from kvorum.proxy.grpc.routes import MemberRoute, Routes

type Metadata = tuple[tuple[str, str], ...]

CLIENT: Final[ContextVar[object]] = ContextVar("client", default=None)
"""The connection of the client for which a task works, or None for the proxy's own calls."""
CREDENTIALS: Final = ("token", "authorization")
"""Metadata that identifies a client's user."""
FORWARDED_METADATA: Final = (*CREDENTIALS, "hasleader", "client-api-version")
"""Metadata of clients that members use."""
WATCH: Final = "/etcdserverpb.Watch/Watch"
HAS_LEADER: Final = ("hasleader", "true")
_KV: Final = "/etcdserverpb.KV/"
_RANGE: Final = _KV + "Range"
_WRITES: Final = (_KV + "Put", _KV + "DeleteRange")
"""Methods that are always linearizable. A transaction need not be."""
_CHANGING_KEYS: Final = (_KV, "/etcdserverpb.Lease/LeaseRevoke", "/v3lockpb.", "/v3electionpb.")
_STATUS: Final = "/etcdserverpb.Maintenance/Status"
NEEDS_USER: Final = (ERR_USER_EMPTY.message, ERR_PERMISSION_DENIED.message)
_WAITING: Final = ("/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign", "/v3electionpb.Election/Observe")
_CONNECT_SECONDS: Final = 3.0
"""How long a call waits for a connection to any member. Its client may set no limit."""
_ENCODED: Final = 1024
"""Headers that are kept encoded. Each user has a token."""


@final
class Upstream:
    """The members, by their client URLs. Raises ValueError for a malformed one.

    The limits are those of ``--max-send-bytes`` and ``--max-recv-bytes``, where 0 means none.
    """

    def __init__(
        self, urls: Sequence[str], options: ConnectionOptions, max_send_bytes: int, max_receive_bytes: int = 0
    ) -> None:
        urls = random.sample(urls, len(urls))  # so that not all proxies use the same member
        self._urls = {parse_address(url): url for url in urls}
        self._pool: Final = MemberPool(
            [*self._urls],
            options,
            max_receive_bytes or MESSAGE_BYTES,
            one_member=True,
            longest_wait_seconds=_CONNECT_SECONDS,
        )
        self._max_send_bytes: Final = max_send_bytes
        self._routes: Final = Routes(options)
        self._reliable: Final[WeakKeyDictionary[MemberConnection, bool]] = WeakKeyDictionary()
        self.history: Final = SeenHistory()

    def __len__(self) -> int:
        return len(self._urls)

    @property
    def url(self) -> str:
        """The URL of the member to which calls go now."""
        return self._urls[self._pool.last_address]

    def replace(self, urls: Collection[str]) -> None:
        """Use these members for new calls, and let others continue. Raises ValueError for a bad URL."""
        addresses = {parse_address(url): url for url in sorted(urls)}
        if addresses and addresses.keys() != self._urls.keys():
            self._urls = addresses
            self._pool.replace([*addresses])

    async def unary(
        self,
        method: str,
        message: bytes,
        metadata: Metadata = (),
        seconds: float | None = None,
        *,
        repeatable: bool,
    ) -> bytes:
        """Call "/service/method" for at most ``seconds``. A call that changes nothing is ``repeatable``.

        Raises:
            EtcdError: The member's error, or the reason why no member could be reached.
            ValueError: The metadata cannot be sent.
        """
        if len(message) > self._max_send_bytes:
            raise EtcdError(
                RESOURCE_EXHAUSTED,
                f"trying to send message larger than max ({len(message)} vs. {self._max_send_bytes})",
            )
        history = self.history
        known, restores = history.revision, history.restores
        with self._route(method) as route:
            received = await self._pool.unary(
                method,
                message,
                metadata=_encode(metadata),
                timeout_seconds=seconds,
                repeatable=repeatable,
                route=route,
            )
        answer = bytes(received)
        if method.startswith(_CHANGING_KEYS):
            header = header_of(answer)
            is_behind = header.revision < known and restores == history.restores
            is_newest = method in _WRITES
            if is_behind and method == _RANGE:
                read = rpc_pb2.RangeRequest.FromString(message)
                is_newest = not read.serializable and bool(read.range_end)
                if not (read.serializable or read.range_end):
                    count = linearizable_count(read.key, b"")
                    await self.unary(_RANGE, count, metadata, seconds, repeatable=True)
            history.note(header, has_gone_back=is_behind and is_newest, is_write=not repeatable)
        return answer

    @asynccontextmanager
    async def watch_stream(
        self, metadata: Metadata, *, has_events: bool = True, is_slow: bool = False
    ) -> AsyncIterator[ClientStream]:
        """Open a watch stream, and cancel it at the end. If the member cannot serve it, others are preferred.

        One without events stays on the pool's connection, whose pings then notice a member that has vanished.
        The end of a slow one says nothing about the member: it is read late, and members end such streams.

        Raises:
            EtcdError: No member could be reached.
            ValueError: The metadata cannot be sent.
        """
        route = self._routes.slow_watches if is_slow else self._routes.watches
        stream = await self._pool.stream(
            WATCH, metadata=_encode(metadata), route=route if has_events else None
        )
        try:
            yield stream
        except EtcdError as error:
            is_broken = error.code == UNAVAILABLE or state_of(error.message) is MemberState.UNAVAILABLE
            if is_broken and not is_slow:
                self._pool.note_broken(stream)
            raise
        finally:
            stream.cancel()

    @asynccontextmanager
    async def failover_stream(self, method: str, metadata: Metadata) -> AsyncIterator[FailoverStream]:
        """Open a stream that begins again at another member if one refuses it. Raises as ``watch_stream``."""
        with self._route(method, is_stream=True) as route:
            reopen = partial(self._pool.stream, method, metadata=_encode(metadata), route=route)
            stream = FailoverStream(self._pool, await reopen(), reopen)
            try:
                yield stream
            finally:
                stream.cancel()

    async def has_reliable_progress(self, stream: ClientStream) -> bool:
        """Return whether the member of a stream is known to report progress only after the events."""
        connection = stream.connection
        if connection not in self._reliable:
            try:
                status = await self._pool.unary(
                    _STATUS, b"", timeout_seconds=_CONNECT_SECONDS, endpoint=connection.address.endpoint
                )
            except EtcdError as error:
                if error.message not in NEEDS_USER:
                    return False
                self._reliable[connection] = True  # the old releases tell their status to every client
            else:
                version = rpc_pb2.StatusResponse.FromString(bytes(status)).version
                self._reliable[connection] = is_reliable_version(version)
        return self._reliable[connection]

    async def close(self) -> None:
        self._routes.close()
        await self._pool.close()

    def _route(self, method: str, *, is_stream: bool = False) -> AbstractContextManager[MemberRoute | None]:
        if (client := CLIENT.get()) is None:
            return nullcontext()
        if method in _WAITING:
            return nullcontext(self._routes.waits)
        return self._routes.of(client, is_stream=is_stream, has_priority=method in PRIORITY_METHODS)


def forwarded_metadata(metadata: Mapping[str, list[str]]) -> Metadata:
    return tuple((name, value) for name in FORWARDED_METADATA for value in metadata.get(name, ()))


@lru_cache(_ENCODED)
def _encode(metadata: Metadata) -> bytes:
    """Return header fields. Raises ValueError if a value is not printable, as gRPC demands."""
    for name, value in metadata:
        if not (value.isascii() and value.isprintable()):
            raise ValueError(f"the value of {name} is not printable")
    return encode_fields([*metadata])
