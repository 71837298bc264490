"""No step of a transaction does much work, whatever operations the client puts into one request."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from kvorum.base.steps import Steps, finish
from kvorum.proto.rpc_pb2 import Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest
from kvorum.state.apply import txn
from kvorum.state.apply.decode import txn_of
from kvorum.storage.mvcc.store import Store

pytestmark = pytest.mark.long

MEGABYTE = b"m" * 1_000_000


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    """A store of 4,000 keys with short values, and 20 with a megabyte each."""
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    with store.write() as transaction:
        for number in range(4000):
            transaction.put(b"k%04d" % number, b"short")
        for number in range(20):
            transaction.put(b"large%02d" % number, MEGABYTE)
    yield store
    store.close()


def four_hundred(number: int) -> tuple[bytes, bytes]:
    """Return the first key and the end of a range of 400 keys."""
    return b"k%04d" % (400 * number), b"k%04d" % (400 * number + 400)


def number_of_steps(steps: Steps[object]) -> int:
    """Run all steps. Returns their number."""
    return sum(1 for _ in steps) + 1


def steps_of_write(store, request, is_awaited=lambda: True):
    """Run a transaction that writes. Returns the number of its steps."""
    execution, steps = txn.TxnRun(store.read(), txn_of(request), (), is_awaited), 1
    while not execution.decide():
        steps += 1
    with store.write() as transaction:
        while not execution.run(transaction):
            steps += 1
    return steps


def test_each_of_many_short_deletes_is_a_step(store: Store) -> None:
    deletes = [
        RequestOp(request_delete_range=DeleteRangeRequest(key=start, range_end=end))
        for start, end in map(four_hundred, range(9))
    ]
    assert steps_of_write(store, TxnRequest(success=deletes)) == len(deletes)
    assert len(store.index) == 4020 - 9 * 400


def test_each_of_many_short_compares_is_a_step(store: Store) -> None:
    compares = [
        Compare(key=start, range_end=end, target=Compare.VALUE, value=b"short")
        for start, end in map(four_hundred, range(9))
    ]
    assert steps_of_write(store, TxnRequest(compare=compares)) >= len(compares)


@pytest.mark.parametrize("range_end", [b"", b"large01"])
def test_each_read_of_a_large_value_is_a_step(store: Store, range_end: bytes) -> None:
    reads = [RequestOp(request_range=RangeRequest(key=b"large00", range_end=range_end))] * 20
    opened = txn_of(TxnRequest(success=reads))
    assert number_of_steps(txn.read_in_steps(store.read(), opened)) >= len(reads) / 2


@pytest.mark.parametrize(
    "operation",
    [
        RequestOp(request_range=RangeRequest(key=b"large00", keys_only=True)),
        RequestOp(request_range=RangeRequest(key=b"large00", min_mod_revision=9)),
        RequestOp(request_put=PutRequest(key=b"large00", ignore_lease=True)),
    ],
)
def test_large_values_that_are_not_returned_count_as_work(store: Store, operation: RequestOp) -> None:
    operations = [RequestOp() for _ in range(20)]
    for number, one in enumerate(operations):
        one.CopyFrom(operation)
        getattr(one, one.WhichOneof("request")).key = b"large%02d" % number
    assert steps_of_write(store, TxnRequest(success=operations)) >= 5


def test_a_range_ends_when_no_call_waits_for_it(store: Store) -> None:
    everything = RequestOp(request_range=RangeRequest(key=b"k", range_end=b"m"))
    answers = iter([True, True, True, False])
    assert steps_of_write(store, TxnRequest(success=[everything])) > 3
    assert steps_of_write(store, TxnRequest(success=[everything]), lambda: next(answers)) == 3


def test_each_put_that_keeps_a_large_value_is_a_step(store: Store) -> None:
    puts = [RequestOp(request_put=PutRequest(key=b"large%02d" % i, ignore_value=True)) for i in range(20)]
    assert steps_of_write(store, TxnRequest(success=puts)) >= len(puts) / 2


def test_small_ranges_count_towards_the_largest_response(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kvorum.base.limits.MAX_SEND_BYTES", 3 * len(MEGABYTE))
    reads = [RequestOp(request_range=RangeRequest(key=b"large00"))] * 20
    with pytest.raises(txn.ERR_RESPONSE_TOO_LARGE):
        finish(txn.read_in_steps(store.read(), txn_of(TxnRequest(success=reads))))
    assert store.counters.ranges == 3


def test_a_response_may_be_twice_as_large_as_the_database(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    """So a user who may read a few megabytes cannot make the member build gigabytes."""
    monkeypatch.setattr(txn, "_ALLOWED_RESPONSE_BYTES", len(MEGABYTE))
    store.commit()

    def read_all(times: int) -> int:
        reads = [RequestOp(request_range=RangeRequest(key=b"\0", range_end=b"\0"))] * times
        parsed = txn_of(TxnRequest(success=reads))
        return sum(map(len, finish(txn.read_in_steps(store.read(), parsed))[1]))

    assert read_all(2) > 40 * len(MEGABYTE)
    with pytest.raises(txn.ERR_RESPONSE_TOO_LARGE):
        read_all(3)


@pytest.mark.parametrize("keys", [1, 2, 20])
@pytest.mark.parametrize("order", ["NONE", "DESCEND"])
def test_the_first_attempt_at_a_read_holds_back_no_compaction(store: Store, keys: int, order: str) -> None:
    """Whether it ends in that step or not, and whether its response stays in memory or not."""
    read = RangeRequest(key=b"large00", range_end=b"large%02d" % keys, sort_order=order)
    txn.read_if_small(store.read(), txn_of(TxnRequest(success=[RequestOp(request_range=read)])))
    assert not store.compactions.pins
