"""Options of the simulator's profile."""

import random
from pathlib import Path

import pytest

from kvorum.sim.platform.loop import SimulatedLoop
from tests.sim.storms.cluster import StormCluster
from tests.sim.storms.profile import StormProfile

pytestmark = pytest.mark.long


def test_colliding_ids_share_their_low_bits(tmp_path: Path) -> None:
    """All members that a run can have, founders and later ones, share the low 16 bits of their IDs."""
    loop = SimulatedLoop(lambda error: None)
    cluster = StormCluster(StormProfile(members=5, colliding_ids=True), random.Random(1), str(tmp_path), loop)
    cluster.create()
    while len(cluster.members) < 9:
        cluster.new_member(is_learner=False)
    for member in cluster.members:
        member.erase()
    loop.close()
    assert len({member.id for member in cluster.members}) == 9
    assert len({member.id & 0xFFFF for member in cluster.members}) == 1
