"""Reads the changes between two revisions, with a watch that has an end.

A member does not say when a watch has caught up. Two signs replace that:

- The answer to a request for progress follows all older events. But etcd before 3.4.25 and 3.5.8 answers at
  once, so an answer counts only if the member has shown that it is newer. Later releases drop the request
  while the watch is behind, so it is repeated.
- etcd serves the watches that are behind in rounds, and each round advances them by 1,000 revisions or more.
  It cancels a watch with a negative revision, the *probe*, in its next round. So probes count the rounds.
  Kvorum and recent releases of etcd refuse a probe at once.

etcd's gRPC proxy gives neither sign, so the read fails there unless the last revision has an event.
``AsyncWatch`` cannot send probes, and it would make an object of each of a million events.
"""

import asyncio
import math
import time
from collections.abc import AsyncGenerator, Sequence
from typing import Final, final

from kvorum.client import AsyncClient, KeyRange
from kvorum.client.errors import error_of
from kvorum.client.transport.failover_stream import FailoverStream
from kvorum.client.transport.session import decode
from kvorum.client.watching.stream import watch_refusal
from kvorum.errors import DEADLINE_EXCEEDED, ERR_COMPACTED, FAILED_PRECONDITION, UNAVAILABLE
from kvorum.proto import kv_pb2
from kvorum.proto import rpc_pb2 as pb

_REVISIONS_PER_ROUND: Final = 1000
"""etcd ``watcher_group.go``: ``watchBatchMaxRevs``."""
_PROBE_REVISION: Final = -2
"""It counts as compacted in any store. A store without a compaction accepts -1."""
_PROBE_SUFFIX: Final = b"\0probe"
_PROBE_SECONDS: Final = 0.05
"""The pause between two requests for progress."""
_QUIET_ROUNDS: Final = 4
"""Probes without an event between them that end a watch without a filter. Two enclose a whole round, and the
others leave etcd time to deliver events that it has put aside for a slow reader."""
_ALL_WATCHES: Final = -1
_IDLE_TIMEOUTS: Final = 6
"""How long a watch may have neither an event nor an end, as a multiple of the client's timeout. A member may
search a long history for that time."""
_NO_END: Final = (
    "the endpoint has not confirmed that it has sent all changes; etcd's gRPC proxy cannot do that, so use"
    " the endpoint of a member, or a longer timeout if the history is very long"
)


async def changes(
    client: AsyncClient,
    keys: KeyRange,
    first: int,
    last: int,
    *,
    only_deletions: bool = False,
    max_bytes: int = 0,
) -> AsyncGenerator[Sequence[kv_pb2.Event]]:
    """Yield the changes of a key or a prefix in whole revisions, from ``first`` to ``last`` or further.

    ``last`` must not be in the future, and ``max_bytes`` limits each response of the member.

    Raises:
        CompactedError: The history begins after ``first``, at the error's ``compact_revision``.
        EtcdError: The member refuses the watch, ends it, or does not complete it in time.
    """
    if first > last:  # etcd never reports the progress of a watch that begins in the future
        return
    stream = await client._session.failover_stream("Watch/Watch", client._timeout, require_leader=True)
    try:
        stream.call.max_message_bytes = max_bytes or stream.call.max_message_bytes
        create = pb.WatchCreateRequest(key=keys.start, range_end=keys.end, start_revision=first)
        if only_deletions:
            create.filters.append(pb.WatchCreateRequest.NOPUT)
        stream.write(pb.WatchRequest(create_request=create).SerializeToString())
        if (created := await _read(stream, client._timeout)).canceled:
            raise watch_refusal(created)
        # A round cancels the probe before it sends its events. So one more round must begin.
        rounds = (last - first) // _REVISIONS_PER_ROUND + 2 if only_deletions else _QUIET_ROUNDS
        probes = _Probes(stream, keys, last, rounds)
        idle_since = time.monotonic()
        while not probes.has_caught_up:
            if time.monotonic() - idle_since > _IDLE_TIMEOUTS * (client._timeout or math.inf):
                raise error_of(FAILED_PRECONDITION, _NO_END)
            response = await _read(stream, client._timeout)
            if response.watch_id != created.watch_id or response.created:
                await probes.receive(response)
            elif response.canceled:
                raise watch_refusal(response)
            elif response.events:
                yield response.events
                if response.events[-1].kv.mod_revision >= last:
                    return
                idle_since = time.monotonic()
                if not only_deletions:
                    probes.rounds_left = rounds
    finally:
        stream.cancel()


async def _read(stream: FailoverStream, timeout_seconds: float | None) -> pb.WatchResponse:
    """Return the next response. A probe is always on its way, so a working member is never silent."""
    try:
        async with asyncio.timeout(timeout_seconds):
            message = await stream.read()
    except TimeoutError:
        raise error_of(DEADLINE_EXCEEDED, "the member does not respond to the watch in time") from None
    if message is None:
        raise error_of(UNAVAILABLE, "the member has ended the watch")
    return decode(pb.WatchResponse, message)


@final
class _Probes:
    """Sends a request for progress and a probe, again and again, until the watch has passed ``last``."""

    def __init__(self, stream: FailoverStream, keys: KeyRange, last: int, rounds: int) -> None:
        self._stream: Final = stream
        # A gRPC proxy merges watches of the same keys, so the probe names its keys as no other watch does. It
        # stays within the watched keys, because the user may have no permission for others.
        key, end = (keys.start + _PROBE_SUFFIX, b"") if keys.end else (keys.start, keys.start + b"\0")
        self._probe: Final = pb.WatchCreateRequest(key=key, range_end=end, start_revision=_PROBE_REVISION)
        self._last: Final = last
        self.rounds_left = rounds
        self._progress = 0
        self._trusts_progress = False
        self._member_revision = 0
        self._ask()

    @property
    def has_caught_up(self) -> bool:
        return not self.rounds_left or (self._trusts_progress and self._progress >= self._last)

    async def receive(self, response: pb.WatchResponse) -> None:
        """Handle a response that is not about the watch itself."""
        if response.created and response.canceled:
            if ERR_COMPACTED.message not in response.cancel_reason:
                raise watch_refusal(response)
            self._trusts_progress = True
            await asyncio.sleep(_PROBE_SECONDS)
            self._ask()
        elif response.created:
            self._trusts_progress |= not self._progress  # an old release answers in the order of the requests
            self._member_revision = response.header.revision
        elif response.compact_revision:
            if self._member_revision >= self._last:
                self.rounds_left -= 1
            # etcd reports no progress while the stream has a compacted watch.
            self._send(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=response.watch_id)))
            self._ask()
        elif response.watch_id == _ALL_WATCHES:
            self._progress = response.header.revision

    def _ask(self) -> None:
        self._send(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
        self._send(pb.WatchRequest(create_request=self._probe))

    def _send(self, request: pb.WatchRequest) -> None:
        self._stream.write(request.SerializeToString())
