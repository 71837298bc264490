"""A member's own snapshots and those from the leader at the same time."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from kvorum.member.start.bootstrap import Bootstrap
from kvorum.proto.rpc_pb2 import DeleteRangeRequest
from kvorum.raft.codec import encode_conf_state
from kvorum.raft.config import RaftConfig
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import (
    ENTRY_NORMAL,
    MSG_SNAP,
    ConfState,
    Entry,
    HardState,
    Message,
    Snapshot,
    SnapshotMetadata,
)
from kvorum.runtime.memory import MemoryBudget
from kvorum.server.snapshots.local import LoadedState, SnapshotOptions, Snapshots
from kvorum.sim.cluster import SimulatedCluster
from kvorum.state import request_numbers
from kvorum.storage.mvcc.store import Store
from kvorum.storage.wal.record import WalSnapshot
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problems import Problems
from tests.support.client import Client
from tests.support.inside import running_inside
from tests.support.memory import limit_pool
from tests.support.simulated import leader_of, propose, simulate
from tests.support.waiting import wait_until

VOTERS = ConfState((1, 2, 3))


class Files:
    """Records the calls."""

    def __init__(self) -> None:
        self.saved: list[int] = []

    def save(self, snapshot: Snapshot) -> None:
        self.saved.append(snapshot.metadata.index)

    def purge(self, newest: WalSnapshot) -> None:
        pass

    def release_to(self, index: int) -> None:
        pass

    def install(self, index: int) -> LoadedState:
        raise AssertionError("no snapshot is installed here")


def snapshots_of(
    raft: RawNode,
    store: Store,
    files: Files,
    markers: list[Callable[[], None]] | None = None,
    *,
    in_flight: bool = False,
    timers=None,
    **options: int,
) -> Snapshots:
    """Return snapshots that work at once, and append to ``markers`` what each waits for."""

    def at_once(work: Callable[[], None], done: Callable[[], None]) -> None:
        work()
        done()

    waiting = [] if markers is None else markers
    return Snapshots(
        raft,
        store,
        files,
        last_index=0,
        in_background=at_once,
        write_marker=lambda marker, done: waiting.append(done),
        options=SnapshotOptions(
            count=10, catchup_entries=2, log_bytes=MemoryBudget().raft_log.limit, **options
        ),
        log=Logger(()),
        problems=Problems(Logger(())),
        timers=timers,
        in_flight=lambda: in_flight,
    )


def test_a_leaders_snapshot_arrives_while_the_members_own_is_being_saved(tmp_path: Path) -> None:
    """Then Raft has already dropped the entries that the saved snapshot covers."""
    log = [Entry(1, index) for index in range(1, 11)]
    raft = RawNode(
        RaftConfig(1, lambda n: 0),
        hard_state=HardState(1, 2, 10),
        entries=log,
        applied=10,
        conf_state=VOTERS,
    )
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    store.applied.conf_state = encode_conf_state(VOTERS)
    store.applied.index, store.applied.term = 10, 1
    markers: list[Callable[[], None]] = []
    files = Files()
    snapshots = snapshots_of(raft, store, files, markers)
    snapshots.after_apply(10)
    assert files.saved == [10]
    sent = Snapshot(metadata=SnapshotMetadata(VOTERS, 20, 1))
    raft.step(Message(MSG_SNAP, to=1, from_=2, term=1, snapshot=sent))
    assert raft.first_index == 21
    markers.pop()()
    assert raft.first_index == 21
    store.close()


@pytest.mark.parametrize(
    ("members", "alone"),
    [
        (ConfState((1,)), True),
        (ConfState((1, 2)), False),
        (ConfState((1,), learners=(2,)), False),
        (ConfState((2,)), False),  # the other member removed this one
    ],
)
def test_a_member_is_alone(tmp_path: Path, members: ConfState, alone: bool) -> None:
    raft = RawNode(RaftConfig(1, lambda n: 0), conf_state=members)
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    store.applied.conf_state = encode_conf_state(members)
    assert snapshots_of(raft, store, Files()).is_alone() is alone
    store.close()


def test_large_entries_cause_a_snapshot_and_leave_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They delete nothing, so the quota does not limit them."""
    limit_pool(monkeypatch, "raft_log", 2 * 1_000_000)
    with running_inside(tmp_path) as inside, Client(inside.endpoint) as client:
        client.member_add("http://127.0.0.1:1", learner=True)  # a lone member keeps no entries anyway
        raft = inside.node.proposer.raft

        def log_bytes() -> int:
            return sum(len(entry.data) for entry in raft.committed_after(0))

        for _ in range(4):
            client.delete(bytes(300_000))
        wait_until(lambda: inside.call(log_bytes) < 1_000_000)
        assert inside.call(log_bytes) > 900_000
        assert list((tmp_path / "member" / "snap").glob("*.snap"))


