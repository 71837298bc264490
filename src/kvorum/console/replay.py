"""Reads the deletions between two revisions, with a watch that has an end.

A member does not say when a watch has caught up. Two signs replace that:

- The answer to a request for progress follows all older events. But etcd before 3.4.25 and 3.5.8 answers at
  once. So an answer counts only if the member has shown that it is newer.
- etcd serves the watches that are behind in rounds, and each round advances them by 1,000 revisions or more.
  It cancels a watch with a negative revision, the *probe*, in its next round. So probes count the rounds.
  Kvorum and recent releases of etcd refuse a probe at once.

``AsyncWatch`` cannot send probes, and it would make an object of each of a million events.
"""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from typing import Final, final

from kvorum.client import AsyncClient, prefix
from kvorum.client.calls import ClientStream
from kvorum.client.errors import error_of
from kvorum.client.session import decode
from kvorum.client.watch import watch_refusal
from kvorum.console import limits
from kvorum.errors import ERR_COMPACTED, UNAVAILABLE
from kvorum.proto import kv_pb2
from kvorum.proto import rpc_pb2 as pb

_REVISIONS_PER_ROUND: Final = 1000
"""etcd ``watcher_group.go``: ``watchBatchMaxRevs``."""
_PROBE_REVISION: Final = -2
"""It counts as compacted in any store. A store without a compaction accepts -1."""
_PROBE_SUFFIX: Final = b"\0probe"
"""A gRPC proxy merges watches of the same key, so the probe has a key of its own."""
_ALL_WATCHES: Final = -1


async def deletions(
    client: AsyncClient, branch: bytes, first: int, last: int
) -> AsyncGenerator[Sequence[kv_pb2.Event], None]:
    """Yield the deletions below ``branch`` in whole revisions, from ``first`` to ``last`` or further."""
    stream = await client._session.stream("Watch/Watch", client._timeout, require_leader=True)
    try:
        stream.max_message_bytes = limits.DELETION_BYTES
        start, end = prefix(branch)
        create = pb.WatchCreateRequest(
            key=start, range_end=end, start_revision=first, filters=[pb.WatchCreateRequest.NOPUT]
        )
        stream.write(pb.WatchRequest(create_request=create).SerializeToString())
        if (created := await _read(stream)).canceled:
            raise watch_refusal(created)
        probes = _Probes(stream, start + _PROBE_SUFFIX, first, last)
        while not probes.has_caught_up:
            response = await _read(stream)
            if response.watch_id != created.watch_id or response.created:
                await probes.receive(response)
            elif response.canceled:
                raise watch_refusal(response)
            elif response.events:
                yield response.events
                if response.events[-1].kv.mod_revision >= last:
                    return
    finally:
        stream.cancel()


async def _read(stream: ClientStream) -> pb.WatchResponse:
    if (message := await stream.read()) is None:
        raise error_of(UNAVAILABLE, "the member has ended the watch")
    return decode(pb.WatchResponse, message)


@final
class _Probes:
    """Sends a request for progress and a probe, again and again, until the watch has passed ``last``."""

    def __init__(self, stream: ClientStream, key: bytes, first: int, last: int) -> None:
        self._stream: Final = stream
        self._probe: Final = pb.WatchCreateRequest(key=key, start_revision=_PROBE_REVISION)
        self._last: Final = last
        # A round cancels the probe before it sends its events. So one more round must begin.
        self._rounds_left = (last - first) // _REVISIONS_PER_ROUND + 2
        self._progress = 0
        self._trusts_progress = False
        self._member_revision = 0
        self._ask()

    @property
    def has_caught_up(self) -> bool:
        """Whether all events up to ``last`` have arrived."""
        return not self._rounds_left or (self._trusts_progress and self._progress >= self._last)

    async def receive(self, response: pb.WatchResponse) -> None:
        """Handle a response that is not about the watch itself."""
        if response.created and response.canceled:
            if ERR_COMPACTED.message not in response.cancel_reason:
                raise watch_refusal(response)
            self._trusts_progress = True
            await asyncio.sleep(limits.PROBE_SECONDS)
            self._ask()
        elif response.created:
            self._trusts_progress |= not self._progress  # an old release answers in the order of the requests
            self._member_revision = response.header.revision
        elif response.compact_revision:
            if self._member_revision >= self._last:
                self._rounds_left -= 1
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
