"""Automatic maintenance in the simulator. Member m1 has no priority, m2 has 1, and m3 has 2."""

import asyncio
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from kvorum.base.limits import MAINTENANCE_STEADY_CHECKS
from kvorum.cluster import conf_changes
from kvorum.features.maintenance import limits
from kvorum.features.maintenance.feature import AutomaticMaintenance
from kvorum.proto.rpc_pb2 import AlarmRequest, CompactionRequest, DeleteRangeRequest, PutRequest
from kvorum.server.maintenance import notes
from kvorum.sim.cluster import SimulatedCluster
from kvorum.sim.member import SimulatedMember
from kvorum.state import request_numbers
from kvorum.state.apply.alarms import CORRUPT, NONE, NOSPACE
from tests.support.simulated import leader_of, propose, simulate

pytestmark = [pytest.mark.long, pytest.mark.portable]

STEADY = MAINTENANCE_STEADY_CHECKS + 5.0
"""Seconds in which a task acts if nothing holds it back."""
QUOTA = 1_000_000


def maintenance(member: SimulatedMember) -> AutomaticMaintenance:
    return member.require().peers.maintenance


async def until(holds: Callable[[], object], seconds: float) -> None:
    for _ in range(int(seconds * 20)):
        if holds():
            return
        await asyncio.sleep(0.05)
    pytest.fail(f"not within {seconds} simulated seconds")


async def restart(cluster: SimulatedCluster, member: SimulatedMember, **flags: object) -> None:
    cluster.crashed(member, power=False)
    await asyncio.sleep(3)
    member.config = replace(member.config, **flags)
    member.start()


async def set_alarm(at: SimulatedMember, of: SimulatedMember, kind: int, action: str = "ACTIVATE") -> None:
    result = await propose(at, request_numbers.ALARM, AlarmRequest(action=action, memberID=of.id, alarm=kind))
    assert result.error is None


async def fill(member: SimulatedMember, values: int) -> None:
    for number in range(values):
        put = PutRequest(key=b"k%d" % number, value=bytes(30_000))
        assert (await propose(member, request_numbers.PUT, put)).error is None


async def empty(member: SimulatedMember) -> None:
    await propose(member, request_numbers.DELETE_RANGE, DeleteRangeRequest(key=b"k", range_end=b"l"))
    await propose(
        member, request_numbers.COMPACTION, CompactionRequest(revision=member.require().node.store.revision)
    )


async def add_learner(cluster: SimulatedCluster, **flags: object) -> SimulatedMember:
    learner, info = cluster.new_member(is_learner=True)
    learner.config = replace(learner.config, leader_priority=0, **flags)
    (await leader_of(cluster)).require().node.reconfigure.propose(conf_changes.adding(info), lambda _: None)
    await asyncio.sleep(1)
    cluster.join(learner, info)
    return learner


