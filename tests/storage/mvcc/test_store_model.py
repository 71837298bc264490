"""The store compared with a simple model: random histories with compactions, restarts and crashes."""

import tempfile
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from kvorum.base.steps import Steps
from kvorum.proto import kv_pb2
from kvorum.storage.mvcc.index import create_revision_in, version_in
from kvorum.storage.mvcc.keyvalue import is_delete, key_of
from kvorum.storage.mvcc.maintenance.check import check_database
from kvorum.storage.mvcc.revision import main_of
from kvorum.storage.mvcc.scan import CompactedError, FutureRevisionError, Scan
from kvorum.storage.mvcc.store import Store
from kvorum.storage.mvcc.view import RangeResult
from tests.storage.mvcc.model import Model
from tests.support.examples import examples

KEYS = [b"a", b"a\0", b"b", b"ba", b"bb", b"c" * 130, b"\x00", b"\xff", b"\xff\xff", b"k" * 200]
keys = st.sampled_from(KEYS) | st.binary(min_size=1, max_size=2)
ends = st.sampled_from([b"", b"\0", b"b", b"bb", b"c", b"\xff"]) | keys
values = st.binary(max_size=5) | st.sampled_from([b"", b"v" * 127, b"v" * 128, b"w" * 3000])
leases = st.sampled_from([0, 0, 0, 1, 300, 2**62])
puts = st.tuples(st.just("put"), keys, values, leases)
deletes = st.tuples(st.just("delete"), keys, ends, st.just(0))
reads = st.tuples(st.just("read"), keys, ends, st.integers(0, 3))
transactions = st.lists(st.one_of(puts, puts, deletes, reads), max_size=6)


