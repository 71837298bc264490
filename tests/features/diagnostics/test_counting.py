"""The samples, prefixes and tables behind ``kvorumctl top``."""

import tracemalloc
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.api.v3.interceptors.call_contents import first_keys
from kvorum.features.diagnostics.limits import LOAD_ROWS
from kvorum.features.diagnostics.load_table import OTHERS, LoadTable
from kvorum.features.diagnostics.prefixes import prefix_of, prefix_of_request
from kvorum.net.metering import LARGE_BYTES, Meter, Tally
from kvorum.proto import rpc_pb2 as pb
from kvorum.state.apply import decode

WATCH = "/etcdserverpb.Watch/Watch"


def test_few_samples_estimate_floods_and_a_quiet_client_is_counted_exactly():
    meter, tallies = Meter(), {name: Tally() for name in ("flood", "third", "quiet")}
    counted, samples = Counter(), 0
    for _ in range(10):
        meter.next_second()
        for name in ["flood", "flood", "third"] * 5000 + ["quiet"] * 3:
            weight = meter.weight(tallies[name], 100)
            counted[name] += weight
            samples += bool(weight)
    assert counted["flood"] == pytest.approx(100_000, rel=0.05)
    assert counted["third"] == pytest.approx(50_000, rel=0.1)
    assert counted["quiet"] == 30
    assert samples < 5000
    assert meter.weight(tallies["flood"], LARGE_BYTES) == 1


@pytest.mark.long
def test_a_table_has_fixed_memory_keeps_all_counts_and_the_culprits():
    table = LoadTable()
    tracemalloc.start()
    try:
        for number in range(10 * LOAD_ROWS):
            table.row((f"user{number}", "", f"host{number}", "Put", False, b"/%d/" % number)).requests += 1
            table.row(("flooder", "", "host", "Put", False, b"/jobs/%d/" % number)).requests += 1
            table.row(("steady", "", "host", "Put", False, b"/one/")).requests += 1
            assert len(table.rows) <= LOAD_ROWS
        assert tracemalloc.get_traced_memory()[1] < 2000 * LOAD_ROWS
    finally:
        tracemalloc.stop()
    table.shrink()
    assert sum(row.requests for row in table.rows.values()) == 30 * LOAD_ROWS
    assert table.rows["steady", "", "host", "Put", False, b"/one/"].requests == 10 * LOAD_ROWS
    assert table.rows["flooder", "", "host", "Put", False, b"/jobs/"].requests > 9.9 * LOAD_ROWS
    assert table.rows[OTHERS].requests > 9 * LOAD_ROWS


@pytest.mark.parametrize(
    ("key", "prefix"),
    [
        (b"/registry/pods/default/web/1", b"/registry/pods/default/"),
        (b"jobs/17", b"jobs/"),
        (b"session:4f", b"session:"),
        (b"/hot", b"/hot"),
        (b"key0017", b"key"),
        (b"x" * 1000, b"x" * 96),
    ],
)
def test_the_prefix_of_a_key(key, prefix):
    assert prefix_of(key) == prefix
    for txn in (
        pb.TxnRequest(compare=[{"key": b"other/"}], success=[{"request_put": {"key": key}}]),
        pb.TxnRequest(compare=[{"target": "MOD", "key": key}]),
    ):
        assert prefix_of(first_keys(decode.txn_of(txn, 10))[0]) == prefix
    watch = pb.WatchRequest(create_request={"key": key})
    assert prefix_of_request(WATCH, watch.SerializeToString()) == prefix


@given(st.binary(max_size=30))
def test_a_malformed_request_has_some_prefix(message):
    assert prefix_of_request(WATCH, b"\x0a" + message) in message
