"""The state behind ``Election.Observe``, compared with the full history of an election."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvorum.features.locks.election_observer import FOLLOWING, UNSURE, VACANT, KeptValues, Leadership
from kvorum.features.locks.limits import ELECTION_OBSERVER_QUEUE_VALUES
from kvorum.proto.kv_pb2 import KeyValue
from kvorum.runtime.memory import Pool
from kvorum.storage.mvcc.keyvalue import encode
from tests.support.counting.work import peak_bytes
from tests.support.examples import examples

BOUND = 200


class Election:
    """An election's keys, of which the oldest leads, and all values that leaders have proclaimed."""

    def __init__(self) -> None:
        self.revision = 1
        self.keys: dict[bytes, bytes] = {}
        self.said: list[tuple[int, bytes]] = []

    def put(self, key: bytes, value: bytes) -> bytes:
        self.revision += 1
        created = KeyValue.FromString(self.keys[key]).create_revision if key in self.keys else self.revision
        kv = self.keys[key] = encode(key, created, self.revision, 1, value, 0)
        if self.leader() == kv:
            self.said.append((self.revision, kv))
        return kv

    def delete(self, key: bytes) -> None:
        self.revision += 1
        led = self.leader() == self.keys.pop(key)
        leader = self.leader()
        if led and leader is not None:
            self.said.append((self.revision, leader))

    def leader(self) -> bytes | None:
        """Return the oldest key's value. ``keys`` is in order of creation."""
        return next(iter(self.keys.values()), None)


def test_a_client_that_does_not_read_is_woken_once_and_has_few_values() -> None:
    woken = []
    leadership = Leadership(lambda: woken.append(True), 1 << 20)
    leadership.start_read()
    leadership.store_read(1, None)
    election = Election()
    most = 0
    for _ in range(1000):
        leadership.key_changed(b"e/1", election.put(b"e/1", b""))
        most = max(most, leadership.queued)
    assert most == ELECTION_OBSERVER_QUEUE_VALUES
    assert len(woken) == 1


STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("put"), st.sampled_from([b"e/1", b"e/2", b"e/3"]), st.integers(0, 150)),
        st.tuples(st.just("delete"), st.sampled_from([b"e/1", b"e/2", b"e/3"]), st.just(0)),
        st.tuples(st.just("take"), st.just(b""), st.integers(1, 3)),
        st.tuples(st.just("ask"), st.just(b""), st.just(0)),
    ),
    max_size=40,
)


def take(leadership: Leadership, election: Election, heard: list[tuple[int, bytes]], most: int) -> None:
    """Read values as ``Election.Observe`` does when the client reads."""
    while most:
        led = leadership.take()
        if led is not None:
            heard.append(led)
            most -= 1
        elif leadership.state == UNSURE:
            leadership.start_read()
            leadership.store_read(election.revision, election.leader())
        else:
            return


@settings(max_examples=examples(300))
@given(STEPS)
def test_the_last_value_is_always_sent_and_the_order_is_kept(steps: list[tuple[str, bytes, int]]) -> None:
    election = Election()
    heard: list[tuple[int, bytes]] = []
    wakes: list[None] = []
    leadership = Leadership(lambda: wakes.append(None), BOUND)
    answer: tuple[int, bytes | None] | None = None
    """The result of a read. The observer gets it after the next change."""
    for kind, key, number in steps:
        wakes.clear()
        if kind != "ask" and answer is not None:
            leadership.store_read(*answer)
            answer = None
        if kind == "ask" and answer is None and leadership.state == UNSURE and not leadership.queued:
            leadership.start_read()
            answer = election.revision, election.leader()
            continue
        idle = leadership.state != UNSURE and not leadership.queued
        if kind == "put":
            leadership.key_changed(key, election.put(key, bytes(number)))
        elif kind == "delete" and key in election.keys:
            election.delete(key)
            leadership.key_changed(key, None)
        elif kind == "take":
            take(leadership, election, heard, number)
            continue
        woken = leadership.state == UNSURE or leadership.queued
        assert wakes or not (idle and woken), "something to do, and nobody was woken"
    take(leadership, election, heard, -1)
    leader = election.leader()
    assert leadership.state == (VACANT if leader is None else FOLLOWING)
    if leader is not None:
        assert heard[-1][1] == leader
    revisions = [revision for revision, _ in heard]
    assert revisions == sorted(revisions)
    words = [kv for _, kv in heard]
    said = iter(kv for _, kv in election.said)
    assert all(kv in said for kv in words), "something was told twice, or was never so"


def test_a_fast_client_gets_every_value() -> None:
    election = Election()
    heard: list[tuple[int, bytes]] = []
    leadership = Leadership(lambda: None, BOUND)
    take(leadership, election, heard, -1)
    for number in range(20):
        leadership.key_changed(b"e/1", election.put(b"e/1", bytes(number)))
        take(leadership, election, heard, -1)
    assert heard == election.said


def test_a_change_that_was_already_read_is_ignored() -> None:
    """A revision with many changes is visible before the observer has got all of them."""
    election = Election()
    heard: list[tuple[int, bytes]] = []
    kv = election.put(b"e/1", b"first")
    leadership = Leadership(lambda: None, BOUND)
    take(leadership, election, heard, -1)
    leadership.key_changed(b"e/1", kv)
    take(leadership, election, heard, -1)
    assert heard == election.said


def test_a_value_larger_than_the_queue_is_sent() -> None:
    leadership = Leadership(lambda: None, BOUND)
    kv = encode(b"e/1", 5, 5, 1, bytes(2 * BOUND), 0)
    leadership.start_read()
    leadership.store_read(5, kv)
    assert leadership.take() == (5, kv)
    assert leadership.take() is None


@pytest.mark.interpreted
def test_a_long_key_is_not_compared_for_each_observer() -> None:
    class Key(bytes):
        comparisons = 0
        __hash__ = bytes.__hash__

        def __eq__(self, other: object) -> bool:
            Key.comparisons += 1
            return super().__eq__(other)

    election = Election()
    observers = [Leadership(lambda: None, BOUND) for _ in range(20)]
    for leadership in observers:
        leadership.store_read(1, None)
    for _ in range(2):
        key = Key(b"e/" + bytes(100_000))
        kv = election.put(key, b"")
        Key.comparisons = 0
        for leadership in observers:
            assert peak_bytes(leadership.key_changed, key, kv) < len(key), "the key is not copied"
        assert not Key.comparisons
        assert all(leadership.take() == (election.revision, kv) for leadership in observers)


def test_a_shared_value_counts_once_until_all_observers_are_done() -> None:
    kept, kv = KeptValues(Pool()), encode(b"e/1", 5, 5, 1, b"value", 0)
    sending, ending = (Leadership(lambda: None, BOUND, kept=kept) for _ in range(2))
    sending.store_read(5, kv)
    ending.store_read(5, kv)
    assert kept.pool.used == len(kv)
    ending.close()
    assert sending.take() == (5, kv)
    assert kept.pool.used == len(kv)
    assert sending.take() is None
    assert kept.pool.used == 0
