"""Storms with self-repair, and the faults that such storms have found, each as a short story."""

import asyncio
import random
import re
from collections.abc import Awaitable, Callable
from dataclasses import replace

import pytest

from kvorum.proto.rpc_pb2 import PutRequest
from kvorum.sim import cli
from tests.sim.storms.checkers.lost_data import HistoryLostError
from tests.sim.storms.clients.kv import StormClient
from tests.sim.storms.cluster import StormCluster
from tests.sim.storms.command import STORMS
from tests.sim.storms.member import StormMember
from tests.sim.storms.profile import StormProfile, draw_repair
from tests.sim.storms.run import StormRun, run

pytestmark = pytest.mark.long

CALM = StormProfile(
    self_repair=True, streams=True, seconds=10.0, clients=1, readers=0, watchers=0, leases=0,
    think_seconds=0.3, patience_seconds=0.5, fault_lasts=0.1,
)  # fmt: skip
FOUNDED_SECONDS = 4.0


def _trace(seed: int, profile: StormProfile) -> str:
    lines: list[str] = []
    verdict = run(seed, profile, echo=lines.append)
    assert not verdict.checker, verdict.what
    return "\n".join(lines)


def _tell(
    story: Callable[[StormCluster], Awaitable[None]], step: str, *, power: bool = False, **changes: object
) -> str:
    """Begin a story in a founded cluster, and crash the first member that reaches a failpoint."""
    lines: list[str] = []
    one = StormRun(1, replace(CALM, **changes), lines.append)
    cluster, steps = one.cluster, [step]

    def crash(name: str) -> None:
        if name in steps:
            steps.clear()
            member = next(each for each in cluster.members if each.process is asyncio.get_running_loop())
            member.self_repair.die(power=power)
            raise asyncio.CancelledError

    async def begin() -> None:
        await asyncio.sleep(FOUNDED_SECONDS)
        await story(cluster)

    cluster.at_step = crash
    cluster.spawn(begin())
    verdict = one.verdict()
    assert not verdict.checker, verdict.what
    assert not steps, "no member has reached the failpoint"
    return "\n".join(lines)


def _followers(cluster: StormCluster) -> list[StormMember]:
    return [member for member in cluster.members if member is not cluster.leader()]


def _lose_log(cluster: StormCluster, member: StormMember) -> None:
    cluster.repair_checker.harmed.add(member.id)
    cluster.crashed(member, power=False)
    member.volume.wipe(str(member.config.wal_path))


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in (2, 3, 4))])
def test_a_storm(seed: int, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["--repair", "--seed", str(seed)], STORMS) == 0, capsys.readouterr().out


@pytest.mark.parametrize(
    ("fault", "says"),
    [
        ("wipe", "has already been bootstrapped"),
        ("old_copy", "must not vote under its ID"),
        ("volume_snapshot", "is rolled back.*emptied and added"),
        ("lost_log_write", "is rolled back.*emptied and added"),
        ("retire", "cannot start: it has found damage"),
        ("clone", "its files are a clone"),
    ],
)
def test_default_members_refuse_after_an_accident_and_get_their_strength_back(fault: str, says: str) -> None:
    changes = {"repair_faults": (fault,), "repair_fault_seconds": 1.0, "default_flags": True}
    seed = 8 if fault == "volume_snapshot" else 1  # a follower must acknowledge a write after the snapshot
    trace = _trace(seed, replace(CALM, seconds=6.0, **changes))
    assert re.search(f"(?s){says}.*the cluster has its full strength", trace)


def test_two_emptied_default_members_wait_for_a_forced_start_whose_flag_is_then_forgotten() -> None:
    changes = {"repair_faults": ("wipe",), "repair_fault_seconds": 0.1, "harms_majority": True}
    trace = _trace(2, replace(CALM, seconds=3.0, default_flags=True, **changes))
    assert re.search(r"(?s)an operator starts m.*full strength.*ignored --force-new.*full strength", trace)


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in (4, 14, 30))])
def test_a_storm_among_default_members(seed: int, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["--defaults", "--seed", str(seed)], STORMS) == 0, capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [929294425, 929294515], ids=["a twin joins after a removal", "a member has only .snap files"]
)
def test_the_checkers_accept_a_rare_but_correct_run(seed, capsys):
    assert cli.main(["--repair", "--seed", str(seed)], STORMS) == 0, capsys.readouterr().out


@pytest.mark.slow
def test_the_same_seed_gives_the_same_trace() -> None:
    profile = replace(draw_repair(2), seconds=8.0, repair_faults=("flip_database", "flip_log", "old_copy"))
    first = _trace(2, profile)
    assert "set the member's old files aside" in first
    assert _trace(2, profile) == first


@pytest.mark.slow
def test_crashes_of_all_members_cost_no_member_its_id() -> None:
    faults = ("blackout", "power_cut", "kill", "cut_between_calls", "stall")
    trace = _trace(1, replace(CALM, faults=faults, fault_seconds=0.7, fault_lasts=0.5))
    assert trace.count("loses its power") > 5
    assert "anew" not in trace


