"""Decisions of a leader that also depend on the entries which it has not applied yet."""

import asyncio
from pathlib import Path

from kvorum import errors
from kvorum.cluster import conf_changes
from kvorum.cluster.membership import MemberInfo
from kvorum.proto.rpc_pb2 import LeaseGrantRequest, LeaseRevokeRequest, PutRequest
from kvorum.server import requests
from kvorum.sim.cluster import SimulatedCluster
from tests.support.simulated import leader_of, propose, simulate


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
        await propose(leader, requests.LEASE_GRANT, LeaseGrantRequest(ID=7, TTL=3))
        await asyncio.sleep(2.9)
        cluster.network.cuts = {(leader.id, member.id) for member in cluster.members}
        cluster.loop.call_later(0.4, cluster.network.cuts.clear)  # the first lease expires meanwhile
        results = await asyncio.gather(
            propose(leader, requests.LEASE_REVOKE, LeaseRevokeRequest(ID=7)),
            propose(leader, requests.LEASE_GRANT, LeaseGrantRequest(ID=7, TTL=10)),
            propose(leader, requests.PUT, PutRequest(key=b"a", lease=7)),
        )
        assert [result.error for result in results] == [None] * 3
        lessor = leader.require().node.lessor
        await asyncio.sleep(9.5)
        assert lessor.keys(7) == [b"a"]
        await asyncio.sleep(1)
        assert 7 not in lessor

    simulate(scenario, tmp_path)


def test_refused_grants_do_not_delay_an_expiry(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        leader = await leader_of(cluster)
        node, grant = leader.require().node, LeaseGrantRequest(ID=7, TTL=3)
        await propose(leader, requests.LEASE_GRANT, grant)
        cluster.network.delay_seconds = 0.03  # the log always has some of the following grants
        for _ in range(380):
            node.propose(requests.LEASE_GRANT, grant.SerializeToString(), lambda _: None)
            await asyncio.sleep(0.01)
        assert node.lessor.revoked == 1

    simulate(scenario, tmp_path)