@pytest.mark.parametrize(("entries", "first_kept"), [(10, 1), (20, 9)])
def test_the_log_is_kept_during_a_transfer_unless_it_is_too_large(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, entries: int, first_kept: int
) -> None:
    limit_pool(monkeypatch, "raft_log", 2 * 300_000)
    log = [Entry(1, index, ENTRY_NORMAL, bytes(100_000)) for index in range(1, entries + 1)]
    state = HardState(1, 2, entries)
    raft = RawNode(
        RaftConfig(1, lambda n: 0), hard_state=state, entries=log, applied=entries, conf_state=VOTERS
    )
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    store.applied.conf_state = encode_conf_state(VOTERS)
    store.applied.index, store.applied.term = entries, 1
    markers: list[Callable[[], None]] = []
    snapshots = snapshots_of(raft, store, Files(), markers, in_flight=True)
    snapshots.new_bytes = entries * 100_000
    snapshots.after_apply(entries)
    markers.pop()()
    assert raft.first_index == first_kept
    store.close()


def test_large_entries_from_before_a_restart_cause_a_snapshot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    limit_pool(monkeypatch, "raft_log", 2 * 1_000_000)
    for is_restarted in (False, True):
        with running_inside(tmp_path) as inside, Client(inside.endpoint) as client:
            assert not list((tmp_path / "member" / "snap").glob("*.snap"))
            client.delete(bytes(600_000))
            if is_restarted:
                wait_until(lambda: any((tmp_path / "member" / "snap").glob("*.snap")), "a snapshot")


def test_a_start_leaves_out_the_applied_entries_that_exceed_the_budget(tmp_path, monkeypatch):
    with running_inside(tmp_path) as inside, Client(inside.endpoint) as client:
        for number in range(10):
            client.put(b"key", bytes([number]) * 300_000)
    limit_pool(monkeypatch, "raft_log", 700_000)
    first_indexes, open_files = [], Bootstrap.open

    def observed(*arguments):
        parts = open_files(*arguments)
        first_indexes.append(parts.raft.first_index)
        return parts

    monkeypatch.setattr(Bootstrap, "open", observed)
    with running_inside(tmp_path) as inside, Client(inside.endpoint) as client:
        assert first_indexes[0] > 7
        assert client.get(b"key") == bytes([9]) * 300_000
        assert client.put(b"key", b"").header.revision == 12


