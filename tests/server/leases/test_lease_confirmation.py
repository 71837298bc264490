"""Which evidence of its leadership a leader needs for a renewal (``docs/design/leases.md``).

Each history runs in the simulator, with the real rule and with a cheaper one that gives a wrong answer.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pytest

from kvorum.cluster.remote_lease_renewal import NO_SENDER, read_sender
from kvorum.proto.rpc_pb2 import LeaseGrantRequest, LeaseRevokeRequest
from kvorum.runtime.callbacks import settle
from kvorum.server.leases.requests import LeaseRequests
from kvorum.server.position import MemberPosition
from kvorum.sim.cluster import SimulatedCluster
from kvorum.sim.member import SimulatedMember
from kvorum.state.request_numbers import LEASE_GRANT, LEASE_REVOKE
from tests.server.test_early_elections import election_seconds, reject, roles, term_of
from tests.support.simulated import propose, simulate

pytestmark = [pytest.mark.long, pytest.mark.interpreted]


OLD: Final = 7
NEW: Final = 8
TTL: Final = 3


async def with_lease(cluster: SimulatedCluster) -> tuple[SimulatedMember, list[SimulatedMember]]:
    leader, followers = await roles(cluster)
    await propose(leader, LEASE_GRANT, LeaseGrantRequest(ID=OLD, TTL=TTL))
    return leader, followers


async def replace_lease(member: SimulatedMember) -> None:
    assert (await propose(member, LEASE_REVOKE, LeaseRevokeRequest(ID=OLD))).error is None
    assert (await propose(member, LEASE_GRANT, LeaseGrantRequest(ID=NEW, TTL=TTL))).error is None


async def ask[T](member: SimulatedMember, requests: LeaseRequests[T]) -> list[T]:
    """Ask about both leases within a member's process. Raises TimeoutError."""
    answer: asyncio.Future[list[T]] = asyncio.get_running_loop().create_future()

    async def work() -> None:
        settle(answer, await requests.ask([OLD, NEW]))

    task = member.require().process.create_task(work())
    try:
        return await asyncio.wait_for(answer, 0.5)
    finally:
        task.cancel()


async def wrong_answers(cluster: SimulatedCluster, member: SimulatedMember) -> list[int]:
    """Return the leases that a member renews although they are gone, or denies although they exist."""
    with suppress(TimeoutError):
        ttls = await ask(member, member.require().node.leases.renewals)
        existing = cluster.oracle.model.leases
        return [one for one, ttl in zip((OLD, NEW), ttls, strict=True) if bool(ttl) != (one in existing)]
    return []


async def trust_a_recent_round(leader: SimulatedMember) -> None:
    """Plant the bug that a round of heartbeats counts for half an election timeout after it was sent."""
    node = leader.require().node
    sent = node.timers.time()
    assert await node.leases.confirm_leadership()

    async def confirm() -> bool:
        return node.timers.time() - sent < 0.5

    node.leases.renewals.confirm = confirm


def cut(
    cluster: SimulatedCluster, some: Sequence[SimulatedMember], others: Sequence[SimulatedMember]
) -> None:
    links = {(one.address, other.address) for one in some for other in others}
    cluster.network.cuts |= links | {(b, a) for a, b in links}


async def suspend(cluster: SimulatedCluster, members: Sequence[SimulatedMember]) -> None:
    """Isolate and stop machines with their monotonic clocks, until the others have expired the lease."""
    cut(cluster, members, [other for other in cluster.up if other not in members])
    processes: list[Any] = [member.require().process for member in members]
    for process in processes:
        process.paused = True
    await asyncio.sleep(10)
    assert OLD in cluster.lease_ends
    for process in processes:
        process._started += 10
        process.resume()


@pytest.mark.parametrize("has_bug", [False, True])
@pytest.mark.parametrize("event", ["early election", "transfer", "suspension"])
def test_a_recent_round_does_not_confirm_a_leader(tmp_path: Path, event: str, has_bug: bool) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        leader, followers = await with_lease(cluster)
        await asyncio.sleep(0.2)
        if has_bug:
            await trust_a_recent_round(leader)
        if event == "suspension":
            await suspend(cluster, [leader])
        else:
            if event == "transfer":
                cluster.network.cuts |= {(member.address, leader.address) for member in followers}
                leader.require().parts.raft.transfer_leadership(followers[0].id)
            else:
                reject(cluster, leader, followers)
            await election_seconds(cluster, followers)
            await replace_lease(followers[0])
        wrong = [OLD] if event == "suspension" else [OLD, NEW]
        assert await wrong_answers(cluster, leader) == (wrong if has_bug else [])

    simulate(scenario, tmp_path, streams=event != "transfer")


@pytest.mark.parametrize("has_bug", [False, True])
def test_one_follower_of_five_does_not_confirm_a_leader(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_bug: bool
) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        leader, followers = await with_lease(cluster)
        await suspend(cluster, [leader, followers[0]])
        assert await wrong_answers(cluster, followers[0]) == ([OLD] if has_bug else [])

    if has_bug:
        monkeypatch.setattr(MemberPosition, "leads_with", lambda *_: True)
    simulate(scenario, tmp_path, members=5, streams=True)


def test_one_follower_of_three_confirms_the_leader_of_its_term(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        leader, (follower, _) = await with_lease(cluster)
        running, term = leader.require(), term_of(leader)
        rounds = running.parts.raft.core.reads._confirmed
        leases = follower.require().node.leases
        assert await ask(follower, leases.renewals) == [TTL, 0]
        assert [told.grantedTTL for told in await ask(follower, leases.queries)] == [TTL, 0]
        assert running.parts.raft.core.reads._confirmed == rounds
        for sender in (
            (follower.id, term + 1),
            (follower.id, term - 1),
            (leader.id, term),
            (5, term),
            NO_SENDER,
        ):
            assert running.node.leases.renewals.answer_now([OLD], sender) is None

    simulate(scenario, tmp_path, streams=True)


@pytest.mark.parametrize("header", [None, "", "1", "a b", "1 2 3"])
def test_an_invalid_header_names_no_sender(header: str | None) -> None:
    assert read_sender(header) == NO_SENDER
