"""The benchmark of the Python clients, with Kvorum's own modules."""

import pytest
from bench.separate.python_clients import AETCD, ASYNC_LOADS, BEFORE, IMPORT, LOADS, measure, ours, row

from tests.support.process import Member


@pytest.mark.slow
def test_every_load_runs_with_both_interfaces(kvorum: Member) -> None:
    libraries = {"kvorum.client": ours("kvorum.client"), BEFORE: ours("kvorum.etcd3")}
    loads = [load for load in LOADS if load != IMPORT]
    rows = [row(*turns) for turns in measure(libraries, kvorum.client_port, loads, rounds=1, seconds=0)]
    assert [cells[""] for cells in rows] == [LOADS[load] for load in loads]
    assert all(cells["kvorum.client against before"].endswith("x)") for cells in rows)


@pytest.mark.slow
def test_every_load_runs_with_asyncio(kvorum: Member) -> None:
    libraries = dict.fromkeys(("kvorum.client", AETCD), ours("kvorum.client"))
    measured = measure(libraries, kvorum.client_port, list(ASYNC_LOADS), rounds=1, seconds=0, is_async=True)
    rows = [row(*turns) for turns in measured]
    assert [cells[""] for cells in rows] == list(ASYNC_LOADS.values())
    assert all(cells["kvorum.client against aetcd"].endswith("x)") for cells in rows)
