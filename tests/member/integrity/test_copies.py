"""A member in the simulator whose files were replaced by an older copy of them."""

import asyncio
from pathlib import Path

from kvorum.proto.rpc_pb2 import PutRequest
from kvorum.state.request_numbers import PUT
from tests.sim.storms.cluster import StormCluster
from tests.support.simulated import leader_of, propose, simulate


def test_raft_does_not_start_on_an_unconfirmed_copy(tmp_path: Path) -> None:
    """With the member that has missed a write, the copy would elect a leader that lacks it."""

    async def scenario(cluster: StormCluster) -> None:
        leader = await leader_of(cluster)
        copied, behind = (member for member in cluster.members if member is not leader)
        copy = copied.volume.copy()
        behind.crash(power=False)
        await propose(leader, PUT, PutRequest(key=b"acknowledged"))
        leader.crash(power=False)
        copied.crash(power=False)
        copied.volume.restore(copy, leaves_trace=True)
        cluster.repair_checker.harmed.add(copied.id)

        copied.start(), behind.start()
        await asyncio.sleep(3 * cluster.profile.election_ms / 1000)
        assert copied.running is None
        assert "the cluster has no quorum" in copied.describe()
        assert cluster.leader() is None

    simulate(scenario, tmp_path, streams=True, self_repair=True, default_flags=True)
