"""The Watch service connects each client's stream to the watch hub.

A stream has no task. It handles the client's requests as they arrive, and mostly responds at once. When the
hub has queued other responses, it calls ``WatchHub.on_ready``. This schedules one ``_flush``, which writes
the responses of all streams. It skips a client that does not read, until that client has read some data.

The hub limits the length of the queues. While a client doesn't read its responses, the member doesn't read
the client's requests. If all queues together are too long, the streams that stay behind are ended.

A watch ends when its user loses the permission. That is checked when users or roles change, not for each
event (``api/permits.py``).

If the client half-closes the stream, its watches go on, as in etcd. Source: etcd
``server/etcdserver/api/v3rpc/watch.go``.
"""

from collections import deque
from functools import partial
from time import perf_counter
from typing import Final, final

from kvorum.api.gate import Gate
from kvorum.api.v3.long_lived_streams import LongLivedStreams
from kvorum.api.v3.service import Methods, parse_streamed
from kvorum.base import limits
from kvorum.errors import (
    ERR_PERMISSION_DENIED,
    ERR_REQUEST_TOO_MANY_REQUESTS,
    ERR_USER_EMPTY,
    INTERNAL,
    UNAVAILABLE,
)
from kvorum.net.grpc.stream_call import StreamCall, StreamListener
from kvorum.proto.rpc_pb2 import WatchCreateRequest, WatchRequest
from kvorum.runtime import failpoint
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.timers import Timers
from kvorum.server.observe.durations import WatchTimes
from kvorum.state.auth.coverage import OPEN_END, Coverage
from kvorum.state.watch.hub import WatchHub
from kvorum.state.watch.response import LongResponse
from kvorum.state.watch.stream import RESERVE, WatchStream
from kvorum.state.watch.watcher import Watcher

_ENDS_AT_ONCE: Final = 50
"""Watches of a closed stream that one step ends."""
_SECONDS_PER_END: Final = 0.000025
_SECONDS_PER_CONNECTION: Final = 0.000025
_SECONDS_PER_BYTE: Final = 0.002 / (1 << 20)
"""Estimates for sending responses, which the connections do in the next turn."""
_READING_SECONDS: Final = 5.0
"""How long a queue may have no room before its stream is ended, while the hub is full."""
_LAST_PROGRESS_SECONDS: Final = 1.0
"""How long progress notifications may delay a shutdown."""
_CHECK_SECONDS: Final = 0.5
"""How often that is checked, while any queue has no room."""


@final
class _Feed(StreamListener):
    """One client's gRPC call, with the stream of the watch hub whose responses are written to the call.

    ``blocked`` is True while the call accepts no more data, because the client does not read.
    ``is_paused`` is True while the member reads no requests, because the stream's queue is too long.
    ``permitted`` is what the user could read at the last check, and includes the keys of all watches.
    """

    __slots__ = ("_service", "blocked", "call", "is_paused", "permitted", "stream")

    def __init__(self, service: WatchService, call: StreamCall, stream: WatchStream) -> None:
        self._service: Final = service
        self.call: Final = call
        self.stream: Final = stream
        self.blocked = False
        self.is_paused = False
        self.permitted: Coverage | None = None

    def readable(self) -> None:
        if self.call.unread:
            self._service.read_request(self)

    def ended(self) -> None:
        self._service.close(self)

    def end_unread(self) -> None:
        """End the call, because its client does not read."""
        self.call.close(UNAVAILABLE, "etcdserver: too many unread watch responses")


