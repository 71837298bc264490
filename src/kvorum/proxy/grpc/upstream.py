"""Calls to the members: messages are forwarded as bytes, and errors of members unchanged.

All calls go to one member, which is chosen at random at startup. So reads never go back in time, and they see
earlier writes. The proxy switches to the next member when the connection breaks, when the member does not
answer pings, or when it reports that it cannot serve. `MemberPool` does this, and repeats calls if that is
safe.
"""

import random
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import lru_cache, partial
from typing import Final, TypeAlias, final

from kvorum.client.address import parse_address
from kvorum.client.limits import MESSAGE_BYTES
from kvorum.client.transport.calls import ClientStream
from kvorum.client.transport.channel import MemberPool
from kvorum.client.transport.connection import ConnectionOptions
from kvorum.client.transport.failover_stream import FailoverStream
from kvorum.client.transport.member_errors import MemberState, state_of
from kvorum.errors import RESOURCE_EXHAUSTED, UNAVAILABLE, EtcdError
from kvorum.net.http2.frames import encode_fields
from kvorum.proto import rpc_pb2
from kvorum.proxy.grpc.history import SeenHistory, header_of, linearizable_count

Metadata: TypeAlias = tuple[tuple[str, str], ...]

CREDENTIALS: Final = ("token", "authorization")
"""Metadata that identifies a client's user."""
FORWARDED_METADATA: Final = (*CREDENTIALS, "hasleader", "client-api-version")
"""Metadata of clients that members use."""
HAS_LEADER: Final = ("hasleader", "true")
_KV: Final = "/etcdserverpb.KV/"
_RANGE: Final = _KV + "Range"
_WRITES: Final = (_KV + "Put", _KV + "DeleteRange")
"""Methods that are always linearizable. A transaction need not be."""
_CONNECT_SECONDS: Final = 3.0
"""How long a call waits for a connection to any member. Its client may set no limit."""
_ENCODED: Final = 1024
"""Headers that are kept encoded. Each user has a token."""


@final
class Upstream:
    """The members.

    Args:
        urls: The client URL of each member, at least one.
        options: How to connect.
        max_send_bytes: Longest request (``--max-send-bytes``).
        max_receive_bytes: Longest response, or 0 for no limit (``--max-recv-bytes``).

    Raises:
        ValueError: A URL is malformed.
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
        self.latest_revision = 0
        """The newest revision in a response to a write through this proxy."""
        self.history: Final = SeenHistory()

    def __len__(self) -> int:
        return len(self._urls)

    @property
    def url(self) -> str:
        """The URL of the member to which calls go now."""
        return self._urls[self._pool.last_address]

    def replace(self, urls: Collection[str]) -> None:
        """Use the members at these URLs for new calls. Calls to other members continue.

        Raises:
            ValueError: A URL is malformed.
        """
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
        """Call a method and return the response.

        Args:
            method: "/service/method".
            message: The serialized request.
            metadata: Sent with the request.
            seconds: Longest wait for the response; None for no limit.
            repeatable: Whether the call is read-only.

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
        answer = await self._pool.unary(
            method, message, metadata=_encode(metadata), timeout_seconds=seconds, repeatable=repeatable
        )
        if method.startswith(_KV):
            header = header_of(answer)
            is_behind = header.revision < known and restores == history.restores
            is_newest = method in _WRITES
            if is_behind and method == _RANGE:
                read = rpc_pb2.RangeRequest.FromString(message)
                is_newest = not read.serializable and bool(read.range_end)
                if not (read.serializable or read.range_end):
                    count = linearizable_count(read.key, b"")
                    await self.unary(_RANGE, count, metadata, seconds, repeatable=True)
            history.note(header, has_gone_back=is_behind and is_newest)
        return answer

    @asynccontextmanager
    async def stream(self, method: str, metadata: Metadata = ()) -> AsyncIterator[ClientStream]:
        """Open a stream, and cancel it at the end. If the member cannot serve it, others are preferred.

        Raises:
            EtcdError: No member could be reached.
            ValueError: The metadata cannot be sent.
        """
        stream = await self._pool.stream(method, metadata=_encode(metadata))
        try:
            yield stream
        except EtcdError as error:
            if error.code == UNAVAILABLE or state_of(error.message) is MemberState.UNAVAILABLE:
                self._pool.note_broken(stream)
            raise
        finally:
            stream.cancel()

    async def failover_stream(self, method: str, metadata: Metadata) -> FailoverStream:
        """Open a stream that begins again at another member if one refuses it. Raises as ``stream`` does."""
        reopen = partial(self._pool.stream, method, metadata=_encode(metadata))
        return FailoverStream(self._pool, await reopen(), reopen)

    async def close(self) -> None:
        """Close all connections."""
        await self._pool.close()


def forwarded_metadata(metadata: Mapping[str, list[str]]) -> Metadata:
    """Return the part of a client's metadata that is forwarded to members."""
    return tuple((name, value) for name in FORWARDED_METADATA for value in metadata.get(name, ()))


@lru_cache(_ENCODED)
def _encode(metadata: Metadata) -> bytes:
    """Return header fields. Raises ValueError if a value is not printable, as gRPC demands."""
    for name, value in metadata:
        if not (value.isascii() and value.isprintable()):
            raise ValueError(f"the value of {name} is not printable")
    return encode_fields([*metadata])
