"""Watch responses of the v3 proxy, encoded once for all watchers with the same options. Sans-IO."""

from collections.abc import Sequence
from typing import Final, final

from kvorum.base import limits
from kvorum.proto import kv_pb2, rpc_pb2
from kvorum.proto.wire import varint
from kvorum.proxy.grpc.watch_broadcast import ClientWatcher

_ID_TAG: Final = b"\x10"
"""The tag of field 2, a varint. Fields may come in any order, so the watch ID can be appended."""
_FRAGMENT_BYTES: Final = limits.MAX_REQUEST_BYTES + limits.GRPC_OVERHEAD_BYTES
"""The size at which members split the responses of watchers with ``fragment``."""


def with_id(body: bytes, watch_id: int) -> bytes:
    return body + _ID_TAG + varint(watch_id) if watch_id else body


@final
class SharedResponse:
    """The events of one member's response, encoded for each watcher.

    The header names the revision of the last event. etcd's may name revisions whose events it has not sent
    yet, so a client that resumed from there would lose them.
    """

    def __init__(self, header: rpc_pb2.ResponseHeader, events: Sequence[kv_pb2.Event]) -> None:
        self._events: Final = events
        self.first_revision: Final = events[0].kv.mod_revision
        self.last_revision: Final = events[-1].kv.mod_revision
        self._header: Final = rpc_pb2.ResponseHeader()
        self._header.CopyFrom(header)
        self._header.revision = self.last_revision
        self._made: Final[dict[tuple[tuple[bool, bool, bool], int, bool], list[bytes]]] = {}

    def messages(self, watcher: ClientWatcher) -> list[bytes]:
        """Return the messages for a watcher, or none if it has seen all events or filters them."""
        start = max(watcher.next_revision, self.first_revision)
        name = (watcher.options, start, watcher.fragment)
        bodies = self._made.get(name)
        if bodies is None:
            bodies = self._made[name] = self._make(watcher, start)
        return [with_id(body, watcher.id) for body in bodies]

    def _make(self, watcher: ClientWatcher, start: int) -> list[bytes]:
        events = [one for one in self._events if one.kv.mod_revision >= start and watcher.wants(one)]
        if not events:
            return []
        response = rpc_pb2.WatchResponse(header=self._header, events=events)
        if not watcher.prev_kv:
            for event in response.events:
                event.ClearField("prev_kv")
        if not watcher.fragment or response.ByteSize() <= _FRAGMENT_BYTES:
            return [response.SerializeToString()]
        return self._fragments(response)

    def _fragments(self, whole: rpc_pb2.WatchResponse) -> list[bytes]:
        """Split a response between events, with ``fragment`` set on all but the last part."""
        pieces: list[rpc_pb2.WatchResponse] = []
        size = 0
        for event in whole.events:
            if not pieces or size + event.ByteSize() > _FRAGMENT_BYTES:
                pieces.append(rpc_pb2.WatchResponse(header=self._header, fragment=True))
                size = 0
            pieces[-1].events.add().CopyFrom(event)
            size += event.ByteSize()
        pieces[-1].fragment = False
        return [piece.SerializeToString() for piece in pieces]
