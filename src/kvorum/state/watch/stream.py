"""One Watch stream: its watchers by ID, and the queue of responses that are not yet written.

The queue preserves the order: a watcher's events come before the response that ends it, and progress comes
after the events that it covers. The queue is bounded (the hub's ``queue_bytes``). While it is full, events
are not queued and their watchers are blocked. Once half of the queue has been written, they catch up from the
history. Responses to requests are always queued, so the API applies backpressure: it reads no requests while
the stream is ``backlogged``.

IDs and responses are etcd's (``server/mvcc/watcher.go``, ``server/etcdserver/api/v3rpc/watch.go``).
"""

from collections import deque
from typing import TYPE_CHECKING, Final, final

from kvorum import errors
from kvorum.base import limits
from kvorum.proto.rpc_pb2 import WatchCreateRequest
from kvorum.runtime import failpoint
from kvorum.state.watch import response
from kvorum.state.watch.response import LongResponse, Response
from kvorum.state.watch.watcher import NO_DELETE, NO_PUT, PREV_KV, Watcher, encode_id, long_size

if TYPE_CHECKING:
    from kvorum.state.watch.hub import WatchHub

WATCH_RESPONSE_OVERHEAD_BYTES: Final = 64
"""Memory that a queued response needs besides its bytes."""

INVALID_WATCH_ID: Final = -1
"""The ID in responses that belong to no watch (etcd ``clientv3``: InvalidWatchID)."""

EMPTY_RANGE: Final = "mvcc: watcher range is empty"
DUPLICATE_ID: Final = "mvcc: duplicate watch ID provided on the WatchStream"

_PREFIX_BYTES: Final = 5
"""Size of gRPC's length prefix before each message."""

RESERVE: Final = sentinel("RESERVE")
"""The client of all streams that use the reserve for the clients of gRPC proxies."""

_WATCHER_BYTES: Final = limits.WATCHER_BYTES
_ASSURED_BYTES = limits.ASSURED_WATCH_BYTES  # not final: tests change it

_FILTERS: Final[dict[int, int]] = {
    int(WatchCreateRequest.FilterType.NOPUT): NO_PUT,
    int(WatchCreateRequest.FilterType.NODELETE): NO_DELETE,
}
_SEARCHED_AT_ONCE: Final = 1000
"""Watches that one request examines, in a millisecond. A stream may have a million."""


