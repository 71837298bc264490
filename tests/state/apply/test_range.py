"""Compares limits, bounds and orders of ranges with a simple implementation, for random requests."""

import random
import struct
from collections.abc import Iterator
from itertools import product
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from kvorum.base.steps import finish
from kvorum.proto.kv_pb2 import KeyValue
from kvorum.proto.rpc_pb2 import RangeRequest, RangeResponse
from kvorum.state.apply import range as ranges
from kvorum.state.apply.decode import range_of
from kvorum.storage.mvcc.index import key_value_in
from kvorum.storage.mvcc.scan import STEP_BYTES, STEP_KEYS
from kvorum.storage.mvcc.store import Store
from tests.support.examples import examples

KEYS = [b"a", b"b", b"c", b"d", b"e"]
FIELDS = {
    "KEY": lambda kv: kv.key,
    "VERSION": lambda kv: kv.version,
    "CREATE": lambda kv: kv.create_revision,
    "MOD": lambda kv: kv.mod_revision,
    "VALUE": lambda kv: kv.value,
}


def execute(view, request):
    """Answer a range as a member does: at once if it is small, and otherwise in steps."""
    response = ranges.execute_if_small(view, range_of(request))
    if response is not None:
        return view.revision, response
    revision, pieces = finish(ranges.execute_in_steps(view, range_of(request)))
    return revision, b"".join(pieces)


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    """A store of five keys with different versions, ages and values, some of them equal."""
    store = Store.open(str(tmp_path_factory.mktemp("range") / "db"), clock=lambda: 0.0)
    for puts in ("abc", "de", "a", "ab", "e", "d"):
        with store.write() as txn:
            for letter in puts:
                txn.put(letter.encode(), b"%d" % (ord(letter) * 7 % 3), {"b": -1, "c": 2**62}.get(letter, 0))
    yield store
    store.close()


def expected(store: Store, request: RangeRequest) -> RangeResponse:
    """Compute the response with the simple implementation."""
    kvs = [KeyValue.FromString(kv) for kv in store.read().range(b"\0", b"\0").kvs]
    count = len(kvs)
    bounds = (
        ("mod_revision", request.min_mod_revision, request.max_mod_revision),
        ("create_revision", request.min_create_revision, request.max_create_revision),
    )
    for name, low, high in bounds:
        kvs = [kv for kv in kvs if (not low or getattr(kv, name) >= low)]
        kvs = [kv for kv in kvs if (not high or getattr(kv, name) <= high)]
    order = RangeRequest.SortOrder.Name(request.sort_order)
    target = RangeRequest.SortTarget.Name(request.sort_target)
    limit = request.limit if request.limit > 0 else count
    if order == "NONE" and target != "KEY" and request.limit > 0 and not range_of(request).is_bounded:
        kvs = kvs[: limit + 1]  # without a sort order, etcd truncates first and sorts the rest
    kvs.sort(key=FIELDS[target], reverse=order == "DESCEND")
    if request.keys_only:
        for kv in kvs:
            kv.ClearField("value")
    return RangeResponse(kvs=kvs[:limit], more=len(kvs) > limit, count=count)


REVISIONS = st.just(0) | st.just(0) | st.integers(min_value=0, max_value=9)
"""Most requests have no bounds."""