@final
class WatchService:
    """Handles Watch requests and writes the hub's responses to the connections.

    Invariant: a stream with queued responses is in the hub's list (``WatchHub.take_ready``), in ``_ready``,
    or blocked. In the first two cases a flush is scheduled.
    """

    def __init__(
        self, *, gate: Gate, hub: WatchHub, streams: LongLivedStreams, timers: Timers, times: WatchTimes
    ) -> None:
        self._gate: Final = gate
        self._timers: Final = timers
        self._times: Final = times
        self._hub: Final = hub
        self._streams: Final = streams
        self._feeds: Final[dict[WatchStream, _Feed]] = {}
        self._ready: Final[deque[WatchStream]] = deque()
        self._lanes: Final = scheduler_of(timers)
        self._behind: Final[dict[_Feed, float]] = {}
        """The streams whose queues have no room, and since when. The oldest come first."""
        self._is_checking = False
        self._hub.on_ready = self._flush_soon
        streams.before_stop = self._report_progress
        gate.when_narrowed(self._end_forbidden)

    def install(self, server: Methods) -> None:
        server.stream("/etcdserverpb.Watch/Watch", self.watch)

    def watch(self, call: StreamCall) -> None:
        """Serve a stream of watches until its client ends it.

        Raises:
            EtcdError: the client requires a leader and there is none.
        """
        self._streams.add(call)
        client: object = RESERVE if limits.WATCH_RESERVE_METADATA in call.metadata() else call.connection
        stream = self._hub.open_stream(self._timers.time(), client)
        stream.caller = call
        feed = self._feeds[stream] = _Feed(self, call, stream)
        call.listen(feed)

    def close(self, feed: _Feed) -> None:
        """Close a stream. Its watches end in steps, and its queue is no longer read meanwhile."""
        stream = feed.stream
        self._streams.remove(feed.call)
        del self._feeds[stream]
        self._behind.pop(feed, None)
        if len(stream.watchers) <= 1:
            stream.close()
        else:
            self._lanes.events.later(self._hub, partial(self._end_some, stream))

    def _end_some(self, stream: WatchStream) -> bool:
        self._lanes.events.spend(min(len(stream.watchers), _ENDS_AT_ONCE) * _SECONDS_PER_END)
        if stream.end_some(_ENDS_AT_ONCE):
            return True
        stream.close()
        return False

    # --- requests -----------------------------------------------------------------------------------------

    def read_request(self, feed: _Feed) -> None:
        """Carry out a stream's next request. Raises EtcdError if it cannot be parsed."""
        call, stream = feed.call, feed.stream
        began = perf_counter()
        body = call.take_some(1)[0]
        responds_now = not (stream.ready or call.unread or stream.queued_bytes)
        if responds_now:
            stream.ready = True  # so that the hub schedules no flush
        self._handle(feed, body)
        if responds_now:
            stream.ready = False
            self._write(feed)
        self._times.control.observe(perf_counter() - began)
        if stream.queued_bytes and stream.backlogged:
            feed.is_paused = True
            call.pause()

    def _handle(self, feed: _Feed, body: bytes) -> None:
        """Carry out a request. Ignore one of an unknown kind."""
        request, stream = parse_streamed(WatchRequest, body), feed.stream
        kind = request.WhichOneof("request_union")
        if kind == "create_request":
            self._create(feed, request.create_request)
        elif kind == "cancel_request":
            stream.cancel(request.cancel_request.watch_id)
        elif kind == "progress_request":
            stream.request_progress()

    def _create(self, feed: _Feed, asked: WatchCreateRequest) -> None:
        call, stream, users = feed.call, feed.stream, self._gate.users
        key, range_end = asked.key, asked.range_end
        refusal = None
        if users.enabled and asked.start_revision >= 0:  # the hub refuses others, like etcd
            refusal = self._gate.watch_refusal(call, key, range_end)
        if not call.chain.authorized(call, key, range_end, refusal):
            stream.refuse(ERR_REQUEST_TOO_MANY_REQUESTS.message)
        elif refusal is not None:
            stream.refuse(refusal.go_text())
        else:
            feed.permitted = users.readable_by(call.user) if users.enabled else None
            stream.create(asked, self._timers.time())

    # --- permissions --------------------------------------------------------------------------------------

    def _end_forbidden(self) -> None:
        """End the watches whose users may no longer read their keys."""
        if self._gate.users.enabled:
            self._hub.deliver_gathered()
            for feed in list(self._feeds.values()):
                if feed.stream.live_watchers:
                    self._check_watches(feed)

    def _check_watches(self, feed: _Feed) -> None:
        """Cancel a stream's forbidden watches.

        If no other is left, the stream ends instead, because only then does Go's client report the reason.
        """
        call, stream, users = feed.call, feed.stream, self._gate.users
        user = self._gate.permits.holder(call)
        if not user.revision:  # a client that has a password logs in and resumes; any other is refused then
            call.close(UNAVAILABLE, ERR_USER_EMPTY.message)
            return
        before, now = feed.permitted, users.readable_by(user.username)
        feed.permitted = now
        if before is not None and now is not None and now.equals(before):
            return
        forbidden = [
            watcher.id
            for watcher in stream.watchers.values()
            if not watcher.ended and users.refuses_read(user, watcher.key, _range_end(watcher)) is not None
        ]
        if len(forbidden) == stream.live_watchers:
            call.close(ERR_PERMISSION_DENIED.code, ERR_PERMISSION_DENIED.message)
            return
        for watch_id in forbidden:
            stream.cancel(watch_id, ERR_PERMISSION_DENIED().go_text())

    # --- responses ----------------------------------------------------------------------------------------

    def _report_progress(self) -> None:
        """Tell watchers where to resume, since a compaction may have passed their last events."""
        deadline = self._timers.time() + _LAST_PROGRESS_SECONDS
        for feed in list(self._feeds.values()):
            if feed.stream.reporting and not feed.blocked and self._timers.time() < deadline:
                try:
                    self._hub.progress.notify_now(feed.stream)
                    self._drain(feed)
                except Exception as error:
                    feed.call.connection.handler_failed(feed.call, error)

    def _flush_soon(self) -> None:
        self._lanes.events.later(self, self._flush)

    def _flush(self) -> bool:
        """Write queued responses while the lane has time. Returns whether more are left."""
        ready, feeds, lane = self._ready, self._feeds, self._lanes.events
        ready.extend(self._hub.take_ready())
        while ready:
            feed = feeds.get(ready.popleft())
            if feed is None:
                continue
            if feed.blocked:
                self._note_room(feed)
                continue
            connection = feed.call.connection
            before = connection.call_counters.sent_bytes
            seconds = 0 if connection.flush_pending else _SECONDS_PER_CONNECTION
            try:
                self._drain(feed)
            except Exception as error:
                feed.call.connection.handler_failed(feed.call, error)
                feed.call.close(INTERNAL, "internal error")
            if ready:
                lane.spend(seconds + (connection.call_counters.sent_bytes - before) * _SECONDS_PER_BYTE)
                if not lane.has_time():
                    break
        return bool(ready)

    def _drain(self, feed: _Feed) -> None:
        began, queued_events = perf_counter(), self._hub.queued_events
        if self._write(feed):
            events = queued_events - self._hub.queued_events
            self._times.observe(perf_counter() - began, max(events, 1))

    def _write(self, feed: _Feed) -> int:
        """Write until the queue is empty or the call accepts no more. Returns the number of responses."""
        call, stream = feed.call, feed.stream
        writes = 0
        while stream.queued_bytes:
            if failpoint.enabled:
                failpoint.hit("beforeSendWatchResponse")
            written = _write_some(call, stream)
            if not written:
                feed.blocked = True
                call.when_writable(partial(self._unblock, feed))
                break
            stream.advance(written)
            writes += written
        if feed.is_paused and not stream.backlogged:
            feed.is_paused = False
            call.resume()
        if feed.blocked or self._behind:
            self._note_room(feed)
        return writes

    def _note_room(self, feed: _Feed) -> None:
        """Note since when a client has not made room in its queue."""
        if feed.stream.has_room:
            self._behind.pop(feed, None)
            return
        self._behind.setdefault(feed, self._timers.time())
        if not self._is_checking:
            self._is_checking = True
            self._timers.call_later(_CHECK_SECONDS, self._check_queues)

    def _check_queues(self) -> None:
        """End the streams that have been behind for too long, if the hub is full."""
        timers = self._timers
        if self._hub.is_full:
            late = timers.time() - _READING_SECONDS
            for feed, since in list(self._behind.items()):
                if since <= late:
                    self._lanes.requests.submit(self, feed.end_unread)
        self._is_checking = bool(self._behind)
        if self._is_checking:
            timers.call_later(_CHECK_SECONDS, self._check_queues)

    def _unblock(self, feed: _Feed) -> None:
        feed.blocked = False
        self._ready.append(feed.stream)
        self._flush_soon()


def _range_end(watcher: Watcher) -> bytes:
    """Return the end of a watcher's range as in its request."""
    return b"" if watcher.single else watcher.end or OPEN_END


def _write_some(call: StreamCall, stream: WatchStream) -> int:
    """Write the first responses of a queue. Return how many, 0 if the call accepts no more."""
    first = stream.first()
    if isinstance(first, LongResponse):
        return int(call.write_pieces(first.head, first.events))
    few = [first] if first and len(stream.queue) == 1 else stream.next_batch(limits.STREAM_BATCH_BYTES)
    return len(few) if call.write_batch(few) else 0
