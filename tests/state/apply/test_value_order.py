"""Ranges in each order, with more keys than one step reads, and values that differ only near their end."""

from contextlib import closing

import pytest

from kvorum.proto.rpc_pb2 import RangeRequest, RangeResponse
from kvorum.state.apply.value_order import SORTED_BYTES
from kvorum.storage.mvcc.scan import STEP_KEYS
from kvorum.storage.mvcc.store import Store
from tests.state.apply.test_range import execute, expected


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    path, count = tmp_path_factory.mktemp("order") / "db", STEP_KEYS + 20
    width = SORTED_BYTES // count
    long = [first * width + end for first in (b"5", b"x") for end in (b"b", b"", b"ab", b"b", b"a")]
    values = [b"%d" % (number * 7 % 11) for number in range(count - 11)] + [*long, b"x" * (SORTED_BYTES // 4)]
    with closing(Store.open(str(path), clock=lambda: 0.0, synced=False)) as store:
        for number, value in reversed([*enumerate(values)]):
            with store.write() as txn:
                txn.put(b"%05d" % number, value)
        yield store


@pytest.mark.parametrize(
    "options", [{}, {"limit": 3}, {"min_mod_revision": 4, "max_create_revision": 99}], ids=str
)
@pytest.mark.parametrize("order", ["NONE", "DESCEND"])
@pytest.mark.parametrize("target", ["VALUE", "MOD"])
def test_a_long_range_is_sorted(store, target, order, options):
    request = RangeRequest(key=b"\0", range_end=b"\0", sort_target=target, sort_order=order, **options)
    assert RangeResponse.FromString(execute(store.read(), request)[1]) == expected(store, request)