@pytest.mark.slow
def test_members_defragment_in_turn_and_once_and_wait_for_room(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        nodes = [member.require().node for member in cluster.members]
        tasks = [maintenance(member).defragment for member in cluster.members]
        leader = await leader_of(cluster)
        await fill(leader, 25)
        full = shutil.disk_usage(tmp_path)._replace(total=1 << 30, used=1 << 30, free=0)
        with monkeypatch.context() as patched:
            patched.setattr(shutil, "disk_usage", lambda _path: full)
            await empty(leader)
            await asyncio.sleep(3 * STEADY)
        assert [(task.done_total, task.failed_total) for task in tasks] == [(0, 0)] * 3
        assert [one.kind for node in nodes for one in node.problems.current()] == ["defragment"] * 3
        running: list[int] = []
        for node in nodes:
            node.background_jobs.defragmenter.on_change = lambda _: running.append(
                sum(other.background_jobs.defragmenter.is_running for other in nodes)
            )
        await until(lambda: all(task.done_total for task in tasks), 5 * STEADY)
        assert max(running) == 1
        assert not any(node.problems.current() for node in nodes)
        assert all(node.quota.file_bytes < 200_000 for node in nodes)
        await fill(leader, 25)
        await empty(leader)
        await asyncio.sleep(STEADY)
        assert [task.done_total for task in tasks] == [1, 1, 1]

    simulate(scenario, tmp_path, streams=True, care=True, quota_bytes=QUOTA)


def test_a_member_ends_only_its_own_nospace_alarm_and_only_with_room(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        first, second, third = cluster.members
        node = first.require().node
        maintenance(second).stop()
        maintenance(third).stop()

        def raised() -> set[tuple[int, int]]:
            return {(alarm.memberID, alarm.alarm) for alarm in node.alarms.of(NONE)}

        await fill(first, 27)
        await asyncio.sleep(1)
        assert node.quota.has_room_for(QUOTA // 20)
        assert not node.quota.has_room_for(QUOTA // 5)
        await asyncio.sleep(STEADY)
        assert (raised(), node.store.compact_revision > 0) == ({(first.id, NOSPACE)}, False)
        await empty(first)
        await set_alarm(first, second, NOSPACE)
        await set_alarm(first, first, CORRUPT)
        await until(lambda: (first.id, NOSPACE) not in raised(), STEADY)
        await set_alarm(first, first, NOSPACE)  # it returns at once, so its next end takes twice as long
        await asyncio.sleep(STEADY)
        assert (first.id, NOSPACE) in raised()
        await asyncio.sleep(STEADY)
        assert raised() == {(second.id, NOSPACE), (first.id, CORRUPT)}

    simulate(scenario, tmp_path, streams=True, care=True, quota_bytes=QUOTA)


def test_a_learner_is_promoted_only_while_it_answers_and_agrees(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        leader = await leader_of(cluster)
        members = leader.require().node.cluster
        learner = await add_learner(cluster, auto_promote_learners=False)
        await asyncio.sleep(STEADY)
        assert members.member(learner.id).is_learner
        await restart(cluster, learner, auto_promote_learners=True)
        await asyncio.sleep(STEADY / 2)
        learner.require().process.paused = True  # it has the whole log
        await asyncio.sleep(STEADY)
        assert members.member(learner.id).is_learner
        learner.require().process.resume()
        await asyncio.sleep(STEADY / 2)
        assert members.member(learner.id).is_learner
        await until(lambda: maintenance(leader).learners.done_total, STEADY)
        assert not members.member(learner.id).is_learner

    simulate(scenario, tmp_path, members=1, streams=True, care=True)


def test_the_best_member_leads_and_respects_an_operator_for_a_while(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LEADERSHIP_REST_SECONDS", 3 * STEADY)

    async def scenario(cluster: SimulatedCluster) -> None:
        first, second, third = cluster.members
        await until(lambda: cluster.leader() is third, STEADY)
        assert maintenance(second).leadership.done_total == 0
        await asyncio.sleep(1)
        moving = third.require()
        await moving.process.result_of(lambda: moving.peers.leader_transfer.move_leader(first.id))
        term = first.require().parts.raft.term
        await asyncio.sleep(2.5 * STEADY)
        assert cluster.leader() is first
        await until(lambda: cluster.leader() is third, STEADY)
        assert third.require().parts.raft.term == term + 1
        await set_alarm(third, third, CORRUPT)
        await until(lambda: cluster.leader() is second, STEADY)

    simulate(scenario, tmp_path, streams=True, care=True)


def test_a_member_that_restarts_in_a_loop_takes_the_leadership_only_twice(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        _, second, third = cluster.members
        led = []
        for _ in range(4):
            await asyncio.sleep(STEADY + 2)
            led.append(cluster.leader() is third)
            await restart(cluster, third)
        assert led == [True, True, False, False]
        assert cluster.leader() is second

    simulate(scenario, tmp_path, streams=True, care=True)


def test_a_slow_disk_or_an_equal_priority_does_not_move_the_leadership(tmp_path: Path) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        first, second, third = cluster.members
        await restart(cluster, third)
        third.machine.sync_seconds = 2.0
        await restart(cluster, first, leader_priority=1)
        leader = await leader_of(cluster)
        assert leader in (first, second)
        term = leader.require().parts.raft.term
        for _ in range(int(2 * STEADY)):
            await propose(leader, request_numbers.PUT, PutRequest(key=b"k", value=b"v"))
            await asyncio.sleep(1)
        assert leader.require().parts.raft.term == term
        third.machine.sync_seconds = 0.001
        await until(lambda: cluster.leader() is third, 2 * STEADY)

    simulate(scenario, tmp_path, streams=True, care=True)


@pytest.mark.parametrize("body", [b"", b"[]", b"{}", b"null", b'{"member_id": 1e999}', b"\xff"])
def test_a_malformed_note_is_refused(body: bytes) -> None:
    with pytest.raises(ValueError):
        notes.decode(body)
