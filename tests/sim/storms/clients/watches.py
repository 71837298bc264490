"""Watchers, and the check of their guarantee: every change of the range, once and in order.

A watcher has one or more watches on one stream. It cancels them, creates them again, and asks for progress.
At times it reads slowly, so that its queue fills and its watches must catch up from the store's history. When
its member dies, it reconnects to another one. Each watch then continues after the last revision that it saw.
A watch whose revision was compacted is cancelled, and restarts at the compacted revision itself.

The guarantee has one exception, as in etcd. If a transaction changes a key twice, a compaction at its
revision keeps only the second change.
"""

import random
from typing import TYPE_CHECKING, Final, final

from kvorum.proto.kv_pb2 import Event, KeyValue
from kvorum.proto.rpc_pb2 import WatchCreateRequest, WatchResponse
from kvorum.sim.checkers.model import COMPACTED, KeyChange, in_range, message_of
from kvorum.sim.trace import ViolationError
from kvorum.state.watch.stream import INVALID_WATCH_ID, WatchStream

if TYPE_CHECKING:
    from kvorum.sim.member import Running
    from tests.sim.storms.cluster import StormCluster
    from tests.sim.storms.member import StormMember

CHECKER: Final = "watch"
RETRY_SECONDS: Final = 0.3
RANGES: Final = ((b"k", b"l"), (b"k01", b""), (b"k", b"k02"), (b"l/", b"l0"), (b"t", b"u"), (b"\0", b"\0"))
FUTURE_REVISIONS: Final = 40
"""How far in the future some watches begin, at most."""


@final
class Watch:
    """One watch of one range, over all the streams that it needs."""

    def __init__(self, cluster: StormCluster, name: str, key: bytes, end: bytes, dice: random.Random) -> None:
        self._cluster: Final = cluster
        self.name: Final = name
        self._key: Final = key
        self._end: Final = end
        self._dice: Final = dice
        self._wants_previous: Final = dice.random() < 0.3
        """Whether events include the previous value."""
        kinds = WatchCreateRequest.FilterType
        self._filters: Final = dice.choice(([], [], [], [kinds.NOPUT], [kinds.NODELETE]))
        """The kinds of events that the member filters out."""
        self._fragment: Final = dice.random() < 0.3
        """Whether a revision with many changes may arrive in several responses."""
        self.next_revision = 1
        if dice.random() < 0.25:
            self.next_revision = cluster.oracle.model.revision + dice.randrange(2, FUTURE_REVISIONS)
        self._started = 0
        """The start revision on the current stream."""
        self._expected: list[KeyChange] = []
        self._looked = 0
        self._events = 0

    def request(self) -> WatchCreateRequest:
        """Return the request that creates the watch on a new stream."""
        self._started = self.next_revision
        return WatchCreateRequest(
            key=self._key,
            range_end=self._end,
            start_revision=self.next_revision,
            progress_notify=self._dice.random() < 0.5,
            prev_kv=self._wants_previous,
            filters=self._filters,
            fragment=self._fragment,
        )

    def take(self, response: WatchResponse) -> None:
        """Check a response with events, or a progress notification."""
        self._collect_expected()
        for event in response.events:
            self._event(event)
        if response.fragment:
            if not self._fragment or not response.events:
                raise ViolationError(CHECKER, f"{self.name} got a fragment without asking for fragments")
        elif response.events:
            self._check_revision_complete(response.events[-1].kv.mod_revision)
        else:
            self.progress(response.header.revision)

    def _collect_expected(self) -> None:
        """Collect the model's new changes that this watch must receive."""
        changes = self._cluster.oracle.model.changes
        for change in changes[self._looked :]:
            kinds = WatchCreateRequest.FilterType
            kind = kinds.NODELETE if change.now is None else kinds.NOPUT
            is_ours = in_range(change.key, self._key, self._end) and kind not in self._filters
            if is_ours and change.revision >= self.next_revision:
                self._expected.append(change)
        self._looked = len(changes)

    def _event(self, event: Event) -> None:
        kv = event.kv
        what = f"{'DELETE' if event.type else 'PUT'} {kv.key!r} at {kv.mod_revision}"
        got = (kv.mod_revision, kv.key, bool(event.type))
        for change in self._expected[self._events :]:
            if (change.revision, change.key, change.now is None) == got:
                break
            if not self._may_be_removed(change):
                raise ViolationError(CHECKER, f"{self.name} got {what} instead of {change}")
            self._events += 1
        else:
            raise ViolationError(CHECKER, f"{self.name} got {what}: a repeat, or unknown to the model")
        if change.now is not None and (change.now.value, change.now.version) != (kv.value, kv.version):
            raise ViolationError(CHECKER, f"{self.name} got {what} with another value than {change}")
        if self._wants_previous:
            self._check_previous(event, what)
        self._events += 1

    def _may_be_removed(self, change: KeyChange) -> bool:
        """Return whether a change is of a compacted revision that changed the same key again."""
        model = self._cluster.oracle.model
        of_revision = [each for each in model.past[change.key] if each.revision == change.revision]
        return change.revision <= model.compacted and change in of_revision[:-1]

    def _check_previous(self, event: Event, what: str) -> None:
        """Check the previous value of an event. A compaction may have removed it.

        As in etcd, a put that creates its key has no previous value, even if the same transaction deleted the
        key.
        """
        model = self._cluster.oracle.model
        revision = event.kv.mod_revision - 1
        creates = event.kv.create_revision == event.kv.mod_revision
        before = None if creates else model.at(event.kv.key, revision)
        expected = KeyValue() if before is None else message_of(event.kv.key, before)
        if event.prev_kv != expected and not (revision < model.compacted and event.prev_kv == KeyValue()):
            raise ViolationError(CHECKER, f"{self.name} got {what} with another previous value")

    def _check_revision_complete(self, revision: int) -> None:
        """Check that a response ends with a complete revision."""
        if (missing := self.missing) is not None and missing.revision == revision:
            raise ViolationError(CHECKER, f"{self.name} got only a part of revision {revision}")
        self.next_revision = revision + 1

    def progress(self, revision: int) -> None:
        """Check a progress notification: all changes up to this revision must have arrived."""
        if revision + 1 < self._started:
            raise ViolationError(
                CHECKER, f"{self.name} began at {self._started}, but got progress up to {revision}"
            )
        if (missing := self.missing) is not None and missing.revision <= revision:
            raise ViolationError(CHECKER, f"{self.name} got progress up to {revision} without {missing}")
        self.next_revision = max(self.next_revision, revision + 1)

    def interrupted(self) -> None:
        """Handle the end of a stream or watch.

        A revision of which only some fragments came is sent again in full.
        """
        while self._events and self._expected[self._events - 1].revision >= self.next_revision:
            self._events -= 1

    def compacted(self, revision: int) -> None:
        """Continue at a compacted revision, after the member cancelled the watch because of a compaction."""
        if self.next_revision >= revision:
            raise ViolationError(CHECKER, f"{self.name} was at {self.next_revision}, compacted is {revision}")
        self._cluster.trace.note(f"{self.name} fell behind the compaction at {revision}")
        self._collect_expected()
        self.next_revision = revision
        while self._events < len(self._expected) and self._expected[self._events].revision < revision:
            self._events += 1

    @property
    def missing(self) -> KeyChange | None:
        """The first change that must still arrive, or None."""
        self._collect_expected()
        return next((each for each in self._expected[self._events :] if not self._may_be_removed(each)), None)


