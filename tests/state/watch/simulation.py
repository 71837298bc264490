"""A watch hub with a store and clients, and all operations on them. Each step checks the invariants."""

from typing import Any

from kvorum.proto.rpc_pb2 import WatchResponse
from kvorum.state.watch.hub import WatchHub
from kvorum.state.watch.watcher import encode_id
from tests.state.watch.history import MemoryHistory
from tests.state.watch.invariants import check_hub
from tests.state.watch.reader import Reader, header

Operations = list[tuple[bytes, bytes | None]]


class HubSimulation:
    """Queues, slices and fragments are so small that every limit is reached often."""

    def __init__(self, queue_bytes: int, steps: int, matches: int) -> None:
        self.history = MemoryHistory()
        self.hub = WatchHub(
            self.history,
            1,
            header,
            lambda: 0.5,
            max_response_bytes=120,
            queue_bytes=queue_bytes,
            catch_up_steps=steps,
            matches_at_once=matches,
            progress_interval_seconds=10.0,
        )
        self.now = 0.0
        self.has_unsynced = False
        self.hub.on_unsynced = self._on_unsynced
        self.ready: set[int] = set()
        self.readers: list[Reader] = []
        self.open()

    def _on_unsynced(self) -> None:
        self.has_unsynced = True

    def reader(self, place: int) -> Reader:
        return self.readers[place % len(self.readers)]

    def transact(self, operations: Operations) -> None:
        changes = self.history.apply(operations)
        if changes:
            self.hub.notify(self.history.revision, changes)

    def apply_pass(self, transactions: list[Operations]) -> None:
        """Apply transactions as one pass of the apply queue does, so that their events share responses."""
        self.hub.begin_gathering()
        for operations in transactions:
            self.transact(operations)
        self.hub.end_gathering()

    def create(self, place: int, past: int | None, watch_id: int, options: dict[str, Any]) -> None:
        reader = self.reader(place)
        start = 0 if past is None else max(1, self.history.revision - past)
        taken = encode_id(watch_id) in reader.stream.watchers
        created = reader.create(self.now, start_revision=start, watch_id=watch_id, **options)
        key, end = options["key"] or b"\0", options["range_end"]
        empty = bool(end) and end != b"\0" and key >= end
        assert (created == -1) == (empty or (taken and watch_id != 0))

    def cancel(self, place: int, which: int) -> None:
        stream = self.reader(place).stream
        ids = sorted(watcher.id for watcher in stream.watchers.values())
        assert not stream.cancel(99)
        if ids:
            assert stream.cancel(ids[which % len(ids)])

    def request_progress(self, place: int) -> None:
        self.reader(place).stream.request_progress()

    def open(self) -> None:
        if len(self.readers) < 4:
            self.readers.append(Reader(self.hub.open_stream(self.now), self.history))

    def close(self, place: int) -> None:
        reader = self.readers.pop(place % len(self.readers))
        reader.stream.close()
        assert reader.stream.first() is None
        if not self.readers:
            self.open()

    def read(self, place: int, count: int) -> None:
        self.reader(place).read(count)

    def catch_up(self) -> None:
        if self.has_unsynced:
            self.has_unsynced = self.hub.catch_up.step()

    def compact(self, back: int) -> None:
        revision = self.history.revision - back
        if revision > max(1, self.history.compact_revision):
            self.history.compact(revision)

    def tick(self, seconds: float) -> None:
        self.now += seconds
        self.hub.progress.tick(self.now)
        due = self.hub.progress.next_tick_at
        assert due is None or due > self.now

    def restore(self, transactions: list[Operations], compacted: bool) -> None:
        """Install a leader's snapshot: the hub is not notified of these revisions one by one."""
        for operations in transactions:
            self.history.apply(operations)
        if compacted:
            self.compact(0)
        self.hub.restore(self.history.revision)

    def check(self) -> None:
        streams = [reader.stream for reader in self.readers]
        check_hub(self.hub, streams)
        assert self.hub.streams.keys() == set(streams)
        assert self.has_unsynced or not self.hub.catch_up.has_work, "on_unsynced was not called"
        self.ready.update(id(stream) for stream in self.hub.take_ready())
        queued = [
            len(WatchResponse.FromString(bytes(body)).events) for stream in streams for body in stream.queue
        ]
        assert sum(queued) == self.hub.queued_events, "queued events are miscounted"
        for stream in streams:
            assert not stream.queue or id(stream) in self.ready, "on_ready was not called"
            if not stream.queue:
                self.ready.discard(id(stream))

    def finish(self) -> None:
        """Let all clients read to the end, and check that every matching event has arrived."""
        busy = True
        while busy:
            self.catch_up()
            read = sum(reader.read() for reader in self.readers)
            busy = self.has_unsynced or read > 0
        assert not self.hub.slow_watchers
        for reader in self.readers:
            for watch in reader.live():
                assert not watch.in_fragment
                watch.check_complete(self.history, self.history.revision)
            reader.stream.close()
        check_hub(self.hub, [])
        assert (self.hub.watchers, self.hub.memory.watch_queues.used, self.hub.streams) == (0, 0, {})
