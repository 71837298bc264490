"""A member can stop between any two steps of the Ready loop, and start again with the files it leaves."""

from collections import deque
from collections.abc import Callable, Sequence
from functools import cache
from tempfile import TemporaryDirectory
from typing import Final, final

import lmdb
import pytest

from kvorum.cluster.request_ids import RequestIdGenerator
from kvorum.raft.config import RaftConfig
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import (
    MSG_APP,
    MSG_APP_RESP,
    MSG_HEARTBEAT,
    MSG_HEARTBEAT_RESP,
    MSG_PROP,
    MSG_SNAP,
    ConfState,
    Entry,
    Message,
    Snapshot,
    SnapshotMetadata,
)
from kvorum.runtime import failpoint
from kvorum.runtime.memory import Pool
from kvorum.server import requests
from kvorum.server.integrity import Integrity
from kvorum.server.position import MemberPosition
from kvorum.server.proposals import Proposals
from kvorum.server.reads.linearizable import LinearizableReads
from kvorum.server.ready import GATHER_SECONDS, ReadyLoop, Written
from kvorum.state import request_numbers
from kvorum.state.apply.applier import Result
from kvorum.storage.mvcc.sync_record import SyncRecord, skip_sync
from kvorum.storage.mvcc.syncs import Syncs
from kvorum.storage.wal.memdisk import MemoryDisk
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.recovery import valid_snapshots
from kvorum.storage.wal.wal import Batch, Wal
from kvorum.telemetry.logging import Logger
from tests.storage.wal.logs import WAL_DIR, create, reopen
from tests.support.logs import silent_log

VOTERS: Final = ConfState((1, 2, 3))
RECEIVED: Final = 50
LAST: Final = 52


@cache
def empty_database():
    """Return a database that all followers share, because none writes to it."""
    with TemporaryDirectory() as folder:
        env = lmdb.open(f"{folder}/db", subdir=False, lock=False)
        return env, SyncRecord(f"{folder}/db", env.stat()["psize"], skip_sync)


@final
class Follower:
    """A follower's log and Ready loop. Every callback is kept in ``steps`` until the test runs it."""

    def __init__(self, disk: MemoryDisk) -> None:
        self.steps: Final[deque[Callable[[], None]]] = deque()
        self.timers: Final[list[Callable[[], None]]] = []
        self.raft: Final = RawNode(RaftConfig(1, lambda n: 0), conf_state=VOTERS)
        self.wal: Final[Wal] = create(disk)
        self.position: Final = MemberPosition(1, self.raft, 0, 0.0, Integrity())
        self.database: Final = Syncs(self.time, OSError, lambda seconds: None)
        self.database.use(*empty_database())
        self.busy = False
        self.now = self.sync_seconds = 0.0
        self.sent: Final[list[Message]] = []
        self.loop: Final = ReadyLoop(
            self.raft,
            self.wal,
            self,
            self.database,
            transport=self,
            in_background=lambda work, done: None,
            timers=self,
            call_soon=self.steps.append,
            fatal=self.fail,
            observe_fsync=lambda seconds: None,
        )
        ids = RequestIdGenerator(1)
        self.proposals: Final = Proposals(
            ids, self.loop.schedule_round, pool=Pool(), timeout_seconds=7, clock=lambda: 0.0, log=silent_log()
        )
        self.loop.attach(
            self.proposals,
            LinearizableReads(
                ids, self.loop.schedule_round, Logger([]), lambda: True, pool=Pool(), timeout_seconds=7
            ),
            self,
        )

    def fail(self, error: BaseException) -> None:
        raise error

    def run(self) -> None:
        """Run all steps until none is left."""
        self.loop.schedule_round()
        while self.steps:
            self.steps.popleft()()

    def forwarded(self) -> list[bytes]:
        """Return the requests that were forwarded to the leader."""
        entries = [entry for message in self.sent if message.type == MSG_PROP for entry in message.entries]
        return [requests.decode(entry.data)[2] for entry in entries]

    # the writer: one step for writing and syncing

    def submit(self, batch: Batch, done: Written) -> None:
        self.busy = True

        def written() -> None:
            self.wal.flush(batch)
            self.busy = False
            done(None, self.sync_seconds)

        self.steps.append(written)

    def stalled_seconds(self) -> float:
        return 0.0

    # the timers

    def time(self) -> float:
        return self.now

    def call_later(self, delay: float, callback: Callable[[], None]) -> None:
        self.timers.append(callback)

    # the transport

    def send(self, messages: Sequence[Message]) -> None:
        self.sent.extend(messages)

    # the state machine

    def apply(self, entries: Sequence[Entry]) -> None:
        self.position.applied_index = entries[-1].index
        self.raft.applied_to(self.position.applied_index)
        if self.position.applied_index == 2:  # the member takes a snapshot
            self.steps.append(lambda: self.loop.write_marker(WalSnapshot(2, 1, VOTERS), lambda: None))

    def leader_changed(self, leader: int) -> None:
        pass

    def save_snapshot(self, snapshot: Snapshot, done: Callable[[], None]) -> None:
        self.steps.append(lambda: self.steps.append(done))  # completes one step later

    def install_snapshot(self, snapshot: Snapshot) -> None:
        self.position.applied_index = snapshot.metadata.index
        self.proposals.fail_after_snapshot()
        self.raft.applied_to(self.position.applied_index)


