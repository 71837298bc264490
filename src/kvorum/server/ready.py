"""The Ready loop: persist, send and apply, all in one place and in a fixed order.

Each round passes the queued proposals and read requests to Raft, then handles Raft's next ``Ready``:

1. Report a change of leader. Then reads sent to the old leader fail, because its answer could be stale.
2. Send the leader's messages. They may leave before step 3 completes (thesis §10.2.1), because the leader
   counts its own copy of an entry only after step 5.
3. Write new entries, term and vote to the log. One write and one fdatasync cover the whole batch; meanwhile
   the next batch accumulates. Nothing may be acknowledged earlier, because a crash could revoke it.
4. Apply the entries that *earlier* rounds committed, in parallel with the fdatasync of step 3. They are
   already durable here: Raft only returns committed entries that were reported as persisted. So the backend
   is never ahead of the log.
5. Once the log is durable, send votes and acknowledgements, call ``advance``, and start the next round. Sent
   earlier, these messages would promise something that a crash could break.

A snapshot from the leader replaces the log, which adds work to step 3. First the ``.snap`` file becomes
durable. Then one batch writes the snapshot's marker, the hard state and the entries after it; a marker
promises that the file exists. Only then does the snapshot replace the state machine. After a crash in
between, recovery finds the marker, and the received database next to the old one.

No call blocks: each one does what is possible now and returns. Source of the order: Raft Figure 2, thesis
§10.2.1, etcd ``server/etcdserver/raft.go``.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, Protocol, final

from kvorum.base import limits
from kvorum.raft.core import ProposalDropped
from kvorum.raft.rawnode import RawNode, Ready
from kvorum.raft.types import EMPTY_SNAPSHOT, Entry, HardState, Message, Snapshot
from kvorum.runtime import failpoint
from kvorum.server.position import MemberPosition
from kvorum.server.propose import Proposals
from kvorum.server.reads.linearizable import LinearizableReads
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.wal import Batch

Written = Callable[[BaseException | None, float], None]
"""Called with the error, or None, and the duration in seconds."""
Observer = Callable[[Sequence[Message]], None]
"""Called with messages before they are sent, and with none after the rounds of a turn. It must not raise."""


class BatchWriter(Protocol):
    """Makes batches durable, one at a time (``storage/wal/writer.py``)."""

    @property
    def busy(self) -> bool:
        """Whether a batch is being written."""

    def submit(self, batch: Batch, done: Written) -> None:
        """Start writing ``batch``; ``done`` is called on the loop, in a later turn."""

    def stalled_seconds(self) -> float:
        """Return how long the current batch has been in progress; 0.0 without one."""


class MessageSender(Protocol):
    """Sends messages to the other members. Never blocks. May lose messages, because Raft repeats them."""

    def send(self, messages: Sequence[Message]) -> None:
        """Send each message to the member it is addressed to."""


class StateMachine(Protocol):
    """The state machine that committed entries are applied to (``server/node.py``)."""

    position: MemberPosition

    def apply(self, entries: Sequence[Entry]) -> None:
        """Apply entries in order, each exactly once."""

    def leader_changed(self, leader: int) -> None:
        """Handle a new leader; ``leader`` is 0 if there is none."""

    def not_sent(self, message: Message) -> None:
        """Keep requests that were not forwarded, if their calls still wait."""

    def save_snapshot(self, snapshot: Snapshot, done: Callable[[], None]) -> None:
        """Write the ``.snap`` file of a snapshot from the leader, and call ``done`` once it is durable."""

    def install_snapshot(self, snapshot: Snapshot) -> None:
        """Replace the whole state by a snapshot whose marker is in the log."""


class DurableLog(Protocol):
    """The log on disk, as the loop uses it (``storage/wal/wal.py``)."""

    @property
    def failure(self) -> BaseException | None:
        """Why the log accepts nothing more, or None."""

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
    """Shows messages to an observer before it sends them."""

    def __init__(self, transport: MessageSender, observer: Observer) -> None:
        self._transport: Final = transport
        self._observer: Final = observer

    def send(self, messages: Sequence[Message]) -> None:
        self._observer(messages)
        self._transport.send(messages)


@final
class ReadyLoop:
    """Drives Raft in the order described above. Its only state is the position within a round.

    Invariant: at most one Ready is being persisted (``_persisting``), and ``advance`` is still due for it.
    """

    def __init__(
        self,
        raft: RawNode,
        wal: DurableLog,
        writer: BatchWriter,
        *,
        transport: MessageSender,
        clock: Callable[[], float],
        call_soon: Callable[[Callable[[], None]], object],
        fatal: Callable[[BaseException], None],
        observe_fsync: Callable[[float], None],
    ) -> None:
        self._raft: Final = raft
        self._wal: Final = wal
        self._writer: Final = writer
        self._plain_transport: Final = transport
        self._transport = transport
        self._observer: Observer | None = None
        self._clock: Final = clock
        self._call_soon: Final = call_soon
        self._fatal: Final = fatal
        self._observe_fsync: Final = observe_fsync
        self._proposals: Proposals
        self._reads: LinearizableReads
        self._machine: StateMachine
        self._scheduled = False
        self._stopped = False
        self._failed = False
        self._persisting: Ready | None = None
        self._snap_file_started_at: float | None = None
        self._unsaved: HardState | None = None
        self._idle: Callable[[], None] | None = None
        self._markers: Final[deque[tuple[WalSnapshot, Callable[[], None]]]] = deque()

    def attach(self, proposals: Proposals, reads: LinearizableReads, machine: StateMachine) -> None:
        """Set the loop's inputs and its state machine; call once, before the first ``schedule_round``."""
        self._proposals = proposals
        self._reads = reads
        self._machine = machine

    def set_observer(self, observer: Observer | None) -> None:
        """Attach an observer (``server/observe/raft_trace.py``), or detach it."""
        self._observer = observer
        self._transport = self._plain_transport
        if observer is not None:
            self._transport = _ObservedTransport(self._plain_transport, observer)

    def schedule_round(self) -> None:
        """Run a round at the end of this loop turn; further calls in the same turn have no effect."""
        if not self._scheduled and not self._stopped:
            self._scheduled = True
            self._call_soon(self._run)

    def tick(self) -> None:
        """Write a commit index that no batch has taken, and schedule a round.

        etcd discards the entries after the commit index if it starts a new cluster from this member's log.
        There is no sync, because heartbeats and reads would wait for it.
        """
        is_idle = not self._writer.busy and self._persisting is None and not self._stopped
        if is_idle and self._unsaved is not None and self._wal.write_commit(self._unsaved):
            self._unsaved = None
        self.schedule_round()

    def write_marker(self, marker: WalSnapshot, done: Callable[[], None]) -> None:
        """Write a snapshot's marker to the log between two Readies, and call ``done`` once it is durable."""
        self._markers.append((marker, done))
        self.schedule_round()

    def stop(self, idle: Callable[[], None]) -> None:
        """Stop. ``idle`` is called once the current write has finished, or at once if there is none.

        While the ``.snap`` file of a received snapshot is being written, the hard state is not saved. Its
        commit index covers entries that the log only contains once the snapshot's marker follows that file.
        """
        self._stopped = True
        if not self._failed and self._wal.failure is None and self._persisting is None:
            self._defer_hard_state()
        if self._writer.busy:
            self._idle = idle
        else:
            idle()

    @property
    def stalled_seconds(self) -> float:
        """How long the log has been waiting for the disk; 0.0 if it is not waiting."""
        if self._snap_file_started_at is not None:
            return self._clock() - self._snap_file_started_at
        return self._writer.stalled_seconds()

    def run_or_stop_member(self, work: Callable[[], None]) -> None:
        """Run a part of the member's own work, and stop the member if it raises.

        After an error the state may be wrong, so answers could be wrong too. The process ends a few loop
        turns later. Until then no further work runs: a commit of the database would mark the failed entry as
        applied.
        """
        if self._failed:
            return
        try:
            work()
        except Exception as error:
            self._fail(error)

    def _run(self) -> None:
        self._scheduled = False
        if not self._stopped:
            self.run_or_stop_member(self._run_rounds)

    def _run_rounds(self) -> None:
        self._reads.run(self._machine.position.applied_index)  # those for which the last round had no time
        self._pass_input_to_raft()
        while not self._writer.busy and self._persisting is None and not self._stopped:
            if self._markers:
                self._start_marker(*self._markers.popleft())
            elif self._raft.has_ready():
                self._handle_ready(self._raft.ready())
            else:
                break
        if self._observer is not None:
            self._observer(())

    def _pass_input_to_raft(self) -> None:
        """Pass the proposals and read requests queued since the last round to Raft."""
        batch = self._proposals.take()
        if batch:
            try:
                self._raft.propose(batch)
            except ProposalDropped:
                self._proposals.put_back(batch)
            else:
                if self._proposals.has_queued:
                    self.schedule_round()
        context = self._reads.next_request(self._clock())
        if context is not None:
            self._raft.read_index(context)

    def _handle_ready(self, ready: Ready) -> None:
        """Run one round; the numbers are the steps in the module's docstring."""
        # 1. Also without a soft state: while the disk stalled, the member may have reported another leader.
        self._machine.leader_changed(self._raft.lead)
        # 2
        if ready.messages:
            if failpoint.enabled and self._raft.is_leader:
                failpoint.hit("raftBeforeLeaderSend")
            self._transport.send(ready.messages)
        # 3
        if ready.hard_state is not None:
            self._unsaved = ready.hard_state
        if ready.snapshot is not EMPTY_SNAPSHOT:
            self._persisting = ready
            self._snap_file_started_at = self._clock()
            self._machine.save_snapshot(ready.snapshot, lambda: self._continue(lambda: self._persist(ready)))
        elif ready.must_sync or (failpoint.enabled and failpoint.status("raftBeforeSave") is not None):
            # A new commit index alone is only a hint, and is written with the next batch or by ``tick``. The
            # failpoint stops every round, as in etcd.
            self._persist(ready)
        # 4
        for read_state in ready.read_states:
            self._reads.confirmed(read_state.context, read_state.index)
        if ready.committed_entries:
            self._machine.apply(ready.committed_entries)
        self._reads.run(self._machine.position.applied_index)
        # 5
        if self._persisting is None:
            self._finish(ready)

    def _persist(self, ready: Ready) -> None:
        self._persisting = ready
        self._snap_file_started_at = None
        marker = None
        if ready.snapshot is not EMPTY_SNAPSHOT:
            metadata = ready.snapshot.metadata
            marker = WalSnapshot(metadata.index, metadata.term, metadata.conf_state)
        batch = self._wal.prepare(self._unsaved, ready.entries, marker)
        self._unsaved = None
        self._writer.submit(batch, self._persisted)

    def _persisted(self, error: BaseException | None, fsync_seconds: float) -> None:
        """Handle the end of a write; called on the loop."""
        ready, self._persisting = self._persisting, None
        assert ready is not None, "the WAL reported a batch that was not in progress"
        if error is not None:
            # The kernel may have dropped the pages that it failed to write, so no later write is safe either.
            self._fail(error)
            return
        self._observe_fsync(fsync_seconds)
        self._continue(lambda: self._finish_durable(ready), fsync_seconds)

    def _start_marker(self, marker: WalSnapshot, done: Callable[[], None]) -> None:
        def written(error: BaseException | None, fsync_seconds: float) -> None:
            if error is not None:
                self._fail(error)
            else:
                self._continue(done, fsync_seconds)

        self._defer_hard_state()  # the commit index that covers the marker must precede it in the log
        self._writer.submit(self._wal.prepare_snapshot(marker), written)

    def _defer_hard_state(self) -> None:
        """Hand the newest commit index to the WAL, which writes it with the next batch or when it closes."""
        if self._unsaved is not None:
            batch = self._wal.prepare(self._unsaved, ())
            assert not batch.must_sync, "the log would have a hole where this batch belongs"
            self._unsaved = None

    def _continue(self, finish: Callable[[], None], write_seconds: float = 0.0) -> None:
        """Run ``finish``, which had to wait for a durable write, and then the next round."""
        if self._stopped:
            self._notify_idle()
            return
        if write_seconds >= limits.SLOW_FSYNC_SECONDS:
            self.run_or_stop_member(self._take_back_requests)
        self.run_or_stop_member(finish)
        self._run()

    def _take_back_requests(self) -> None:
        """Put the requests that Raft could not forward during a write back into the queue.

        Those whose calls have timed out meanwhile must not be applied long afterwards.
        """
        for message in self._raft.take_unsent_proposals():
            self._machine.not_sent(message)

    def _fail(self, error: BaseException) -> None:
        self._stopped = self._failed = True
        self._fatal(error)
        self._notify_idle()

    def _notify_idle(self) -> None:
        if self._idle is not None:
            self._idle()

    def _finish_durable(self, ready: Ready) -> None:
        if failpoint.enabled:
            failpoint.hit("ready_after_persist")
        if ready.snapshot is not EMPTY_SNAPSHOT:
            self._take_back_requests()  # the snapshot cannot contain them
            self._machine.install_snapshot(ready.snapshot)
        self._finish(ready)

    def _finish(self, ready: Ready) -> None:
        if ready.messages_after_persist:
            if failpoint.enabled and not self._raft.is_leader:
                failpoint.hit("raftBeforeFollowerSend")
            self._transport.send(ready.messages_after_persist)
        if failpoint.enabled:
            failpoint.hit("raftBeforeAdvance")
        self._raft.advance()
