"""The apply queue refuses a batch that would break its invariants."""

from pathlib import Path

import pytest

from kvorum.raft.types import Entry
from kvorum.sim.cluster import SimulatedCluster
from tests.support.simulated import leader_of, simulate


@pytest.mark.parametrize(
    ("offsets", "invariant"),
    [((0,), "continues the one before"), ((2,), "continues the one before"), ((1, 3), "no gaps or repeats")],
)
def test_entries_out_of_order_are_not_applied(tmp_path: Path, offsets, invariant) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        running = (await leader_of(cluster)).require()
        position = running.node.position
        applied = position.applied_index
        with pytest.raises(AssertionError, match=invariant):
            running.driver.apply([Entry(position.term, applied + offset) for offset in offsets])
        assert position.applied_index == running.node.store.applied.index == applied

    simulate(scenario, tmp_path, members=1)