class StoreMachine(RuleBasedStateMachine):
    """Every result of the store equals the model's; after a crash both return to the last commit."""

    @initialize()
    def create(self) -> None:
        self.directory = tempfile.TemporaryDirectory()
        self.path = str(Path(self.directory.name) / "db")
        self.now = 0.0
        self.model = Model()
        self.committed = Model()
        self.index = self.committed_index = 0
        self.open()

    def open(self) -> None:
        self.scan: Scan | None = None
        self.store = Store.open(self.path, clock=lambda: self.now)
        self.committed = self.model.clone()
        self.leased = {key: kv.lease for key, kv in self.model.keyspace.items() if kv.lease}

    def teardown(self) -> None:
        self.store.check_invariants()
        self.store.close()
        assert check_database(self.path).problems == ()
        self.directory.cleanup()

    # --- changes ------------------------------------------------------------------------------------------

    @rule(operations=transactions)
    def write(self, operations: list[tuple[str, bytes, bytes, int]]) -> None:
        self.index += 1
        self.store.applied.index = self.index
        txn = self.store.write()
        for name, key, second, number in operations:
            if name == "put":
                previous = txn.get(key)
                assert ([] if previous is None else [previous]) == self.model.range(key, b"")
                assert txn.put(key, second, number) == self.model.put(key, second, number)
            elif name == "read":
                self.compare(txn.range(key, second, limit=number), self.model.range(key, second), number)
            elif number:
                assert txn.delete_range_count(key, second) == len(self.model.delete_range(key, second))
            else:
                gone = self.model.delete_range(key, second)
                assert txn.delete_batch(key, second, 10**6, fetch=True) == (len(gone), gone, False)
        for change, expected in zip(txn.changes, self.model.pending, strict=True):
            assert key_of(change) == expected.key
            assert is_delete(change) == expected.tombstone
            assert kv_pb2.KeyValue.FromString(change).mod_revision == txn.main
        self.model.end()
        assert txn.end() == self.model.revision == self.store.revision

    @rule(operations=transactions)
    def roll_back(self, operations: list[tuple[str, bytes, bytes, int]]) -> None:
        """Write and roll back: ``write`` and the reads then find the store unchanged."""
        txn = self.store.write()
        for name, key, second, number in operations:
            if name == "put":
                txn.put(key, second, number)
            elif name == "delete":
                txn.delete_range_count(key, second)
        txn.rollback()
        self.store.index.check_invariants()

    @rule(data=st.data())
    def compact(self, data: st.DataObject) -> None:
        current = self.model.revision
        revision = data.draw(st.just(current) | st.integers(-1, current + 1))
        if revision <= self.model.compact_revision:
            with pytest.raises(CompactedError):
                self.store.compact(revision)
        elif revision > self.model.revision:
            with pytest.raises(FutureRevisionError):
                self.store.compact(revision)
        else:
            self.store.compact(revision)
            self.model.compact_revision = revision
            if data.draw(st.booleans()):
                self.finish_compaction()
                assert self.store.compactions.finished_revision == revision

    @rule(steps=st.integers(1, 4))
    def compact_some(self, steps: int) -> None:
        commits = self.store.backend.commits
        for _ in range(steps):
            self.store.compactions.step(0.0, lambda: self.now)
        if self.store.backend.commits != commits:
            self.committed = self.model.clone()
            self.committed_index = self.index

    def finish_compaction(self) -> None:
        self.end_scan()
        commits = self.store.backend.commits
        self.store.compactions.finish()
        assert not self.store.compactions.is_pending
        if self.store.backend.commits != commits:
            self.committed = self.model.clone()
            self.committed_index = self.index

    # --- durability ---------------------------------------------------------------------------------------

    @rule(passed=st.sampled_from([0.0, 0.01, 0.2]))
    def time_passes(self, passed: float) -> None:
        self.now += passed
        if self.store.commit_if_due(self.now):
            self.committed = self.model.clone()
            self.committed_index = self.index

    @rule()
    def commit(self) -> None:
        self.store.commit()
        self.committed = self.model.clone()
        self.committed_index = self.index

    @rule()
    def restart(self) -> None:
        self.store.close()
        self.open()
        assert self.store.applied.index == self.index
        self.committed_index = self.index

    @rule()
    def crash(self) -> None:
        self.store.backend.abandon()
        self.model = self.committed.clone()
        self.index = self.committed_index
        self.open()
        assert self.store.applied.index == self.index

    # --- reads --------------------------------------------------------------------------------------------

    def compare(
        self, result: RangeResult, expected: list[bytes], limit: int, keys_only: bool = False
    ) -> None:
        page = expected[:limit] if limit else expected
        if keys_only:
            page = [stripped(kv) for kv in page]
        assert result.kvs == page
        assert result.count == len(expected)

    @rule(key=keys, end=ends, limit=st.integers(0, 4), keys_only=st.booleans(), data=st.data())
    def read(self, key: bytes, end: bytes, limit: int, keys_only: bool, data: st.DataObject) -> None:
        revision = data.draw(st.integers(0, self.model.revision + 1))
        view = self.store.read()
        if revision > self.model.revision:
            with pytest.raises(FutureRevisionError):
                view.range(key, end, revision=revision)
        elif 0 < revision < self.model.compact_revision:
            with pytest.raises(CompactedError):
                view.range(key, end, revision=revision)
        else:
            expected = self.model.range(key, end, revision)
            result = view.range(key, end, limit=limit, revision=revision, keys_only=keys_only)
            self.compare(result, expected, limit, keys_only)
            assert result.revision == self.model.revision
            count = view.range(key, end, limit=limit, revision=revision, count_only=True)
            assert (count.kvs, count.count) == ([], len(expected))

    @precondition(lambda self: self.scan is None)
    @rule(key=keys, end=ends, backwards=st.booleans(), unordered=st.booleans(), data=st.data())
    def begin_scan(
        self, key: bytes, end: bytes, backwards: bool, unordered: bool, data: st.DataObject
    ) -> None:
        """Read a range in steps; changes between the steps must not be visible."""
        oldest = max(1, self.model.compact_revision)
        revision = data.draw(st.integers(oldest, self.model.revision))
        self.scan = self.store.read().scan(key, end or b"\0", revision, backwards=backwards)
        self.unordered = unordered
        expected = self.model.range(key, end or b"\0", revision)
        self.counting = self.count_scanned(self.scan, len(expected))
        self.expected = expected[::-1] if backwards else expected

    @precondition(lambda self: self.scan is not None)
    @rule(limit=st.integers(1, 3), steps=st.integers(1, 3), data=st.data())
    def continue_scan(self, limit: int, steps: int, data: st.DataObject) -> None:
        assert self.scan is not None
        for _ in range(steps):
            if next(self.counting, "counted") is None:
                continue
            if self.unordered:
                found = self.scan.read_unordered()
                assert all(map(self.expected.count, found))
                self.expected = [kv for kv in self.expected if kv not in found]
            else:
                found = self.read_on(self.scan, limit, data.draw(st.sampled_from(["step", "states", "read"])))
                assert found == self.expected[: len(found)]
                del self.expected[: len(found)]
            if self.scan.done:
                assert not self.expected
                self.end_scan()
                return

    def read_on(self, scan: Scan, limit: int, way: str) -> list[bytes]:
        if way == "read":
            return scan.read(limit)
        if way == "step":
            return self.store.fetch(scan.step(limit))
        states = scan.states(limit)
        kvs = scan.fetch(states)
        messages = [kv_pb2.KeyValue.FromString(kv) for kv in kvs]
        assert [main_of(state) for state in states] == [kv.mod_revision for kv in messages]
        assert [create_revision_in(state) for state in states] == [kv.create_revision for kv in messages]
        assert [version_in(state) for state in states] == [kv.version for kv in messages]
        return kvs

    def count_scanned(self, scan: Scan, expected: int) -> Steps[None]:
        assert (yield from scan.count(1)) == expected

    def end_scan(self) -> None:
        if self.scan is not None:
            self.scan.close()
            self.scan = None

    @rule(limit=st.integers(1, 3), data=st.data())
    def read_without_values(self, limit: int, data: st.DataObject) -> None:
        revision = data.draw(st.integers(max(1, self.model.compact_revision), self.model.revision))
        found = []
        with self.store.read().scan(b"\0", b"\0", revision) as scan:
            while not scan.done:
                found += scan.read_without_values(limit)
        assert found == [stripped(kv) for kv in self.model.range(b"\0", b"\0", revision)]

    @rule(key=keys)
    def get(self, key: bytes) -> None:
        found = self.store.get(key)
        assert ([] if found is None else [found]) == self.model.range(key, b"")

    @rule(data=st.data())
    def hash_kv(self, data: st.DataObject) -> None:
        revision = data.draw(st.integers(0, self.model.revision + 1))
        if 0 < revision < self.model.compact_revision:
            with pytest.raises(CompactedError):
                self.store.hash_kv(revision)
        elif revision > self.model.revision:
            with pytest.raises(FutureRevisionError):
                self.store.hash_kv(revision)
        else:
            expected = self.model.hash_kv(revision or self.model.revision)
            current = self.model.revision
            assert self.store.hash_kv(revision)[:3] == (expected, self.model.compact_revision, current)

    @precondition(lambda self: not self.store.compactions.is_pending)
    @rule()
    def records(self) -> None:
        expected = [(change.main, change.kv) for change in self.model.records()]
        assert [(int.from_bytes(k[:8], "big"), kv) for k, kv in self.store.records(b"\0")] == expected

    @invariant()
    def numbers(self) -> None:
        assert self.store.revision == self.model.revision
        assert self.store.compact_revision == self.model.compact_revision
        assert len(self.store.index) == len(self.model.keyspace)
        assert dict(self.store.restored_leases.items()) == self.leased

    @invariant()
    def everything_agrees(self) -> None:
        self.store.check_invariants()


def stripped(kv: bytes) -> bytes:
    message = kv_pb2.KeyValue.FromString(kv)
    message.ClearField("value")
    return message.SerializeToString()


TestStore = StoreMachine.TestCase
TestStore.settings = settings(
    max_examples=examples(100),
    stateful_step_count=40,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.filter_too_much],
)