@final
class SimulatedWatcher:
    """A client with some watches on one stream."""

    def __init__(self, cluster: StormCluster, name: str, first_range: int, dice: random.Random) -> None:
        """``first_range`` is the index of the first watch's range; the other watches use the next ones."""
        self._cluster: Final = cluster
        self.name: Final = name
        self._dice: Final = dice
        self._running: Running | None = None
        self._member: StormMember | None = None
        self._stream: WatchStream | None = None
        self._reading = True
        self._scheduled = False
        ranges = (RANGES[(first_range + number) % len(RANGES)] for number in range(dice.choice((1, 1, 2, 4))))
        self._watches: Final = [
            Watch(cluster, f"{name}/{number}", key, end, dice) for number, (key, end) in enumerate(ranges)
        ]
        self._asked: Final[dict[int, Watch]] = {}
        """Watches that the member has not confirmed yet."""
        self._by_id: Final[dict[int, Watch]] = {}
        """The open watches of the stream."""
        self._ended: Final[set[int]] = set()
        """Watches that the member cancelled because of a compaction, and that the client cancelled then."""
        self._awaits_refusal = False
        """Whether the next response must refuse a watch from a negative revision."""

    # --- streams ------------------------------------------------------------------------------------------

    def open(self) -> None:
        """Open a stream to some member, or retry later if that member is down."""
        cluster = self._cluster
        member = cluster.nth(self._dice.randrange(1 << 30))
        running = member.running
        if running is None or running.process.paused:
            cluster.loop.call_later(RETRY_SECONDS, self.open)
            return
        starts = [watch.next_revision for watch in self._watches]
        cluster.trace.note(f"{self.name} watches at {member.name} from {starts}")
        stream = running.node.watch_hub.open_stream(running.process.time())
        self._member, self._running, self._stream = member, running, stream
        member.streams[stream] = self
        self._awaits_refusal = cluster.profile.negative_revisions and self._dice.random() < 0.2
        if self._awaits_refusal:
            stream.create(WatchCreateRequest(key=b"k00", start_revision=-1), running.process.time())
        for watch in self._watches:
            self._create(stream, watch)
        if self._dice.random() < 0.5:
            stream.request_progress()
        if self._dice.random() < 0.3:
            self._stop_reading()

    def _create(self, stream: WatchStream, watch: Watch) -> None:
        assert self._running is not None, "no stream is open"
        watch_id = stream.create(watch.request(), self._running.process.time())
        if watch_id in self._by_id or watch_id in self._asked:
            raise ViolationError(CHECKER, f"{self.name} got the ID {watch_id} for two watches")
        self._asked[watch_id] = watch

    def lost(self) -> None:
        """Reconnect later, because the stream ended."""
        self._stream = None
        self._scheduled = False
        for watch in self._by_id.values():
            watch.interrupted()
        for ids in (self._asked, self._by_id, self._ended):
            ids.clear()
        self._cluster.loop.call_later(self._dice.random() * RETRY_SECONDS, self.open)

    def _leave(self) -> None:
        """Close the stream and reconnect elsewhere."""
        stream, member = self._stream, self._member
        assert stream is not None, "no stream is open"
        assert member is not None, "no stream is open"
        stream.close()
        member.streams.pop(stream, None)
        self.lost()

    def _stop_reading(self) -> None:
        self._reading = False
        self._cluster.loop.call_later(self._dice.expovariate(0.5), self._resume_reading)

    def _resume_reading(self) -> None:
        self._reading = True
        self.readable()

    def readable(self) -> None:
        """Schedule a read, because the stream has a message."""
        running = self._running
        if self._reading and not self._scheduled and self._stream is not None and running is not None:
            self._scheduled = True
            running.process.call_later(0.001, self._read)

    def _read(self) -> None:
        self._scheduled = False
        stream = self._stream
        while stream is not None and self._reading:
            message = stream.first()
            if message is None:
                return
            stream.advance()
            response = WatchResponse.FromString(bytes(message))
            if response.canceled and self._running is not None and self._running.node.damage.cause:
                self._leave()
                return
            self._take(stream, response)
            if self._cluster.is_closing:
                continue
            draw = self._dice.random()
            if draw < 0.02:
                self._stop_reading()
            elif draw < 0.07:
                stream.request_progress()
            elif draw < 0.08:
                self._leave()
                return
            elif draw < 0.12 and self._by_id:
                stream.cancel(self._dice.choice(list(self._by_id)))

    def _take(self, stream: WatchStream, response: WatchResponse) -> None:
        watch_id = response.watch_id
        if self._awaits_refusal:
            self._awaits_refusal = False
            if not response.canceled or response.cancel_reason != COMPACTED:
                raise ViolationError(CHECKER, f"{self.name} may watch from a negative revision")
        elif response.created:
            if watch_id not in self._asked:
                raise ViolationError(CHECKER, f"{self.name} cannot create a watch: {response.cancel_reason}")
            self._by_id[watch_id] = self._asked.pop(watch_id)
        elif watch_id == INVALID_WATCH_ID:
            for watch in self._by_id.values():
                watch.progress(response.header.revision)
        elif watch_id in self._by_id:
            if response.canceled:
                self._canceled(stream, response)
            else:
                self._by_id[watch_id].take(response)
        elif not response.canceled or watch_id not in self._ended:
            raise ViolationError(CHECKER, f"{self.name} got a response for an unknown watch: {response}")

    def _canceled(self, stream: WatchStream, response: WatchResponse) -> None:
        """Replace a watch that was cancelled, by this client or because of a compaction."""
        watch = self._by_id.pop(response.watch_id)
        watch.interrupted()
        if response.compact_revision:
            watch.compacted(response.compact_revision)
            self._ended.add(response.watch_id)
            stream.cancel(response.watch_id)
        elif response.cancel_reason:
            raise ViolationError(CHECKER, f"{watch.name} was cancelled: {response.cancel_reason}")
        self._create(stream, watch)

    def check_complete(self) -> None:
        """Check after the storm that every watch received all changes."""
        for watch in self._watches:
            if watch.missing is not None:
                raise ViolationError(CHECKER, f"{watch.name} never got {watch.missing}")

    @property
    def is_complete(self) -> bool:
        """Whether every watch has received all changes."""
        return all(watch.missing is None for watch in self._watches)
