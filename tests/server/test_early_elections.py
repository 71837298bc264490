"""Elections that begin before the election timeout, because the leader's port refuses connections."""

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import pytest

from kvorum.cluster.peer import headers
from kvorum.errors import EtcdError
from kvorum.net.http1.client_connection import ClientConnection
from kvorum.proto.rpc_pb2 import LeaseGrantRequest, PutRequest
from kvorum.sim.cluster import SimulatedCluster
from kvorum.sim.member import SimulatedMember
from kvorum.state import request_numbers
from tests.support.simulated import leader_of, propose, simulate

pytestmark = pytest.mark.long

EARLY_SECONDS: Final = 0.25
TIMEOUT_SECONDS: Final = 0.8
"""The election timeout, less the age of the last heartbeat and a part of a tick."""


async def roles(cluster: SimulatedCluster) -> tuple[SimulatedMember, list[SimulatedMember]]:
    """Return the leader, and the followers in the order of their turns, once all are connected."""
    await asyncio.sleep(1)
    leader = await leader_of(cluster)
    return leader, sorted(set(cluster.up) - {leader}, key=lambda member: member.id)


async def election_seconds(cluster: SimulatedCluster, followers: Sequence[SimulatedMember]) -> float:
    """Return how long it takes until one of the followers has committed an entry as the leader."""
    started = cluster.loop.time()
    elected = asyncio.Event()
    for member in followers:
        member.require().node.position.when_term_begins.append(elected.set)
    await elected.wait()
    return cluster.loop.time() - started


def term_of(member: SimulatedMember) -> int:
    return member.require().parts.raft.term


def peer_of(member: SimulatedMember, other: SimulatedMember) -> Any:
    transport: Any = member.require().peers.connections
    return transport.peer(other.id)


def reject(
    cluster: SimulatedCluster,
    leader: SimulatedMember,
    followers: Sequence[SimulatedMember],
    *,
    both_ways: bool = True,
) -> None:
    """Act as a firewall that resets the followers' connections with the leader, and refuses new ones."""
    links = {(member, leader) for member in followers}
    if both_ways:
        links |= {(leader, member) for member in followers}
    wires: Any = cluster.wires
    dial = wires.dial

    async def filtered(caller: SimulatedMember, process: object, factory: object, host: str) -> Any:
        if (caller, cluster.at_host(host)) in links:
            raise ConnectionRefusedError
        return await dial(caller, process, factory, host)

    wires.dial = filtered
    for end in list(wires.ends):
        if (end.member, end.other.member) in links and isinstance(end.get_protocol(), ClientConnection):
            end.reset()
            end.other.reset()


@pytest.mark.parametrize(("members", "self_repair"), [(3, False), (5, False), (3, True)])
def test_a_killed_leader_is_replaced_early_in_one_term(
    tmp_path: Path, members: int, self_repair: bool
) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        for _ in range(3):
            await asyncio.sleep(2)
            leader, followers = await roles(cluster)
            term = term_of(leader)
            leader.crash(power=False)
            assert await election_seconds(cluster, followers) < EARLY_SECONDS
            await asyncio.sleep(1)
            assert {term_of(member) for member in followers} == {term + 1}
            leader.start()

    simulate(scenario, tmp_path, members=members, streams=True, self_repair=self_repair)


@pytest.mark.parametrize("by_stream", [True, False])
def test_a_restarted_follower_knows_the_kind_of_its_leader_with_the_first_message(
    tmp_path: Path, by_stream: bool
) -> None:
    """The leader has not opened its own streams yet. It sends on the follower's, or by POST."""

    async def scenario(cluster: SimulatedCluster) -> None:
        leader, followers = await roles(cluster)
        restarted = followers[0]
        restarted.crash(power=False)
        await asyncio.sleep(0.5)
        for reader in peer_of(leader, restarted)._readers:
            reader.stop()
        if not by_stream:
            transport: Any = leader.require().peers.connections
            urls = leader.require().node.cluster.members[restarted.id].peer_urls
            transport.remove_peer(restarted.id)
            transport.add_remote(restarted.id, urls)
        restarted.start()
        while True:
            if restarted.running is not None and restarted.running.node.position.leader == leader.id:
                break
            await asyncio.sleep(0.001)
        assert peer_of(restarted, leader).is_kvorum
        leader.crash(power=False)
        assert await election_seconds(cluster, followers) < EARLY_SECONDS

    simulate(scenario, tmp_path, streams=True)


@pytest.mark.parametrize("lagging", [0, 1])
def test_a_follower_that_lags_and_notices_late_does_not_prevent_it(tmp_path: Path, lagging: int) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        leader, followers = await roles(cluster)
        cluster.network.cuts = {(leader.address, followers[lagging].address)}
        await propose(leader, request_numbers.PUT, PutRequest(key=b"a"))
        reject(cluster, leader, [followers[1 - lagging]])
        await asyncio.sleep(0.12)
        reject(cluster, leader, [followers[lagging]])
        assert await election_seconds(cluster, followers) < EARLY_SECONDS
        assert cluster.leader() is followers[1 - lagging]

    simulate(scenario, tmp_path, streams=True)


@pytest.mark.parametrize("reason", ["silence", "no pre-vote", "etcd"])
def test_the_election_timeout_still_applies(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, reason: str
) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        leader, followers = await roles(cluster)
        leader.crash(power=reason == "silence")
        assert await election_seconds(cluster, followers) > TIMEOUT_SECONDS

    if reason == "etcd":
        monkeypatch.setattr(headers, "is_kvorum", lambda _request: False)
    simulate(scenario, tmp_path, streams=True, pre_vote=reason != "no pre-vote")


@pytest.mark.parametrize("members", [3, 5])
def test_a_rejected_minority_causes_no_election(tmp_path: Path, members: int) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        leader, followers = await roles(cluster)
        term = term_of(leader)
        reject(cluster, leader, followers[: members // 2])
        await asyncio.sleep(EARLY_SECONDS)
        assert not followers[0].require().node.position.leader
        await asyncio.sleep(4)
        assert cluster.leader() is leader
        assert {term_of(member) for member in cluster.up} == {term}

    simulate(scenario, tmp_path, members=members, streams=True)


def test_a_leader_whose_own_connections_work_is_not_forgotten(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        leader, followers = await roles(cluster)
        started = [member.require().node.position.leader_since for member in followers]
        reject(cluster, leader, followers, both_ways=False)
        await asyncio.sleep(4)
        assert [member.require().node.position.leader_since for member in followers] == started

    simulate(scenario, tmp_path, streams=True)


def test_a_replaced_leader_that_still_runs_serves_no_read_and_shortens_no_lease(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        leader, followers = await roles(cluster)
        old = leader.require().node
        await propose(leader, request_numbers.LEASE_GRANT, LeaseGrantRequest(ID=7, TTL=5))
        await asyncio.sleep(3)
        assert await old.leases.renewals.answer_as_leader([7]) == [5]
        promised = cluster.loop.time() + 5
        reject(cluster, leader, followers)
        assert await election_seconds(cluster, followers) < EARLY_SECONDS
        assert (await propose(followers[0], request_numbers.PUT, PutRequest(key=b"a"))).error is None
        assert old.position.is_leader, "two members believe that they lead"
        read: asyncio.Future[EtcdError | None] = asyncio.get_running_loop().create_future()
        old.reader.linearizable.wait(read.set_result)
        assert await old.leases.renewals.answer_as_leader([7]) is None
        assert await read is not None
        await asyncio.sleep(7)
        assert cluster.lease_ends[7] >= promised

    simulate(scenario, tmp_path, streams=True)
