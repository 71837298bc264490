"""Each term has one leader, which does some work once. Tested with whole members in the simulator."""

import asyncio
from pathlib import Path

import pytest

from kvorum.cluster import conf_changes
from kvorum.proto.rpc_pb2 import LeaseGrantRequest
from kvorum.sim.cluster import SimulatedCluster
from kvorum.sim.member import SimulatedMember
from kvorum.state import request_numbers
from tests.support.simulated import leader_of, propose, simulate


@pytest.mark.long
def test_a_refused_membership_change_does_not_begin_a_term(tmp_path: Path) -> None:
    """Raft logs an empty entry for each refused change, which looks like the first entry of a term."""

    async def scenario(cluster: SimulatedCluster) -> None:
        leader = await leader_of(cluster)
        node = leader.require().node
        began: list[int] = []
        node.position.when_term_begins.append(lambda: began.append(node.position.term))
        assert (
            await propose(leader, request_numbers.LEASE_GRANT, LeaseGrantRequest(ID=7, TTL=8))
        ).error is None
        granted = cluster.loop.now
        follower = next(member for member in cluster.members if member is not leader)
        same = conf_changes.updating(node.cluster.members[follower.id])
        for number in range(20):
            before = node.position.applied_index
            for change in range(2):  # the leader accepts the first one, and refuses the second
                raft = follower.require().parts.raft
                raft.propose_conf_change(same.encoded(2 * number + change + 1))
            follower.require().node.ready.schedule_round()
            await asyncio.sleep(0.5)
            assert node.position.applied_index >= before + 2
        assert 7 not in node.lessor
        assert 8.0 <= cluster.lease_ends[7] - granted < 9.0
        assert not began

    simulate(scenario, tmp_path)


def test_each_term_begins_once_on_its_leader(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        began: list[tuple[str, int]] = []

        def watch(member: SimulatedMember) -> None:
            node = member.require().node
            node.position.when_term_begins.append(lambda: began.append((member.name, node.position.term)))

        for member in cluster.members:
            watch(member)
        expected = []
        for _ in range(4):
            leader = await leader_of(cluster)
            target = next(member for member in cluster.members if member is not leader)
            leader.require().parts.raft.transfer_leadership(target.id)
            leader.require().node.ready.schedule_round()
            await asyncio.sleep(1.0)
            assert await leader_of(cluster) is target
            expected.append((target.name, target.require().node.position.term))
        assert began == expected

    simulate(scenario, tmp_path)


def test_no_status_names_a_second_leader_for_a_term(tmp_path: Path) -> None:
    """A member learns of a new leader before it applies an entry of the new term."""

    async def scenario(cluster: SimulatedCluster) -> None:
        old = await leader_of(cluster)
        new = next(member for member in cluster.members if member is not old)
        positions = [member.require().node.position for member in cluster.members]
        raft = old.require().parts.raft
        term, seen = raft.term, set()
        raft.transfer_leadership(new.id)
        old.require().node.ready.schedule_round()
        for _ in range(5000):
            seen |= {position.leader_and_term for position in positions}
            await asyncio.sleep(0.0001)
        assert {pair for pair in seen if pair[0]} == {(old.id, term), (new.id, term + 1)}

    simulate(scenario, tmp_path)
