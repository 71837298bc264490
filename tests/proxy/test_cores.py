"""The proxies' sans-IO cores compared with simple models: watch broadcasts, director, namespace."""

import random
from dataclasses import dataclass, field

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from kvorum.client.namespace import Namespace
from kvorum.proto import kv_pb2, rpc_pb2
from kvorum.proxy.director import Director
from kvorum.proxy.grpc.responses import SharedResponse
from kvorum.proxy.grpc.watch_broadcast import ClientWatcher, WatchBroadcast, WatchBroadcasts
from tests.support.examples import examples

pytestmark = pytest.mark.long

KEYS = [b"a", b"b", b"c", b"\xff" * 70, b"\xff"]
ENDS = [b"", b"\0", b"b", b"c", b"d", b"\xff" * 80]


def holds(start: bytes, end: bytes, key: bytes) -> bool:
    """Return whether etcd's interval contains a key."""
    return key == start if not end else start <= key and (end == b"\0" or key < end)


@dataclass
class Fed:
    """The revision at which a watcher started, and the revisions that it got."""

    first: int
    seen: list[int] = field(default_factory=list)


class BroadcastsMachine(RuleBasedStateMachine):
    """One key with a history. Broadcasts deliver it at different speeds and may be reopened at any time."""

    def __init__(self) -> None:
        super().__init__()
        self.broadcasts = WatchBroadcasts()
        self.revision = 1
        self.fed: dict[ClientWatcher, Fed] = {}
        self.open: set[WatchBroadcast] = set()

    def _add(self, watcher: ClientWatcher, *, from_now: bool = False) -> None:
        broadcast = self.broadcasts.add(watcher, from_now=from_now)
        if broadcast is not None:
            self.open.add(broadcast)

    @rule(back=st.integers(0, 6))
    def watch(self, back: int) -> None:
        start = max(1, self.revision + 1 - back)
        watcher = ClientWatcher(self, len(self.fed) + 1, b"k", b"", start)
        self.fed[watcher] = Fed(start)
        self._add(watcher)

    @rule(behind=st.integers(0, 2))
    def watch_from_now(self, behind: int) -> None:
        """The member that defines "now" may not have applied the newest revisions yet."""
        watcher = ClientWatcher(self, len(self.fed) + 1, b"k", b"", max(1, self.revision + 1 - behind))
        self._add(watcher, from_now=True)
        self.fed[watcher] = Fed(watcher.next_revision)

    @rule()
    def write(self) -> None:
        self.revision += 1

    def _some(self, at: int) -> WatchBroadcast:
        return sorted(self.open, key=lambda broadcast: broadcast.id)[at % len(self.open)]

    @precondition(lambda self: self.open)
    @rule(at=st.integers(0, 100), many=st.integers(1, 3), full=st.booleans())
    def deliver(self, at: int, many: int, full: bool) -> None:
        broadcast = self._some(at)
        last = min(self.revision, broadcast.next_revision + many - 1)
        if last < broadcast.next_revision:
            return
        header = rpc_pb2.ResponseHeader(revision=self.revision)
        events = [
            kv_pb2.Event(kv=kv_pb2.KeyValue(key=b"k", mod_revision=one))
            for one in range(broadcast.next_revision, last + 1)
        ]
        delivery = SharedResponse(header, events)
        waiting = None
        for watcher in broadcast.watchers:
            messages = delivery.messages(watcher)
            if full and messages and waiting is None:
                waiting = watcher  # its client does not read
                continue
            for message in messages:
                response = rpc_pb2.WatchResponse.FromString(message)
                assert (response.watch_id, response.header.revision) == (watcher.id, last)
                self.fed[watcher].seen += [event.kv.mod_revision for event in response.events]
            watcher.next_revision = max(watcher.next_revision, last + 1)
        if (waiting is not None and self.broadcasts.remove(waiting) is not None) or self.broadcasts.advance(
            broadcast, last + 1
        ):
            self.open.discard(broadcast)
        if waiting is not None:
            self._add(waiting)

    @precondition(lambda self: self.open)
    @rule(at=st.integers(0, 100))
    def ends_upstream(self, at: int) -> None:
        broadcast = self._some(at)
        self.open.discard(broadcast)
        for watcher in self.broadcasts.dissolve(broadcast):
            self._add(watcher)

    @precondition(lambda self: self.fed)
    @rule(at=st.integers(0, 100))
    def leave(self, at: int) -> None:
        watcher = list(self.fed)[at % len(self.fed)]
        del self.fed[watcher]
        broadcast = self.broadcasts.remove(watcher)
        if broadcast is not None:
            self.open.discard(broadcast)

    @invariant()
    def no_event_is_lost_or_repeated(self) -> None:
        self.broadcasts.check_invariants()
        assert set(self.broadcasts) == self.open
        for watcher, fed in self.fed.items():
            assert fed.seen == list(range(fed.first, fed.first + len(fed.seen)))
            assert watcher.broadcast is not None
            assert watcher.broadcast.next_revision <= fed.first + len(fed.seen)


BroadcastsMachine.TestCase.settings = settings(max_examples=examples(60), stateful_step_count=30)
TestBroadcasts = BroadcastsMachine.TestCase


def test_large_responses_are_split_only_on_request() -> None:
    events = [
        kv_pb2.Event(kv=kv_pb2.KeyValue(key=b"k", mod_revision=7, value=b"x" * 900_000)) for _ in range(5)
    ]
    delivery = SharedResponse(rpc_pb2.ResponseHeader(revision=9), events)
    whole, cut = ClientWatcher(None, 0, b"k", b"", 1), ClientWatcher(None, 3, b"k", b"", 1)
    cut.fragment = True
    assert len(delivery.messages(whole)) == 1
    pieces = [rpc_pb2.WatchResponse.FromString(message) for message in delivery.messages(cut)]
    assert [piece.fragment for piece in pieces] == [True, True, False]
    assert sum(len(piece.events) for piece in pieces) == 5
    assert {(piece.watch_id, piece.header.revision) for piece in pieces} == {(3, 7)}


@given(st.binary(max_size=3), st.binary(max_size=3), st.sampled_from([b"", b"\0", b"\1", b"b", b"\xff\xff"]))
def test_a_namespace_keeps_the_meaning_of_intervals(prefix: bytes, key: bytes, end: bytes) -> None:
    namespace = Namespace(prefix)
    start, stop = namespace.interval(key, end)
    for other in (b"", b"\0", b"a", b"b", b"\xff", b"\xff\xff\xff", key, key + b"\0"):
        assert holds(start, stop, prefix + other) == holds(key, end, other)
    if end and prefix and stop > start:
        for outside in (b"", prefix[:-1], prefix[:-1] + bytes((min(255, prefix[-1] + 1),))):
            assert outside.startswith(prefix) or not holds(start, stop, outside)


def test_a_failed_endpoint_is_excluded_for_a_while() -> None:
    director = Director(5.0, random.Random(1).shuffle)
    assert director.refresh(["http://a:1", "nonsense", "http://b:2"]) == ["nonsense"]
    first, second = director.available(10.0)
    assert director.failed(first, 10.0)
    assert not director.failed(first, 12.0)
    assert director.available(14.9) == [second]
    assert director.available(15.0) == [first, second]
    director.failed(first, 15.0)
    director.refresh(["http://a:1"])
    assert [str(one.url) for one in director.available(15.0)] == ["http://a:1"]
