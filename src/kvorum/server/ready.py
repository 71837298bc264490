"""The Ready loop: send, persist and apply. All rules of durability are in this file.

Each round passes the queued proposals and read requests to Raft, then handles Raft's ``Ready``:

1. Report a change of leader. Then reads sent to the old leader fail, because its answer could be stale.
2. Send appends, heartbeats and their responses. They promise nothing about this member's disk: the leader
   counts its own copy of an entry only once it is synced (thesis §10.2.1).
3. Begin to write new entries, term and vote to the log, unless a write is in progress. One write and one
   fdatasync cover everything that has arrived since the last one began.
4. Apply the committed entries, and run the confirmed reads. A majority has synced these entries, so this
   member's own disk need not have them yet.

No step waits for the disk. The log and the database are synced in the background, by these rules:

A. Votes and acknowledgements leave only after the write that has their content. Sent earlier, they would
   promise something that a crash could break.
B. A commit of the database is synced only after the log has synced its entries, and a crash undoes the
   commits that are not synced (``storage/mvcc/syncs.py``). So a start never finds the database ahead of the
   log. Otherwise Raft would lack entries that the member has applied.
C. The marker of the member's own snapshot follows the synced database, the ``.snap`` file
   (``server/snapshots/local.py``), and a commit index that covers it. Older segments of the log are removed
   then, so a start must be able to begin there.
D. A snapshot from the leader replaces the log. First its ``.snap`` file becomes durable. Then one batch
   writes the marker, the hard state and the entries after it. Only then does the snapshot replace the state
   machine. After a crash in between, recovery finds the marker, and the received database next to the old
   one.

``LogOnDisk`` asserts rules A to C once for each write and each sync.

Sources: Raft Figure 2, thesis §10.2.1, ``AsyncStorageWrites`` of etcd's Raft library.
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, Protocol, final

from kvorum.base.limits import SLOW_SYNC_SECONDS
from kvorum.raft.core import ProposalDropped
from kvorum.raft.rawnode import RawNode, Ready, Write
from kvorum.raft.types import EMPTY_SNAPSHOT, MSG_APP_RESP, MSG_VOTE_RESP, Entry, HardState, Message, Snapshot
from kvorum.runtime import failpoint
from kvorum.runtime.timers import Timers
from kvorum.server.observe.timeline import Timeline
from kvorum.server.position import MemberPosition
from kvorum.server.proposals import Proposals
from kvorum.server.reads.linearizable import LinearizableReads
from kvorum.server.snapshots.local import InBackground
from kvorum.storage.mvcc.syncs import Syncs
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.wal import Batch

GATHER_SECONDS: Final = 0.005
"""How long proposals gather at most, while earlier ones of this member are not answered. Each batch costs all
members a wake-up, messages and a sync. A single client never waits, and others mostly would for that sync."""

type Written = Callable[[BaseException | None, float], None]
"""Called with the error, or None, and the duration in seconds."""
type Observer = Callable[[Sequence[Message]], None]
"""Called with messages before they are sent, and with none after the rounds of a turn. It must not raise."""


class BatchWriter(Protocol):
    """Makes batches durable, one at a time (``storage/wal/writer.py``)."""

    @property
    def busy(self) -> bool: ...

    def submit(self, batch: Batch, done: Written) -> None:
        """Start writing ``batch``; ``done`` is called on the loop, in a later turn."""

    def stalled_seconds(self) -> float:
        """Return how long the current batch has been in progress; 0.0 without one."""


class MessageSender(Protocol):
    """Sends messages to the other members. Never blocks. May lose messages, because Raft repeats them."""

    def send(self, messages: Sequence[Message]) -> None: ...


class StateMachine(Protocol):
    """The state machine that committed entries are applied to (``server/driver.py``)."""

    position: MemberPosition

    def apply(self, entries: Sequence[Entry]) -> None:
        """Apply entries in order, each exactly once."""

    def leader_changed(self, leader: int) -> None:
        """Handle a new leader; ``leader`` is 0 if there is none."""

    def save_snapshot(self, snapshot: Snapshot, done: Callable[[], None]) -> None:
        """Write the ``.snap`` file of a snapshot from the leader, and call ``done`` once it is durable."""

    def install_snapshot(self, snapshot: Snapshot) -> None:
        """Replace the whole state by a snapshot whose marker is in the log."""


class DurableLog(Protocol):
    """The log on disk, as the loop uses it (``storage/wal/wal.py``)."""

    @property
    def failure(self) -> BaseException | None:
        """Why the log accepts nothing more, or None."""

    @property
    def state(self) -> HardState:
        """The last hard state that the log was given."""

    def prepare(
        self, hard_state: HardState | None, entries: Sequence[Entry], received: WalSnapshot | None = None
    ) -> Batch:
        """Encode what has to become durable together."""

    def prepare_snapshot(self, marker: WalSnapshot) -> Batch:
        """Encode the marker of the member's own snapshot."""

    def write_commit(self, hard_state: HardState) -> bool:
        """Write a new commit index without a sync. Returns False if it must wait for the next batch."""


