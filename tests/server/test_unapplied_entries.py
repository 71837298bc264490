"""Decisions of a leader that also depend on the entries which it has not applied yet."""

import asyncio
from pathlib import Path

import pytest

from kvorum import errors
from kvorum.cluster import conf_changes
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.proto.rpc_pb2 import (
    LeaseCheckpoint,
    LeaseCheckpointRequest,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    PutRequest,
)
from kvorum.sim.cluster import SimulatedCluster
from kvorum.sim.member import SimulatedMember
from kvorum.state import request_numbers
from tests.support.simulated import leader_of, propose, simulate


def stall_commits(cluster: SimulatedCluster, leader: SimulatedMember) -> None:
    """Cut the leader off for less than an election timeout."""
    cluster.network.cuts = {(leader.id, member.id) for member in cluster.members}
    cluster.loop.call_later(0.4, cluster.network.cuts.clear)


def test_a_learner_is_not_promoted_while_its_addition_is_in_the_log(tmp_path: Path) -> None:
    """A follower that applies sooner than the leader has answered the addition already."""

    async def scenario(cluster: SimulatedCluster) -> None:
        node = (await leader_of(cluster)).require().node
        learner = MemberInfo(77, ("http://127.0.0.1:1",), is_learner=True)
        cluster.oracle.promotions[learner.id] += 1
        node.reconfigure.propose(conf_changes.adding(learner), lambda _: None)
        outcome = await asyncio.gather(node.reconfigure.promote_as_leader(learner.id), return_exceptions=True)
        assert list(outcome) == [errors.ERR_LEARNER_NOT_READY()]
        assert node.cluster.members[learner.id].is_learner

    simulate(scenario, tmp_path)


def test_the_expiry_of_a_lease_does_not_revoke_a_new_one_with_its_id(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        leader = await leader_of(cluster)
        await propose(leader, request_numbers.LEASE_GRANT, LeaseGrantRequest(ID=7, TTL=3))
        await asyncio.sleep(2.9)
        stall_commits(cluster, leader)  # the first lease expires meanwhile
        results = await asyncio.gather(
            propose(leader, request_numbers.LEASE_REVOKE, LeaseRevokeRequest(ID=7)),
            propose(leader, request_numbers.LEASE_GRANT, LeaseGrantRequest(ID=7, TTL=10)),
            propose(leader, request_numbers.PUT, PutRequest(key=b"a", lease=7)),
        )
        assert [result.error for result in results] == [None] * 3
        lessor = leader.require().node.lessor
        await asyncio.sleep(9.5)
        assert lessor.keys(7) == [b"a"]
        await asyncio.sleep(1)
        assert 7 not in lessor

    simulate(scenario, tmp_path)


@pytest.mark.long
def test_refused_grants_do_not_delay_an_expiry(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        leader = await leader_of(cluster)
        node, grant = leader.require().node, LeaseGrantRequest(ID=7, TTL=3)
        await propose(leader, request_numbers.LEASE_GRANT, grant)
        cluster.network.delay_seconds = 0.03  # the log always has some of the following grants
        for _ in range(380):
            node.proposer.propose(request_numbers.LEASE_GRANT, grant.SerializeToString(), lambda _: None)
            await asyncio.sleep(0.01)
        assert node.lessor.revoked == 1

    simulate(scenario, tmp_path)


async def _remaining_after_a_change_of_leader(cluster: SimulatedCluster, lease_id: int) -> float:
    """Return how long the next leader lets a lease live. It counts from the lease's checkpoint."""
    await asyncio.sleep(1)
    cluster.crashed(await leader_of(cluster), power=False)
    node = (await leader_of(cluster)).require().node
    ((expiry, _),) = node.lessor.expiries([lease_id])
    return expiry - node.leases.clock.time()


@pytest.mark.slow
def test_the_checkpoint_of_a_lease_does_not_shorten_a_new_one_with_its_id(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        leader = await leader_of(cluster)
        await propose(leader, request_numbers.LEASE_GRANT, LeaseGrantRequest(ID=7, TTL=305))
        await asyncio.sleep(299.9)
        stall_commits(cluster, leader)  # the checkpoint is due meanwhile
        await asyncio.gather(
            propose(leader, request_numbers.LEASE_REVOKE, LeaseRevokeRequest(ID=7)),
            propose(leader, request_numbers.LEASE_GRANT, LeaseGrantRequest(ID=7, TTL=3600)),
        )
        assert await _remaining_after_a_change_of_leader(cluster, 7) > 3590

    simulate(scenario, tmp_path)


@pytest.mark.slow
def test_no_checkpoint_follows_a_reset_that_is_not_applied(tmp_path: Path) -> None:
    """The reset is that of a cancelled renewal. After it, the next renewal would not reset the checkpoint."""

    async def scenario(cluster: SimulatedCluster) -> None:
        leader = await leader_of(cluster)
        await propose(leader, request_numbers.LEASE_GRANT, LeaseGrantRequest(ID=7, TTL=305))
        await asyncio.sleep(299.9)
        stall_commits(cluster, leader)
        reset = LeaseCheckpointRequest(checkpoints=[LeaseCheckpoint(ID=7)])
        await propose(leader, request_numbers.LEASE_CHECKPOINT, reset)
        assert await _remaining_after_a_change_of_leader(cluster, 7) > 300

    simulate(scenario, tmp_path)


def test_a_waiting_promotion_goes_to_the_next_leader(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        leader = await leader_of(cluster)
        node = leader.require().node
        other = next(member for member in cluster.members if member is not leader)
        cluster.oracle.promotions[other.id] += 1
        node.reconfigure.propose(conf_changes.updating(node.cluster.members[other.id]), lambda _: None)
        leader.require().parts.raft.transfer_leadership(other.id)
        promoting = leader.require().process.result_of(lambda: node.reconfigure.promote_member(other.id))
        outcome = await asyncio.gather(promoting, return_exceptions=True)
        assert await leader_of(cluster) is other
        assert list(outcome) == [errors.ERR_MEMBER_NOT_LEARNER()]  # only a leader's log gives this answer

    simulate(scenario, tmp_path, streams=True)


def test_a_reset_does_not_delay_an_expiry(tmp_path: Path) -> None:
    """A renewal that comes just too late proposes such a reset."""

    async def scenario(cluster: SimulatedCluster) -> None:
        leader = await leader_of(cluster)
        await propose(leader, request_numbers.LEASE_GRANT, LeaseGrantRequest(ID=7, TTL=3))
        await asyncio.sleep(2.9)
        stall_commits(cluster, leader)
        reset = LeaseCheckpointRequest(checkpoints=[LeaseCheckpoint(ID=7)])
        await propose(leader, request_numbers.LEASE_CHECKPOINT, reset)
        await asyncio.sleep(0.5)
        assert 7 not in leader.require().node.lessor

    simulate(scenario, tmp_path)