def test_one_forced_start_is_enough_after_the_loss_of_a_majority() -> None:
    """The flag is then forgotten, and the record of that start is damaged."""
    changes = {"repair_faults": ("wipe",), "repair_fault_seconds": 0.3, "harms_majority": True}
    trace = _trace(2, replace(CALM, seconds=5.0, **changes))
    assert re.search(r"(?s)an operator starts m.*full strength.*ignored --force-new.*full strength", trace)


@pytest.mark.parametrize(
    ("role", "is_apart", "checker"),
    [
        ("follower", False, ""),
        ("follower", True, "lost-promise"),
        ("leader", False, ""),
        ("leader", True, "lost-promise"),
    ],
)
def test_a_rollback_without_a_trace_needs_other_members(role: str, is_apart: bool, checker: str) -> None:
    """To lose its last moment safely, a follower needs its leader, and a leader a majority of others."""
    one = StormRun(1, CALM, None)
    cluster = one.cluster

    async def story() -> None:
        await asyncio.sleep(FOUNDED_SECONDS)
        leader, follower = cluster.leader(), _followers(cluster)[0]
        member, absent = (leader, follower) if role == "leader" else (follower, leader)
        copy = member.volume.copy()
        await StormClient(cluster, "last", random.Random(1)).do("put", PutRequest(key=b"k00"), member)
        await asyncio.sleep(0.01)
        cluster.repair_checker.harmed.add(member.id)
        cluster.crashed(member, power=False)
        member.volume.restore(copy, leaves_trace=False)
        if member is leader:
            cluster.raft_checker.former_leaders.add(member.id)
        if is_apart:
            cluster.network.cuts |= {(absent.address, other.address) for other in cluster.members}

    cluster.spawn(story())
    assert one.verdict().checker == checker


def test_a_damaged_identity_does_not_hide_a_copy() -> None:
    lines: list[str] = []
    one = StormRun(1, replace(CALM, seconds=6.0), lines.append)
    cluster = one.cluster

    async def story() -> None:
        await asyncio.sleep(FOUNDED_SECONDS)
        for member in cluster.members:
            cluster.repair_checker.harmed.add(member.id)
            cluster.crashed(member, power=False)
            member.volume.flip_in_records(random.Random(1), "identity")

    cluster.spawn(story())
    assert not one.verdict().what
    assert re.search("all voters have responded.*identity is damaged", "\n".join(lines))
    assert not cluster.repair_checker.removed


@pytest.mark.slow
def test_a_new_leader_takes_out_no_member_while_another_one_is_between_its_ids() -> None:
    async def story(cluster: StormCluster) -> None:
        first, second = _followers(cluster)[:2]
        _lose_log(cluster, first)
        while first.id not in cluster.repair_checker.removed:  # noqa: ASYNC110 - the time is simulated
            await asyncio.sleep(0.001)
        first.process.paused = True
        cluster.repair_checker.harmed.add(second.id)
        second.require().process.run(lambda: second.require().node.damage.found("a bit is flipped"))

    trace = _tell(story, "repair_before_addition", members=5)
    assert trace.count("the cluster has added this member") == 2
    assert "the cluster has its full strength" in trace


@pytest.mark.parametrize("step", ["repair_before_set_aside", "repair_after_set_aside"])
def test_a_repair_that_is_interrupted_counts_once(step: str) -> None:
    counts = []

    async def story(cluster: StormCluster) -> None:
        member = _followers(cluster)[0]
        _lose_log(cluster, member)
        await asyncio.sleep(4.0)
        counts.append(len(member.self_repair.shell.set_aside.recent_repairs()))

    _tell(story, step, wal_dir=True)
    assert counts == [1]


def test_a_member_does_not_wait_for_the_response_of_a_leader_that_has_lost_its_power() -> None:
    async def story(cluster: StormCluster) -> None:
        _lose_log(cluster, _followers(cluster)[0])

    trace = _tell(story, "repair_before_addition", power=True)
    assert float(re.search(r"([\d.]+) m.: added a member", trace)[1]) < FOUNDED_SECONDS + 6


def test_the_log_of_a_harmed_member_counts_while_it_is_down() -> None:
    """Otherwise a recovery that has not waited for this member would pass as a loss of all copies."""
    storm = StormRun(1, replace(CALM, seconds=5.0), None)
    cluster, checker = storm.cluster, storm.cluster.raft_checker

    async def story() -> None:
        await asyncio.sleep(FOUNDED_SECONDS)
        member = _followers(cluster)[0]
        checker.harmed.add(member.id)
        cluster.crashed(member, power=False)
        assert checker._readable_end(member.id) >= checker.newest_entry(member.id) > (1, 3)
        member.volume.wipe()
        assert checker._readable_end(member.id) == (0, 0)
        raise HistoryLostError

    cluster.spawn(story())
    verdict = storm.verdict()
    assert (verdict.what, verdict.exemptions) == ("", ("history-lost",))
