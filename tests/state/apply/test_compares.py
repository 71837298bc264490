"""A compare over a range holds if it holds for each key, whether it reads the index or the records."""

import operator
from collections.abc import Iterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvorum.base.steps import finish
from kvorum.proto.kv_pb2 import KeyValue
from kvorum.proto.rpc_pb2 import Compare
from kvorum.state.apply.compares import holds_for_range
from kvorum.state.apply.decode import condition_of
from kvorum.storage.mvcc.store import Store
from tests.support.examples import examples

pytestmark = pytest.mark.long

BOUNDS = st.sampled_from([b"\0", b"a", b"b", b"c", b"d", b"e", b"f", b"g", b"h", b"m", b"m0600", b"n", b"z"])
OPERANDS = {0: "version", 1: "create_revision", 2: "mod_revision", 4: "lease", 9: "version"}


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    """A store with a few different keys, a deleted one, and more equal ones than a step reads."""
    store = Store.open(str(tmp_path_factory.mktemp("compares") / "db"), clock=lambda: 0.0)
    for keys, number in ((b"abcf", 1), (b"bg", 2), (b"bc", 3)):
        with store.write() as transaction:
            for key in keys:
                transaction.put(bytes((key,)), b"%d" % number, number)
    with store.write() as transaction:
        transaction.delete_range_count(b"f")
        for number in range(1200):
            transaction.put(b"m%04d" % number, b"3" if number == 1100 else b"2")
    yield store
    store.close()


@st.composite
def compares(draw: st.DrawFn) -> Compare:
    target, number = draw(st.sampled_from([3, *OPERANDS])), draw(st.integers(0, 5))
    operand = {"value": b"%d" % number} if target == Compare.VALUE else {OPERANDS[target]: number}
    fields = {"key": draw(BOUNDS), "range_end": draw(BOUNDS), "result": draw(st.integers(0, 4))}
    return Compare(target=target, **fields, **operand)  # type: ignore[arg-type]


def holds(kv: KeyValue | None, compare: Compare) -> bool:
    """The model. An unknown target compares equal, and an unknown result holds."""
    if kv is None and compare.target == Compare.VALUE:
        return False
    name = {**OPERANDS, 3: "value"}[compare.target]
    has, wanted = (0, 0) if compare.target == 9 else (getattr(kv or KeyValue(), name), getattr(compare, name))
    return compare.result == 4 or (operator.eq, operator.gt, operator.lt, operator.ne)[compare.result](
        has, wanted
    )


@settings(max_examples=examples(1000), deadline=None)
@given(compares())
def test_a_compare_over_a_range_equals_the_model(store: Store, compare: Compare) -> None:
    found = [KeyValue.FromString(kv) for kv in store.range(compare.key, compare.range_end).kvs]
    expected = all(holds(kv, compare) for kv in found or [None])
    assert finish(holds_for_range(store.read(), condition_of(compare))) == expected