def test_a_slow_follower_gets_large_entries_and_no_snapshot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a snapshot it would be as far behind as before, and so need the next one."""
    limit_pool(monkeypatch, "raft_log", 2 * 300_000)

    async def scenario(cluster: SimulatedCluster) -> None:
        leader = await leader_of(cluster)
        slow = next(member for member in cluster.members if member is not leader)
        slow.machine.sync_seconds = 0.5
        for _ in range(10):
            await propose(leader, request_numbers.DELETE_RANGE, DeleteRangeRequest(key=bytes(100_000)))
        await asyncio.sleep(0.1)
        assert leader.require().parts.raft.first_index <= slow.require().node.position.applied_index + 1

    simulate(scenario, tmp_path)


def test_a_follower_that_needs_snapshot_after_snapshot_is_a_problem_until_it_has_caught_up(tmp_path):
    async def scenario(cluster):
        leader = await leader_of(cluster)
        behind = next(member for member in cluster.members if member is not leader)
        parts = leader.require().parts
        snapshots = snapshots_of(parts.raft, parts.store, Files(), timers=asyncio.get_running_loop())
        progress = parts.raft._raft.progress[behind.require().parts.raft.id]
        for pending in range(50, 55):
            assert not snapshots._problems.current()
            progress.become_snapshot(pending)
            snapshots._note_sent(100)
        assert [one.kind for one in snapshots._problems.current()] == ["snapshot-loop"]
        progress.become_replicate()
        await asyncio.sleep(2)
        assert not snapshots._problems.current()

    simulate(scenario, tmp_path)


def test_more_of_the_log_is_kept_for_each_further_snapshot_of_a_follower(tmp_path):
    async def scenario(cluster):
        leader = await leader_of(cluster)
        behind = next(member for member in cluster.members if member is not leader)
        parts = leader.require().parts
        snapshots = snapshots_of(parts.raft, parts.store, Files(), catch_up_bytes=1000)
        progress = parts.raft._raft.progress[behind.require().parts.raft.id]
        kept = []
        for pending in (50, 50, 60, 70):
            progress.become_snapshot(pending)
            snapshots._note_sent(100)
            kept.append(snapshots._catch_up_bytes())
        assert kept == [1000, 1000, 2000, 4000]
        snapshots._note_sent(progress.match)
        assert snapshots._catch_up_bytes() == 1000

    simulate(scenario, tmp_path)


def test_the_log_is_kept_while_the_leader_asks_which_form_of_snapshot_a_follower_reads(tmp_path):
    """A starting follower responds slowly. A compaction in that time would cause a second snapshot."""

    async def scenario(cluster):
        leader = await leader_of(cluster)
        behind = next(member for member in cluster.members if member is not leader)
        behind.crash(power=False)
        running = leader.require()
        running.driver.snapshots.drop_log(running.node.position.applied_index + 2)
        for _ in range(3):
            await propose(leader, request_numbers.DELETE_RANGE, DeleteRangeRequest(key=b"key"))
        await asyncio.sleep(2)
        source = running.peers.peering.source
        assert not source.in_flight()
        behind.start()
        while not running.parts.raft.status().progress[behind.id].pending_snapshot:  # noqa: ASYNC110
            await asyncio.sleep(0.001)
        await asyncio.sleep(0.001)
        assert source.in_flight()

    simulate(scenario, tmp_path, streams=True, keeps_log=True, delay_seconds=0.02)


@pytest.mark.long
def test_the_log_is_kept_after_a_snapshot_only_until_all_followers_have_caught_up(tmp_path):
    async def scenario(cluster):
        leader = await leader_of(cluster)
        behind = next(member for member in cluster.members if member is not leader)
        running = leader.require()

        async def kept_after_a_snapshot():
            for _ in range(10):
                writes = (propose(leader, request_numbers.DELETE_RANGE, request) for _ in range(110))
                await asyncio.gather(*writes)
            await asyncio.sleep(1)
            return running.parts.raft.last_index - running.parts.raft.first_index

        request = DeleteRangeRequest(key=b"key")
        behind.crash(power=False)
        await kept_after_a_snapshot()
        behind.start()
        while behind.running is None or behind.require().node.position.applied_index < 1000:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        behind.crash(power=False)
        assert await kept_after_a_snapshot() > 1100
        behind.start()
        await asyncio.sleep(3)
        assert await kept_after_a_snapshot() < 1100
        assert running.peers.peering.source.in_flight()

    simulate(scenario, tmp_path, streams=True, keeps_log=True)


@pytest.mark.parametrize(("budget_mib", "commit_mib"), [(32, 2), (1024, 8)])
def test_a_small_budget_makes_commits_smaller(tmp_path, budget_mib, commit_mib):
    with running_inside(tmp_path, [f"--memory-budget-bytes={budget_mib << 20}"]) as inside:
        assert inside.node.store.backend.commit_bytes == commit_mib << 20