@final
class _ObservedTransport:
    def __init__(self, transport: MessageSender, observer: Observer) -> None:
        self._transport: Final = transport
        self._observer: Final = observer

    def send(self, messages: Sequence[Message]) -> None:
        self._observer(messages)
        self._transport.send(messages)


@final
class LogOnDisk:
    """The last index and the term that the log has on disk, known only from the writes that have ended.

    Raft keeps its own account, by which the loop acts. The assertions here compare the two, so that a mistake
    in one of them stops the member before it promises what a crash could break.
    """

    __slots__ = ("_index", "_term")

    def __init__(self, index: int, term: int) -> None:
        self._index = index
        self._term = term

    def check_write(self, write: Write) -> None:
        """Assert that a write leaves no gap in the log. It may replace the last entries."""
        if entries := write.entries:
            before = self._index if write.snapshot is EMPTY_SNAPSHOT else write.snapshot.metadata.index
            assert entries[0].index <= before + 1, "a write continues the log on disk"
            assert entries[-1].index - entries[0].index == len(entries) - 1, "a write has no gaps or repeats"

    def add(self, write: Write) -> None:
        if write.entries:
            self._index = write.entries[-1].index
        elif write.snapshot is not EMPTY_SNAPSHOT:
            self._index = write.snapshot.metadata.index
        if write.hard_state is not None:
            assert write.hard_state.term >= self._term, "the term on disk never decreases"
            assert write.hard_state.commit <= self._index, "the log on disk has what it calls committed"
            self._term = write.hard_state.term

    def check_response(self, message: Message) -> None:
        """Assert rule A. An acknowledgement of an earlier term may name entries that were replaced since."""
        if not message.reject and (message.type == MSG_APP_RESP or message.type == MSG_VOTE_RESP):
            assert message.term <= self._term, "a response follows the write of its term"
            if message.type == MSG_APP_RESP and message.term == self._term:
                assert message.index <= self._index, "an acknowledgement follows the write of its entries"

    def check_covers(self, index: int) -> None:
        """Assert rule B or C, for the index of a commit of the database or of a snapshot's marker."""
        assert index <= self._index, "the database on disk is never ahead of the log"