def from_leader(kind: int, index: int, commit: int, *entries: Entry, snapshot: int = 0) -> Message:
    metadata = SnapshotMetadata(VOTERS, snapshot, 1)
    return Message(
        kind,
        to=1,
        from_=2,
        term=1,
        index=index,
        log_term=1 if index else 0,
        entries=entries,
        commit=commit,
        snapshot=Snapshot(metadata=metadata),
    )


MESSAGES: Final = (
    from_leader(MSG_APP, 0, 0, Entry(1, 1), Entry(1, 2)),
    from_leader(MSG_APP, 2, 2, Entry(1, 3)),
    from_leader(MSG_APP, 3, 3),
    from_leader(MSG_SNAP, 0, 0, snapshot=RECEIVED),
    from_leader(MSG_APP, RECEIVED, RECEIVED, Entry(1, 51)),
    from_leader(MSG_APP, 51, 51, Entry(1, LAST)),
    from_leader(MSG_APP, LAST, LAST),
)


def stop_after(count: int, apart: int) -> int:
    """Stop after this many steps, with a message from the leader every ``apart`` steps, and restart.

    Returns the last index found after the restart.
    """
    disk = MemoryDisk()
    follower = Follower(disk)
    messages = deque(MESSAGES)
    for step in range(count):
        if messages and step % apart == 0:
            follower.raft.step(messages.popleft())
            follower.loop.schedule_round()
        if follower.steps:
            follower.steps.popleft()()
    idle: list[bool] = []
    follower.loop.stop(lambda: idle.append(True))
    follower.run()
    assert idle == [True]
    follower.wal.close()
    newest = max(valid_snapshots(WAL_DIR, disk=disk), key=lambda marker: marker.index)
    found = reopen(disk, newest)
    found.wal.close()
    metadata = SnapshotMetadata(VOTERS, newest.index, newest.term)
    again = RawNode(
        RaftConfig(1, lambda n: 0),
        snapshot=Snapshot(metadata=metadata),
        hard_state=found.state,
        entries=found.entries,
        applied=max(follower.position.applied_index, newest.index),
    )
    return again.status().last_index


def test_a_stop_after_any_step() -> None:
    for apart in (1, 2, 5):
        found = [stop_after(count, apart) for count in range(60)]
        assert found == sorted(found), "a later stop leaves no less"
        assert {0, RECEIVED, LAST} <= set(found), "the steps reach from nothing to the end"


def test_a_failed_member_runs_no_further_work() -> None:
    """Its process ends soon. Until then, a commit of the database would mark the failed entry as applied."""
    follower = Follower(MemoryDisk())
    done: list[str] = []

    def fail() -> None:
        raise MemoryError

    follower.loop.run_or_stop_member(lambda: done.append("before"))
    with pytest.raises(MemoryError):
        follower.loop.run_or_stop_member(fail)
    follower.loop.run_or_stop_member(lambda: done.append("after"))
    assert done == ["before"]


def test_a_failpoint_can_stop_rounds_that_write_nothing() -> None:
    """A fault test that blocks etcd's log also silences a leader without writes."""
    follower = Follower(MemoryDisk())
    follower.raft.step(MESSAGES[0])
    follower.run()
    failpoint.set_terms("raftBeforeSave", "print")
    try:
        follower.raft.step(from_leader(MSG_APP, 2, 2))
        follower.run()
        status = failpoint.status("raftBeforeSave")
        assert status is not None
        assert status[1] > 0
        assert follower.position.applied_index == 2
    finally:
        failpoint.configure("")