@settings(max_examples=examples(400), suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(
    st.builds(
        RangeRequest,
        key=st.just(b"\0"),
        range_end=st.just(b"\0"),
        limit=st.integers(min_value=-1, max_value=6),
        sort_order=st.sampled_from(RangeRequest.SortOrder.keys()),
        sort_target=st.sampled_from(RangeRequest.SortTarget.keys()),
        keys_only=st.booleans(),
        min_mod_revision=REVISIONS,
        max_mod_revision=REVISIONS,
        min_create_revision=REVISIONS,
        max_create_revision=REVISIONS,
    )
)
def test_ranges_agree_with_a_simple_implementation(store: Store, request_: RangeRequest) -> None:
    revision, body = execute(store.read(), request_)
    assert revision == store.revision
    assert RangeResponse.FromString(body) == expected(store, request_)


@pytest.fixture(scope="module")
def large_store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    """A store of several steps, in scattered order. Its overwritten and deleted values would sort first."""
    store = Store.open(str(tmp_path_factory.mktemp("range") / "db"), clock=lambda: 0.0)
    chance = random.Random(1)
    for number in chance.sample(range(6 * STEP_KEYS), 6 * STEP_KEYS):
        key = b"%05d" % number
        for value in [chance.choice((b"", b"z"))] * (number % 3 == 0) + [b"%d" % chance.randrange(40)]:
            with store.write() as txn:
                txn.put(key, value)
        if number % 7 == 0:
            with store.write() as txn:
                txn.delete_range_count(key, b"")
    yield store
    store.close()


@pytest.mark.parametrize("order", ["ASCEND", "DESCEND"])
@pytest.mark.parametrize("limit", [1, 100, 700])
@pytest.mark.parametrize("lowest", [0, 4 * STEP_KEYS])
@pytest.mark.long
def test_the_first_of_many_values(large_store: Store, order: str, limit: int, lowest: int) -> None:
    request = RangeRequest(
        key=b"\0",
        range_end=b"\0",
        limit=limit,
        sort_order=order,
        sort_target="VALUE",
        min_mod_revision=lowest,
    )
    body = execute(large_store.read(), request)[1]
    assert RangeResponse.FromString(body) == expected(large_store, request)


def test_keys_without_values_keep_their_leases_after_a_rollback_and_a_restart(tmp_path: Path) -> None:
    """They are answered from the index, which is rebuilt from the records in both cases."""
    request = RangeRequest(key=b"\0", range_end=b"\0", keys_only=True)
    histories = [leases for puts in (1, 2, 3) for leases in product((0, 1, 2**62, -1), repeat=puts)]
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    for number, leases in enumerate(histories, 1):
        for lease in leases:
            with store.write() as txn:
                txn.put(b"ab" * number, b"v" * (number % 3 * 100), lease)
    wanted = expected(store, request).SerializeToString()
    assert execute(store.read(), request)[1] == wanted
    writing = store.write()
    writing.delete_range_count(b"\0", b"\0")
    writing.rollback()
    assert execute(store.read(), request)[1] == wanted
    store.close()
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    assert execute(store.read(), request)[1] == wanted
    store.close()


@given(*[st.integers(0, 61).flatmap(lambda bits: st.integers(1 << bits, 2 << bits))] * 3)
def test_a_state_gives_numbers_of_any_size(create: int, mod: int, version: int) -> None:
    wanted = KeyValue(key=b"k", create_revision=create, mod_revision=mod, version=version)
    assert key_value_in(b"k", struct.pack(">Q4xQQ", mod, create, version)) == wanted.SerializeToString()


def test_batches_of_large_values_leave_no_key_out(tmp_path: Path) -> None:
    store, chance = Store.open(str(tmp_path / "db"), clock=lambda: 0.0), random.Random(1)
    keys = [b"%04d" % number for number in range(3 * STEP_KEYS)]
    with store.write() as txn:
        for key in keys:
            txn.put(key, bytes(chance.randrange(6000)))
    requests = [
        RangeRequest(key=b"\0", range_end=b"\0", revision=2, limit=limit, keys_only=keys_only)
        for limit, keys_only in product((0, 500, 1100), (False, True))
    ]
    wanted = [expected(store, request) for request in requests]
    with store.write() as txn:
        for key in keys[400:1000]:
            txn.put(key, b"")
    assert [RangeResponse.FromString(execute(store.read(), request)[1]) for request in requests] == wanted
    store.close()


def test_a_few_large_values_are_not_read_twice(tmp_path: Path) -> None:
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    with store.write() as txn:
        for key in KEYS:
            txn.put(key, bytes(STEP_BYTES // 2))
    request = range_of(RangeRequest(key=b"\0", range_end=b"\0", revision=2))
    for _ in ("as written", "as loaded"):
        begun = store.counters.ranges
        assert ranges.execute_if_small(store.read(), request) is None
        assert store.counters.ranges == begun
        store.close()
        store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    store.close()


def test_a_step_reads_few_long_keys(tmp_path: Path) -> None:
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    with store.write() as txn:
        for key in KEYS:
            txn.put(key * (STEP_BYTES // 2), b"")
    with store.read().scan(b"\0", b"\0") as scan:
        assert [(len(scan.read_without_values()), scan.done) for _ in range(3)] == [
            (2, False),
            (2, False),
            (1, True),
        ]
    store.close()


def test_a_count_continues_when_its_revision_is_compacted(tmp_path: Path) -> None:
    """The scan started first, so the compaction keeps the data that it reads."""
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    with store.write() as txn:
        txn.put(b"old", b"")
    old = store.revision
    with store.write() as txn:
        for number in range(3 * STEP_KEYS):
            txn.put(b"new%04d" % number, b"")
    for _ in range(4):
        with store.write() as txn:
            for number in range(3 * STEP_KEYS):
                txn.put(b"new%04d" % number, b"")
    store.index.created.clear()  # as after very many creations, so that the count visits each key
    request = RangeRequest(key=b"\0", range_end=b"\0", revision=old, count_only=True)
    steps = ranges.execute_in_steps(store.read(), range_of(request))
    next(steps)
    store.compact(store.revision)
    _, pieces = finish(steps)
    assert RangeResponse.FromString(b"".join(pieces)).count == 1
    store.close()


def test_a_count_during_a_long_write_is_made_in_steps(tmp_path: Path) -> None:
    """The index already contains the changes of the write, which must not be visible yet."""
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    with store.write() as txn:
        for key in KEYS:
            txn.put(key, b"")
    request = RangeRequest(key=b"\0", range_end=b"\0", count_only=True)
    assert ranges.execute_if_small(store.read(), range_of(request)) is not None
    writing = store.write()
    writing.delete_range_count(b"a", b"c")
    store.paused = True
    assert ranges.execute_if_small(store.read(), range_of(request)) is None
    assert RangeResponse.FromString(execute(store.read(), request)[1]).count == len(KEYS)
    store.paused = False
    writing.end()
    assert RangeResponse.FromString(execute(store.read(), request)[1]).count == len(KEYS) - 2
    store.close()


def test_a_count_has_no_key_values(store: Store) -> None:
    request = RangeRequest(key=b"\0", range_end=b"\0", count_only=True, limit=1, min_mod_revision=5)
    assert RangeResponse.FromString(execute(store.read(), request)[1]) == RangeResponse(count=len(KEYS))