@final
class ReadyLoop:
    """Drives Raft and the disk by the rules above.

    Invariants:

    - While the log is being written (``_is_writing``), no other write begins. A write with a received
      snapshot begins with its ``.snap`` file, so it can be in progress while the writer is idle.
    - Rounds do not nest (``_is_in_round``), and at most one sync of the database runs.
    - ``has_failed`` implies ``_stopped``. A stopped loop sends and applies nothing, but still writes the rest
      of the log. A failed one does not even do that, because its state may be wrong.
    """

    def __init__(
        self,
        raft: RawNode,
        wal: DurableLog,
        writer: BatchWriter,
        database: Syncs,
        *,
        transport: MessageSender,
        timers: Timers,
        call_soon: Callable[[Callable[[], None]], object],
        in_background: InBackground,
        fatal: Callable[[BaseException], None],
        observe_fsync: Callable[[float], None],
    ) -> None:
        self._raft: Final = raft
        self._wal: Final = wal
        self._writer: Final = writer
        self._database: Final = database
        self._on_disk: Final = LogOnDisk(raft.durable_index, raft.durable_state().term)
        self._plain_transport: Final = transport
        self._transport = transport
        self._observer: Observer | None = None
        self._timers: Final = timers
        self._clock: Final = timers.time
        self._call_soon: Final = call_soon
        self._in_background: Final = in_background
        self._fatal: Final = fatal
        self._observe_fsync: Final = observe_fsync
        self.timeline: Final = Timeline(timers.time)
        self._proposals: Proposals
        self._reads: LinearizableReads
        self._machine: StateMachine
        self._scheduled = False
        self._is_in_round = False
        self._stopped = False
        self.has_failed = False
        self._gather_until = 0.0
        """Until when new proposals wait for others, so that they share one append (``_gathers``)."""
        self._has_gather_timer = False
        self._is_writing = False
        self._snap_file_started_at: float | None = None
        self._database_sync_started_at: float | None = None
        self._idle: Callable[[], None] | None = None
        """The callback of ``stop``, until it is called."""
        self._markers: Final[deque[tuple[WalSnapshot, Callable[[], None]]]] = deque()
        database.defer(self.schedule_round)

    def attach(self, proposals: Proposals, reads: LinearizableReads, machine: StateMachine) -> None:
        """Set the loop's inputs and its state machine; call once, before the first ``schedule_round``."""
        self._proposals = proposals
        self._reads = reads
        self._machine = machine

    def set_observer(self, observer: Observer | None) -> None:
        """Attach an observer (``features/console/raft_trace.py``), or detach it."""
        self._observer = observer
        self._transport = self._plain_transport
        if observer is not None:
            self._transport = _ObservedTransport(self._plain_transport, observer)

    def schedule_round(self) -> None:
        """Run a round at the end of this loop turn; further calls in the same turn have no effect."""
        if not self._scheduled and not self._stopped:
            self._scheduled = True
            self._call_soon(self._run_scheduled_round)

    def run_round(self) -> None:
        """Run a round at once, unless one is scheduled. That saves a turn of the loop."""
        if not self._scheduled:
            self._do_round()

    def tick(self) -> None:
        """Write a commit index that no batch has taken, and run a round.

        etcd discards the entries after the commit index if it starts a new cluster from this member's log.
        There is no sync, because the next entries would wait for it.
        """
        if not self._is_writing and not self._stopped:
            hard_state = self._raft.durable_state()
            if hard_state.commit > self._wal.state.commit:
                self._wal.write_commit(hard_state)
        self.run_round()

    def write_marker(self, marker: WalSnapshot, done: Callable[[], None]) -> None:
        """Write the marker of the member's own snapshot to the log, and call ``done`` once it is durable."""
        self._markers.append((marker, done))
        self.schedule_round()

    def stop(self, idle: Callable[[], None]) -> None:
        """Send and apply nothing more. ``idle`` is called once the log has all entries, or has failed."""
        self._stopped = True
        self._idle = idle
        if not self._writer.busy:
            self._finish_log()

    @property
    def stalled_seconds(self) -> float:
        """How long the log has been waiting for the disk; 0.0 if it is not waiting."""
        started_at = self._snap_file_started_at
        if started_at is not None:
            return self._clock() - started_at
        return self._writer.stalled_seconds()

    @property
    def database_stalled_seconds(self) -> float:
        """How long the running sync of the database has taken; 0.0 without one."""
        started_at = self._database_sync_started_at
        return 0.0 if started_at is None else self._clock() - started_at

    def run_or_stop_member(self, work: Callable[[], None]) -> None:
        """Run a part of the member's own work, and stop the member if it raises.

        After an error the state may be wrong, so answers could be wrong too. The process ends a few loop
        turns later. Until then no further work runs: a commit of the database would mark the failed entry as
        applied.
        """
        if self.has_failed:
            return
        try:
            work()
        except Exception as error:
            self.fail(error)

    def fail(self, error: BaseException) -> None:
        """Stop the member after an error in its own work (see ``run_or_stop_member``)."""
        self._stopped = self.has_failed = True
        self._fatal(error)
        if not self._writer.busy:
            self._notify_idle()

    # --- a round ------------------------------------------------------------------------------------------

    def _run_scheduled_round(self) -> None:
        self._scheduled = False
        self._do_round()

    def _do_round(self) -> None:
        """Do the steps in the module's docstring. An error in them stops the member."""
        assert not self._is_in_round, "code within a round must use schedule_round"
        if self._stopped:
            return
        self._is_in_round = True
        try:
            raft = self._raft
            self._reads.run(self._machine.position.applied_index)  # those left over from the last round
            now = self._clock()
            gathers = self._gathers(now)
            self._pass_input_to_raft(now, gathers)
            self.timeline.mark(now, raft.last_index, raft.durable_index, raft.commit)
            while raft.has_ready() and not self._stopped:
                self._handle_ready(raft.ready())
            self._write_log()
            self._sync_database()
            if gathers and self._proposals.has_queued and not self._proposals.has_unanswered:
                self.schedule_round()
            if self._observer is not None:
                self._observer(())
        except Exception as error:
            self.fail(error)
        finally:
            self._is_in_round = False

    def _pass_input_to_raft(self, now: float, gathers: bool) -> None:
        """Pass the proposals and read requests queued since the last round to Raft.

        Proposals wait for the installation of a snapshot, because that ends the calls of all earlier ones.
        """
        if not gathers and not self._raft.is_restoring and (batch := self._proposals.take()):
            self._gather_until = now + GATHER_SECONDS
            try:
                self._raft.propose(batch)
            except ProposalDropped:
                self._proposals.put_back(batch)
            else:
                if self._proposals.has_queued:
                    self.schedule_round()
        context = self._reads.next_request(now)
        if context is not None:
            self._raft.read_index(context)

    def _gathers(self, now: float) -> bool:
        """Return whether the queued proposals wait for more. Then a round follows in time."""
        if self._raft.is_sole_voter or now >= self._gather_until or not self._proposals.has_unanswered:
            return False
        if not self._has_gather_timer and self._proposals.has_queued:
            self._has_gather_timer = True
            self._timers.call_later(self._gather_until - now, self._gathered)
        return True

    def _gathered(self) -> None:
        self._has_gather_timer, self._gather_until = False, 0.0
        self._run_scheduled_round()

    def _handle_ready(self, ready: Ready) -> None:
        """Handle one Ready; the numbers are the steps in the module's docstring."""
        if ready.soft_state is not None:
            self._machine.leader_changed(ready.soft_state.lead)  # 1
        if ready.messages:
            if failpoint.enabled and self._raft.is_leader:
                failpoint.hit("raftBeforeLeaderSend")
            self._transport.send(ready.messages)  # 2
        self._write_log()  # 3
        if failpoint.enabled and not self._is_writing and failpoint.status("raftBeforeSave") is not None:
            self._begin_write(self._raft.take_write())  # as in etcd, each Ready passes this failpoint
        for read_state in ready.read_states:
            self._reads.confirmed(read_state.context, read_state.index)
        if ready.committed_entries:
            self._machine.apply(ready.committed_entries)  # 4
        self._reads.run(self._machine.position.applied_index)

    # --- the log ------------------------------------------------------------------------------------------

    def _write_log(self) -> None:
        if self._is_writing or self._stopped:
            return
        if self._markers and self._defer_commit() >= self._markers[0][0].index:  # rule C
            marker, done = self._markers.popleft()
            self._on_disk.check_covers(marker.index)
            self._submit(self._wal.prepare_snapshot(marker), done)
        elif self._raft.has_write():
            write = self._raft.take_write()
            if write.must_sync:
                self._begin_write(write)
            else:
                self._raft.written()
                self._send_responses(write)

    def _begin_write(self, write: Write) -> None:
        assert not self._is_writing, "one write is in progress at a time"
        self._on_disk.check_write(write)
        if write.snapshot is EMPTY_SNAPSHOT:
            self._submit(
                self._wal.prepare(write.hard_state, write.entries), partial(self._finish_write, write)
            )
        else:  # rule D
            self._is_writing = True
            self._snap_file_started_at = self._clock()
            self._machine.save_snapshot(write.snapshot, partial(self._snap_file_saved, write))

    def _snap_file_saved(self, write: Write) -> None:
        if not self._stopped:
            self.run_or_stop_member(partial(self._write_snapshot, write))

    def _write_snapshot(self, write: Write) -> None:
        self._snap_file_started_at = None
        metadata = write.snapshot.metadata
        marker = WalSnapshot(metadata.index, metadata.term, metadata.conf_state)
        batch = self._wal.prepare(write.hard_state, write.entries, marker)
        self._submit(batch, partial(self._finish_write, write))

    def _submit(self, batch: Batch, then: Callable[[], None]) -> None:
        self._is_writing = True
        self._writer.submit(batch, partial(self._synced, then))

    def _synced(self, then: Callable[[], None], error: BaseException | None, fsync_seconds: float) -> None:
        """Handle the end of a write; called on the loop."""
        if error is not None:
            # The kernel may have dropped the pages that it failed to write, so no later write is safe either.
            self.fail(error)
            return
        self._observe_fsync(fsync_seconds)
        if fsync_seconds > SLOW_SYNC_SECONDS:
            self.timeline.delayed_at = self._clock()
        self.run_or_stop_member(then)
        self._is_writing = False
        if self._stopped:
            self._finish_log()
        else:
            self._do_round()  # even if one is scheduled, because the disk is idle until then

    def _finish_write(self, write: Write) -> None:
        if failpoint.enabled:
            failpoint.hit("ready_after_persist")
        self._on_disk.add(write)
        if write.snapshot is not EMPTY_SNAPSHOT and not self._stopped:
            self._machine.install_snapshot(write.snapshot)
        self._raft.written()
        self._send_responses(write)  # rule A

    def _send_responses(self, write: Write) -> None:
        if write.messages and not self._stopped:
            if failpoint.enabled and not self._raft.is_leader:
                failpoint.hit("raftBeforeFollowerSend")
            self._on_disk.check_response(write.messages[-1])  # the newest
            self._transport.send(write.messages)
        if failpoint.enabled:
            failpoint.hit("raftBeforeAdvance")

    def _defer_commit(self) -> int:
        """Give the WAL the newest commit index, for its next batch or its end. Returns the WAL's index."""
        hard_state = self._raft.durable_state()
        if hard_state.commit > self._wal.state.commit:
            batch = self._wal.prepare(hard_state, ())
            assert not batch.must_sync, "the log would have a hole where this batch belongs"
        return self._wal.state.commit

    def _finish_log(self) -> None:
        """Write the last entries of a member that stops, unless it has received a snapshot."""
        can_write = not self._is_writing and self._wal.failure is None and not self._raft.is_restoring
        if can_write and self._idle is not None:
            self.run_or_stop_member(self._write_rest)
        if not self._writer.busy:
            self._notify_idle()

    def _write_rest(self) -> None:
        if self._raft.durable_index < self._raft.last_index:
            self._begin_write(self._raft.take_write())
        else:
            self._defer_commit()
            self._database.log_index = self._raft.durable_index  # rule B

    def _notify_idle(self) -> None:
        idle, self._idle = self._idle, None
        if idle is not None:
            idle()

    # --- the database -------------------------------------------------------------------------------------

    def _sync_database(self) -> None:
        """Begin to sync a commit of the database, once the log on disk has its entries (rule B)."""
        if self._database_sync_started_at is None and not self._stopped:
            commit = self._database.next_commit()
            if commit is not None and commit.index <= self._raft.durable_index:
                self._on_disk.check_covers(commit.index)
                self._database_sync_started_at = self._clock()
                self._in_background(self._database.sync, self._database_synced)

    def _database_synced(self) -> None:
        self._database_sync_started_at = None
        if not self._stopped:
            self.run_or_stop_member(self._database.synced)
            self.run_round()