def test_only_the_acknowledgement_waits_for_the_disk() -> None:
    """Requests are forwarded, heartbeats answered and committed entries applied during a write."""
    follower = Follower(MemoryDisk())
    follower.raft.step(MESSAGES[0])
    follower.loop.schedule_round()
    follower.steps.popleft()()
    write = follower.steps.popleft()
    follower.proposals.propose(request_numbers.PUT, b"during", lambda result: None)
    follower.raft.step(from_leader(MSG_APP, 2, 1))
    follower.raft.step(from_leader(MSG_HEARTBEAT, 0, 0))
    follower.run()
    assert (follower.forwarded(), follower.position.applied_index) == ([b"during"], 1)
    assert {message.type for message in follower.sent} == {MSG_PROP, MSG_HEARTBEAT_RESP}
    write()
    assert (follower.sent[-1].type, follower.sent[-1].index) == (MSG_APP_RESP, 2)


def test_proposals_gather_while_an_earlier_one_is_not_answered() -> None:
    follower = Follower(MemoryDisk())
    follower.raft.step(MESSAGES[0])
    for body in (b"1", b"2", b"3"):
        follower.proposals.propose(request_numbers.PUT, body, lambda result: None)
        follower.run()
    assert follower.forwarded() == [b"1"]
    follower.now += GATHER_SECONDS
    follower.timers.pop()()
    assert [len(message.entries) for message in follower.sent if message.type == MSG_PROP] == [1, 2]
    assert not follower.timers


def test_requests_that_arrive_during_a_snapshot_are_forwarded_after_it() -> None:
    """Only those that may be part of the snapshot fail."""
    follower = Follower(MemoryDisk())
    follower.raft.step(from_leader(MSG_SNAP, 0, 0, snapshot=RECEIVED))
    follower.loop.schedule_round()
    follower.steps.popleft()()
    ended: list[Result] = []
    follower.proposals.propose(request_numbers.PUT, b"during", ended.append)
    follower.run()
    assert follower.forwarded() == [b"during"]
    assert not ended


def test_a_disk_that_hangs_in_the_file_of_a_received_snapshot_has_stalled() -> None:
    """The log waits for that file, so the follower applies nothing, and must end its watches."""
    follower = Follower(MemoryDisk())
    follower.now = 100
    follower.raft.step(from_leader(MSG_SNAP, 0, 0, snapshot=RECEIVED))
    follower.loop.schedule_round()
    follower.steps.popleft()()
    follower.now = 105
    assert follower.loop.stalled_seconds == 5
    follower.run()
    assert follower.loop.stalled_seconds == 0


def count_as_written(follower: Follower) -> None:
    """Break Raft's account of the disk: it takes all its entries for durable."""
    log = follower.raft.core.log
    log.stable = log.saving = log.last_index


def test_the_member_stops_before_it_acknowledges_entries_that_are_not_on_disk() -> None:
    follower = Follower(MemoryDisk())
    follower.raft.step(MESSAGES[0])
    count_as_written(follower)
    with pytest.raises(AssertionError, match="an acknowledgement follows the write of its entries"):
        follower.run()
    assert not follower.sent


def test_the_member_stops_before_it_leaves_a_gap_in_the_log() -> None:
    follower = Follower(MemoryDisk())
    follower.raft.step(MESSAGES[0])
    count_as_written(follower)
    follower.raft.step(from_leader(MSG_APP, 2, 0, Entry(1, 3)))
    with pytest.raises(AssertionError, match="a write continues the log on disk"):
        follower.run()


def test_the_member_stops_before_it_syncs_a_database_that_is_ahead_of_the_log() -> None:
    follower = Follower(MemoryDisk())
    follower.raft.step(MESSAGES[0])
    count_as_written(follower)
    follower.database.index, follower.database.unsynced = 2, 1
    with pytest.raises(AssertionError, match="never ahead of the log"):
        follower.run()


def test_an_acknowledgement_of_entries_that_a_new_leader_has_replaced_stops_no_member() -> None:
    """It waits for the same write as the new entries."""
    follower = Follower(MemoryDisk())
    follower.raft.step(MESSAGES[0])
    follower.raft.step(Message(MSG_APP, to=1, from_=3, term=2, entries=(Entry(2, 1),)))
    follower.run()
    assert [(message.term, message.index) for message in follower.sent] == [(1, 2), (2, 1)]