@final
class WatchStream:
    """A Watch stream, created by ``WatchHub.open_stream``. After ``close``, only ``close`` may be called."""

    __slots__ = (
        "_client",
        "_event_counts",
        "_highest_id",
        "_hub",
        "_latest_start",
        "_next_id",
        "blocked",
        "caller",
        "closed",
        "later",
        "live_watchers",
        "opened_at",
        "progress_interval",
        "progress_wanted",
        "queue",
        "queued_bytes",
        "ready",
        "reporting",
        "slow_watchers",
        "unreported",
        "watchers",
    )

    def __init__(self, hub: WatchHub, opened_at: float, client: object) -> None:
        self._hub: Final = hub
        self._client: Final = client
        self.opened_at: Final = opened_at
        self.caller: object = None
        """The client, for the API's reports."""
        self.watchers: Final[dict[bytes, Watcher]] = {}
        """Watchers by encoded ID. A watcher whose history was compacted stays until it is cancelled.

        Clients choose IDs. The hash of a number is no secret, so some chosen numbers would need millions of
        steps for each search in a dictionary. The hashes of bytes are random.
        """
        self.reporting: Final[dict[bytes, Watcher]] = {}
        """The watchers that requested progress notifications."""
        self.unreported: list[Watcher] = []
        """The reporting watchers that the current tick has yet to visit, in reverse order."""
        self.progress_interval = 0.0
        """Seconds between progress notifications, 0 until a watch requests them."""
        self.blocked: dict[Watcher, None] = {}
        """Watchers that missed an event because the queue was full."""
        self.live_watchers = 0
        """Number of watchers that have not ended."""
        self.slow_watchers = 0
        """Number of watchers that are blocked or catching up."""
        self.later: Final[dict[bytes, Watcher]] = {}
        """The watchers that start after the next revision. The store may have reached some of them since."""
        self.progress_wanted = False
        """Whether a progress request waits for all watchers to be synced."""
        self.queue: Final[deque[Response]] = deque()
        self._event_counts: Final[deque[int]] = deque()
        """The number of events in each response of the queue."""
        self.queued_bytes = 0
        self.ready = False
        """Whether the stream is listed for ``WatchHub.take_ready``."""
        self.closed = False
        self._next_id = 0
        self._highest_id = 0
        """The highest ID that the client has chosen."""
        self._latest_start = 0
        """The highest start revision that the client has asked for."""

    # --- requests -----------------------------------------------------------------------------------------

    def create(self, request: WatchCreateRequest, now: float) -> int:
        """Start the requested watch and queue the response; return the watch ID, -1 if it was rejected."""
        key = request.key or b"\0"
        end = request.range_end
        watch_id = request.watch_id
        start_revision = request.start_revision
        # Whatever can refuse the request comes before the watch is counted, so a refusal undoes nothing.
        if start_revision < 0:
            return self.refuse(errors.ERR_COMPACTED.message)
        if end and end != b"\0" and key >= end:
            return self.refuse(EMPTY_RANGE)
        if watch_id and encode_id(watch_id) in self.watchers:
            return self.refuse(DUPLICATE_ID)
        hub = self._hub
        if not self._may_add(key, end):
            return self.refuse(errors.ERR_REQUEST_TOO_MANY_REQUESTS.message)
        if watch_id:
            self._highest_id = max(self._highest_id, watch_id)
        elif self._find_free_id():
            watch_id = self._next_id
            self._next_id += 1
        else:
            return self.refuse(errors.ERR_REQUEST_TOO_MANY_REQUESTS.message)
        variant = PREV_KV if request.prev_kv else 0
        for kind in request.filters:
            variant |= _FILTERS.get(kind, 0)
        watcher = Watcher(
            self,
            watch_id,
            key,
            None if end == b"\0" else end,
            single=not end,
            variant=variant,
            fragment=request.fragment,
            progress=request.progress_notify,
            start_revision=start_revision,
            next_revision=start_revision or hub.revision + 1,
        )
        hub.memory.long_keys.used += watcher.long_key
        self._hub.memory.watchers.add(_memory_of(watcher.key, watcher.end), self._client)
        self.watchers[watcher.id_field] = watcher
        if start_revision > hub.revision + 1:
            self.later[watcher.id_field] = watcher
            self._latest_start = max(self._latest_start, start_revision)
        if request.progress_notify:
            self.reporting[watcher.id_field] = watcher
            hub.progress.add(self, now)
        # The client learns the ID from this response, so it must be queued before the first event.
        self.push(response.created(hub.header(hub.revision), watch_id))
        hub.start(watcher)
        return watch_id

    def _may_add(self, key: bytes, end: bytes) -> bool:
        pool, size = self._hub.memory.watchers, _memory_of(key, end)
        assured = limits.WATCH_RESERVE_FACTOR * pool.limit if self._client is RESERVE else _ASSURED_BYTES
        is_assured = not self.watchers or pool.owners.get(self._client, 0) + size <= assured
        return self._hub.memory.long_keys.has_room(long_size(key, end)) and (
            is_assured or pool.has_room(size)
        )

    def _find_free_id(self) -> bool:
        """Advance ``_next_id`` to an ID that no watch has. Returns False if that would take too long."""
        for _ in range(_SEARCHED_AT_ONCE):
            if encode_id(self._next_id) not in self.watchers:
                return True
            self._next_id += 1
        if self._highest_id >= 1 << 62:  # the IDs after it could overflow
            return False
        self._next_id = max(self._next_id, self._highest_id + 1)
        return True

    def refuse(self, reason: str) -> int:
        """Reject a create request. Return the ID in the response, which no watch has.

        Go's client shares a stream between watches, and would end the watch with that ID.
        """
        hub = self._hub
        if reason == errors.ERR_REQUEST_TOO_MANY_REQUESTS.message:
            hub.on_failed(self, reason)
        self.push(response.refused(hub.header(hub.revision), INVALID_WATCH_ID, reason))
        return INVALID_WATCH_ID

    def cancel(self, watch_id: int, reason: str = "") -> bool:
        """End a watch and queue the response after its events. Returns False for an unknown ID."""
        watcher = self.watchers.pop(encode_id(watch_id), None)
        if watcher is None:
            return False
        hub = self._hub
        revision = hub.revision if watcher.ended else hub.sent_revision(watcher)
        self._forget(watcher)
        self.push(response.canceled(hub.header(revision), watch_id, reason))
        self.answer_progress()
        return True

    def request_progress(self) -> None:
        """Answer a progress request as soon as all watchers of the stream are synced.

        etcd 3.5.1 answers at once, possibly before events that the answer covers. etcd 3.6 drops the request
        if a watcher is unsynced (``watchable_store.go``: progressIfSync). Requests that arrive meanwhile
        share one answer.
        """
        self.progress_wanted = True
        self.answer_progress()

    def answer_progress(self) -> None:
        """Answer a waiting progress request if all watchers are synced.

        As in etcd 3.6, the request is dropped if a watch begins after the next revision. The client would
        otherwise resume that watch at the present revision when it reconnects (etcd issue 20221).
        """
        if failpoint.enabled and self.progress_wanted:
            failpoint.hit("beforeProgressIfSync")
        if self.progress_wanted and not self.slow_watchers:
            if self._hub.delivery is not None:
                self._hub.waiting_for_delivery[self] = None
                return
            self.progress_wanted = False
            assert not self._hub.gathered.watchers, "progress would overtake events"
            if not self._begins_later():
                self.push(response.progress(self._hub.header(self._hub.revision), INVALID_WATCH_ID))

    def _begins_later(self) -> bool:
        """Return whether a watch of the stream begins after the next revision, or True if that is unknown."""
        if self._latest_start <= self._hub.revision + 1:
            return False
        for _ in range(min(len(self.later), _SEARCHED_AT_ONCE)):
            name, watcher = self.later.popitem()
            if watcher.start_revision > self._hub.revision + 1:
                self.later[name] = watcher
                return True
        return bool(self.later)

    def end_some(self, count: int) -> bool:
        """End up to ``count`` watches without a response. Returns whether there are more."""
        while self.watchers and count > 0:
            self._forget(self.watchers.popitem()[1])
            count -= 1
        return bool(self.watchers)

    def _forget(self, watcher: Watcher) -> None:
        self.reporting.pop(watcher.id_field, None)
        self.later.pop(watcher.id_field, None)
        self._hub.memory.long_keys.used -= watcher.long_key
        self._hub.memory.watchers.add(-_memory_of(watcher.key, watcher.end), self._client)
        self._hub.stop(watcher)

    def close(self) -> None:
        """End all watches without a response, and drop the queue."""
        if self.closed:
            return
        self.closed = True
        hub = self._hub
        if self.progress_interval:
            hub.progress.stream_closed()
        self.end_some(len(self.watchers))
        self.unreported.clear()
        hub.stream_closed(self, sum(self._event_counts))
        for message in self.queue:
            if isinstance(message, LongResponse):
                hub.release(message)
        self.queue.clear()
        self._event_counts.clear()
        self.queued_bytes = 0

    # --- the queue ----------------------------------------------------------------------------------------

    def push(self, message: bytes) -> None:
        """Queue a response without events."""
        size = self.enqueue(message, 0)
        self._hub.memory.watch_queues.used += size

    def enqueue(self, message: Response, events: int) -> int:
        """Queue a response; return its size in the queue, which the hub counts."""
        size = len(message) + WATCH_RESPONSE_OVERHEAD_BYTES
        if type(message) is LongResponse:  # quicker than isinstance, for each event and watcher
            self._hub.memory.watch_events.share(message.events)
        self.queue.append(message)
        self._event_counts.append(events)
        self.queued_bytes += size
        if not self.ready:
            self._hub.note_ready(self)
        return size

    def first(self) -> Response | None:
        return self.queue[0] if self.queue else None

    def next_batch(self, max_bytes: int) -> list[bytes]:
        """Return the next responses to write, no more than fit into ``max_bytes``, but at least one.

        A ``LongResponse`` is written alone: the result is empty if it is the next one.
        """
        batch: list[bytes] = []
        size = 0
        for message in self.queue:
            size += len(message) + _PREFIX_BYTES
            if isinstance(message, LongResponse) or (size > max_bytes and batch):
                break
            batch.append(message)
        return batch

    def advance(self, count: int = 1) -> None:
        """Remove the first ``count`` responses, which have been written."""
        queue, event_counts = self.queue, self._event_counts
        size = WATCH_RESPONSE_OVERHEAD_BYTES * count
        events = 0
        for _ in range(count):
            message = queue.popleft()
            if type(message) is LongResponse:
                self._hub.release(message)
            size += len(message)
            events += event_counts.popleft()
        self.queued_bytes -= size
        hub = self._hub
        hub.responses_written(size, events)
        if self.blocked and self.has_room:
            hub.catch_up.unblock(self)

    @property
    def has_room(self) -> bool:
        """Whether half of the queue is free, so that blocked watchers can catch up."""
        return self.queued_bytes <= self._hub.queue_bound() >> 1

    @property
    def backlogged(self) -> bool:
        """Whether further requests should wait until the client has read responses."""
        return self.queued_bytes >= self._hub.queue_bound()


def _memory_of(key: bytes, end: bytes | None) -> int:
    return _WATCHER_BYTES + len(key) + len(end or b"")
