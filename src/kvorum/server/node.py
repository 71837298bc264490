"""The node: one member's replicated state machine, without sockets.

A node connects the Ready loop (Raft and its log) to the store and the membership. It offers the API three
things: proposals, linearizable reads and status. Time comes from ``Timers``, so the same node runs on a real
loop or a simulated one.
"""

import asyncio
import random
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import copy
from functools import partial
from typing import Final, final

from kvorum.base import limits
from kvorum.base.duration import SECOND, Duration
from kvorum.base.steps import Steps
from kvorum.cluster.membership import Cluster
from kvorum.cluster.reconfigure import PeerConnections, Reconfigure
from kvorum.cluster.request_ids import RequestIdGenerator
from kvorum.errors import (
    ERR_LEADER_CHANGED,
    ERR_REQUEST_TOO_MANY_REQUESTS,
    ERR_STOPPED,
    ERR_TIMEOUT,
    ERR_TIMEOUT_DUE_TO_CONNECTION_LOST,
    ERR_TIMEOUT_DUE_TO_LEADER_FAIL,
    EtcdError,
)
from kvorum.proto.rpc_pb2 import AlarmRequest, AlarmType
from kvorum.raft.codec import encode_conf_state
from kvorum.raft.core import ProposalDropped
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import (
    MSG_APP,
    MSG_PROP,
    Entry,
    Message,
    Snapshot,
)
from kvorum.runtime import failpoint
from kvorum.runtime.callbacks import settle
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.timers import Timers
from kvorum.server import requests
from kvorum.server.apply_queue import ApplyQueue
from kvorum.server.auth import Auth
from kvorum.server.forwarded import ForwardedRequests
from kvorum.server.header import Header
from kvorum.server.key_observers import KeyObservers
from kvorum.server.leases.keeper import LeaseClock, Leases
from kvorum.server.maintenance.background_jobs import BackgroundJobs
from kvorum.server.observe.durations import NodeTimes
from kvorum.server.observe.timeline import Timeline
from kvorum.server.options import NodeOptions as NodeOptions
from kvorum.server.position import MemberPosition
from kvorum.server.propose import Done, Proposals
from kvorum.server.reads.linearizable import HealthCheck, LinearizableReads, Read
from kvorum.server.ready import ReadyLoop
from kvorum.server.snapshots.local import Snapshots
from kvorum.server.v2.store import V2Server
from kvorum.server.watch_driver import WatchDriver
from kvorum.state.apply.alarms import NOSPACE, Alarms
from kvorum.state.apply.applier import Applier, Result
from kvorum.state.apply.plain import PlainReads
from kvorum.state.lease.lessor import Lessor
from kvorum.state.watch.hub import WatchHub
from kvorum.storage.mvcc.hash import HashKvResult as HashKvResult
from kvorum.storage.mvcc.store import ReadView, Store
from kvorum.telemetry.logging import Logger, hex_id
from kvorum.telemetry.metrics import Histogram
from kvorum.telemetry.problems import Problems


def _ignore(_result: Result) -> None:
    """Do nothing: the callback of a proposal whose result is not needed."""


def _nothing() -> None:
    """Do nothing: the default of ``Node.term_began``."""


@final
class Node:
    """One member's state machine: it takes proposals, applies entries and confirms reads.

    Invariants: ``applied_index`` equals the store's consistent index after every batch. Entries are applied
    once and in order. ``applied_index ≤ committed_index``.
    """

    def __init__(
        self,
        *,
        member_id: int,
        raft: RawNode,
        loop: ReadyLoop,
        store: Store,
        cluster: Cluster,
        snapshots: Snapshots,
        ids: RequestIdGenerator,
        timers: Timers,
        log: Logger,
        options: NodeOptions,
        transport: PeerConnections,
        removed: Callable[[], None],
        wall_clock: Callable[[], int] = time.time_ns,
    ) -> None:
        """``removed`` is called after this member was removed and had time to notify the others."""
        self.member_id: Final = member_id
        self.store: Final = store
        self.cluster: Final = cluster
        self.position = MemberPosition(member_id, raft, store.consistent_index, timers.time())
        self.late_heartbeats_total = self._begun_term = 0
        self._raft: Final = raft
        self._loop: Final = loop
        self._snapshots: Final = snapshots
        self.timers: Final = timers
        self._log: Final = log
        self.problems: Final = Problems(log, timers.time)
        self._options: Final = options
        self.memory: Final = (memory := options.memory)
        self.lessor: Final = _open_lessor(store, options)
        self.lease_clock: Final = LeaseClock(timers)
        self.header: Final = Header(cluster.id, member_id)
        self.watch_hub: Final = WatchHub(
            store,
            store.revision,
            lambda revision: self.header.encode(revision, self.position.term),
            random.random,
            memory=self.memory,
            max_response_bytes=options.max_request_bytes + limits.GRPC_OVERHEAD_BYTES,
            progress_interval_seconds=options.watch_progress_seconds,
        )
        self._watch_driver: Final = WatchDriver(self.watch_hub, timers, run := loop.run_or_stop_member)
        self.key_observers: Final = KeyObservers(log)
        timeout = options.request_timeout_seconds
        self.proposals: Final = Proposals(
            ids,
            loop.schedule_round,
            timeout_seconds=timeout,
            max_request_bytes=options.max_request_bytes,
            pool=self.memory.proposals,
            timeout_error=self.timeout_error,
            clock=timers.time,
            log=log,
        )
        self._forwarded: Final = ForwardedRequests(
            raft, self.memory.forwarded, 2 * options.election_seconds, self._is_full
        )
        self.reconfigure: Final = Reconfigure(
            raft,
            cluster,
            transport,
            self,
            timers,
            log,
            next_id=ids.next,
            unix_time=time.time,
            timeout_seconds=timeout,
            strict=options.strict_reconfig_check,
        )
        has_time = scheduler_of(timers).consensus.has_time
        self.reads: Final = LinearizableReads(ids, loop.schedule_round, log, has_time, timeout, memory.reads)
        self.times: Final = NodeTimes(self.proposals.times.durations, timers.time, log, options)
        self.background_jobs: Final = BackgroundJobs(store, self.watch_hub, timers, run, log, options)
        self._create_state(ids, wall_clock)
        self._stopped = self._is_removed = self._warned_of_slow_disk = self._has_tried_transfer = False
        self._removed: Final = removed
        self.term_began: Callable[[], None] = _nothing
        """Called when this member leads and the first entry of its term is applied."""
        self._active_since: Final = transport.active_since
        self._ticked_at = timers.time()
        loop.attach(self.proposals, self.reads, self)

    def _create_state(self, ids: RequestIdGenerator, wall_clock: Callable[[], int]) -> None:
        """Create the parts that apply entries, and those that keep the v2 store, the users and the leases."""
        position, store, cluster, timers = self.position, self.store, self.cluster, self.timers
        options, clock = self._options, self.lease_clock
        self.plain_reads = PlainReads(store)
        self.v2 = V2Server(
            position, self.reads, self.background_jobs.reads, self.propose, self.linearizable_read, store,
            cluster, wall_clock, lambda: store.consistent_index,
        )  # fmt: skip
        self.v2.store.hub.long_keys = self.memory.long_keys
        self.auth = Auth(position, cluster, store, self.lessor, timers, self._log, options)
        self.leases = Leases(
            self.lessor, position, clock, options.election_seconds, self.propose, self.propose_as_leader,
            self.linearizable_read, self.may_change_lease, self.lease_logged_at, self._snapshots.is_alone,
            timers, ids.next, options.request_timeout_seconds,
        )  # fmt: skip
        self._applier = Applier(
            store, cluster, self.lessor, self.auth.applier, self.watch_hub.notify, self.key_observers,
            clock.time, self._log, self.v2.applier,
        )  # fmt: skip
        self._apply_queue = ApplyQueue(
            position, store, self.proposals, self.reads, self.reconfigure, self.watch_hub,
            self.background_jobs, clock, timers, self.begin_term, self._raft, self._applier, self._snapshots,
            self._loop, self.times.apply, self.memory.unapplied,
        )  # fmt: skip

    # --- what the API sees -----------------------------------------------------------------------------

    @property
    def revision(self) -> int:
        """The store's revision, which is the revision of the last applied write."""
        return self.store.revision

    @property
    def is_finishing_write(self) -> bool:
        """Whether a long entry's revision may be visible, while the leases have not followed it yet."""
        return self.store.paused and self.store.head >= 0

    @property
    def timeline(self) -> Timeline:
        """What the member has waited for in the last seconds."""
        return self._loop.timeline

    @property
    def election_seconds(self) -> float:
        """The election timeout."""
        return self._options.election_seconds

    @property
    def stalled_seconds(self) -> float:
        """How long writes have been waiting for the disk; 0 if the cluster has no other member."""
        seconds = self.waited_for_disk()
        return 0.0 if not seconds or self._snapshots.is_alone() else seconds

    def waited_for_disk(self) -> float:
        """Return the seconds of the running sync: of the log, or of the database if entries wait for it."""
        loop = self._loop
        return max(loop.stalled_seconds, loop.database_stalled_seconds if self.store.backend.is_held else 0.0)

    def view(self) -> ReadView:
        """Return the current state of the store for reading; valid until the next entry is applied."""
        return self.store.read()

    @property
    def db_size_bytes(self) -> int:
        """Size of the database file, with the pages that the next commit adds."""
        backend = self.store.backend
        return max(backend.size, backend.size_in_use)

    @property
    def db_file_bytes(self) -> int:
        """The size of the database at its last commit. Unlike ``db_size_bytes``, it takes no time."""
        return self.store.backend.size

    @property
    def db_size_in_use_bytes(self) -> int:
        """Bytes of the database file that hold data."""
        return self.store.backend.size_in_use

    @property
    def term(self) -> int:
        """The term in the headers of responses."""
        return self.position.term

    @property
    def leader(self) -> int:
        """The leader's ID, or 0 if there is no leader."""
        return self.position.leader

    @property
    def applied_index(self) -> int:
        """The index of the last applied entry."""
        return self.position.applied_index

    @property
    def committed_index(self) -> int:
        """The highest log index known to be committed."""
        return self._raft.commit

    @property
    def is_leader(self) -> bool:
        """Whether this member is the leader."""
        return self.position.is_leader

    @property
    def is_learner(self) -> bool:
        """Whether this member is a learner, which has no vote."""
        local = self.cluster.local
        return local is not None and local.is_learner

    @property
    def is_applying_snapshot(self) -> bool:
        """Whether a snapshot from the leader is being installed."""
        return self._snapshots.is_installing

    @property
    def alarms(self) -> Alarms:
        """The alarms that are currently raised."""
        return self._applier.alarms

    @property
    def quota_bytes(self) -> int:
        """The maximum size of the database; 0 for no limit."""
        return self._options.quota_bytes

    def has_room_for(self, cost_bytes: int) -> bool:
        """Return whether the quota lets the backend grow by ``cost_bytes`` (etcd ``quota.go``).

        The quota is ``--quota-backend-bytes``. If it is exceeded, the NOSPACE alarm is proposed before the
        client gets its error, as in etcd. Transactions without a put cost nothing, and always pass.
        """
        quota = self._options.quota_bytes
        if not quota or not cost_bytes or self.store.backend.has_room_for(cost_bytes, quota):
            return True
        if not self._applier.alarms.is_raised(NOSPACE):
            alarm = AlarmRequest(
                action=AlarmRequest.AlarmAction.ACTIVATE, memberID=self.member_id, alarm=AlarmType.NOSPACE
            )
            self.propose(requests.ALARM, alarm.SerializeToString(), _ignore)
            self._log.warn("alarm raised", alarm="NOSPACE", quota_size_bytes=quota)
        return False

    def propose(
        self, number: int, body: bytes, done: Done, parsed: object = None, identity: bytes = b""
    ) -> None:
        """Propose a request; ``done`` is called with the result of applying it.

        ``parsed`` and ``identity`` are as in ``Applier.apply``. ``parsed`` must not be modified afterwards.

        Raises:
            EtcdError: ERR_REQUEST_TOO_LARGE, ERR_REQUEST_TOO_MANY_REQUESTS, ERR_STOPPED.
        """
        if self._stopped:
            raise ERR_STOPPED
        if self._apply_queue.is_full:
            raise ERR_REQUEST_TOO_MANY_REQUESTS
        self.proposals.propose(
            number, body, done, self._raft.commit - self.position.applied_index, parsed, identity
        )

    def _is_full(self) -> bool:
        """Return whether so many entries wait to be applied that this member must take no more."""
        return self._apply_queue.is_full

    def propose_as_leader(self, batch: Sequence[tuple[int, bytes, Done]]) -> None:
        """Append requests to this member's log at once if it leads; else answer them with ERR_NOT_LEADER.

        They must not be forwarded: a newer leader may have newer information.
        """
        data = [self.proposals.register(*request, self.auth.root()) for request in batch]
        try:
            if not self._raft.is_leader or self._raft.term != self._begun_term:
                raise ProposalDropped("another member leads, or led until a moment ago")
            self._raft.propose(data)
        except ProposalDropped:
            self.proposals.reject(data)
        else:
            self._loop.schedule_round()

    def wait_for_lease_keys(self) -> Steps[None]:
        """Wait until the leases have the keys of the store's revision."""
        while self.is_finishing_write:
            yield

    def may_change_lease(self, lease_id: int) -> bool:
        """Return whether committed entries that are not applied may grant or revoke a lease."""
        backlog = self._apply_queue.lease_backlog
        return backlog.may_change(lease_id, self.position.applied_index, exists=lease_id in self.lessor)

    def lease_logged_at(self, number: int, lease_id: int) -> int:
        """Return the index of the last unapplied request about a lease, or 0 (``LeaseBacklog.logged_at``)."""
        return self._apply_queue.lease_backlog.logged_at(number, lease_id, self.position.applied_index)

    @property
    def watch_progress_seconds(self) -> Histogram:
        """How long it took to queue the periodic progress notifications."""
        return self._watch_driver.progress_seconds

    def when_applied(self, callback: Callable[[int], None]) -> None:
        """Set the function that gets the applied index after each batch of entries."""
        self._apply_queue.on_applied = callback

    def run_or_stop_member(self, work: Callable[[], None]) -> None:
        """Run a part of the member's own work, and stop the member if it raises."""
        self._loop.run_or_stop_member(work)

    async def linearizable_read(self, *, is_health_check: bool = False, request_bytes: int = 0) -> None:
        """Return once the store is known to be up to date with the moment of the call.

        A health check does not wait for log entries that take long to apply. It fails while writes time out
        because of the disk. ``request_bytes`` is the size of a request that the caller keeps meanwhile.

        Raises:
            EtcdError: ERR_TIMEOUT, ERR_LEADER_CHANGED, ERR_STOPPED, ERR_REQUEST_TOO_MANY_REQUESTS.
        """
        if is_health_check and self.waited_for_disk() >= self._options.request_timeout_seconds:
            raise ERR_TIMEOUT
        confirmed: asyncio.Future[EtcdError | None] = asyncio.get_running_loop().create_future()
        read: Read = partial(settle, confirmed)
        self.reads.wait(HealthCheck(read) if is_health_check else read, request_bytes)
        error = await confirmed
        if error is not None:
            raise copy(error)  # the reads of a batch share the error, and this frame refers to it

    async def catch_up(self) -> None:
        """Do a ``linearizable_read`` that an election only delays. Raises the other errors of that call."""
        while True:
            with suppress(ERR_LEADER_CHANGED):
                return await self.linearizable_read()

    # --- messages from other members ---------------------------------------------------------------------

    def receive(self, message: Message) -> None:
        """Handle a Raft message from another member."""
        if self._stopped:
            return
        if message.type == MSG_PROP:
            self._forwarded.receive(message, self.timers.time())
        elif message.type == MSG_APP and message.entries and self._is_full():
            return  # as if the message were lost: the leader sends the entries again
        else:
            self._raft.step(message)
        self._loop.schedule_round()

    def unreachable(self, member_id: int) -> None:
        """Record that the last message to a member could not be sent."""
        if not self._stopped:
            self._raft.report_unreachable(member_id)

    def not_sent(self, message: Message) -> None:
        """Keep requests that could not be forwarded to the leader for the next tick, or the next leader.

        A leader that has died remains the leader until the election timeout.
        """
        if not self._stopped and message.type == MSG_PROP:
            self.proposals.repeat([entry.data for entry in message.entries if entry.data])
            self.reconfigure.repeat(message.entries)

    def snapshot_sent(self, member_id: int, ok: bool) -> None:
        """Record whether the snapshot sent to a member arrived.

        A member of etcd 3.6 or later that has installed a snapshot refuses all proposals, even its own, until
        it applies another entry. So an entry without effect follows each snapshot.
        """
        if not self._stopped:
            self._raft.report_snapshot(member_id, ok)
            self._loop.schedule_round()
            if ok:
                self.propose_as_leader([(requests.RANGE, b"", _ignore)])

    # --- callbacks of the Ready loop -------------------------------------------------------------------

    def leader_changed(self, leader: int) -> None:
        """Handle the loss of the leader, or a new one."""
        if leader == self.position.leader:
            return
        self._log.named("raft").info(self.position.describe_change(leader))
        self.position.set_leader(leader, self.timers.time())
        self.reads.leader_changed()
        self.proposals.leader_changed()
        if not self.position.is_leader:
            self.lessor.demote()
        if leader:
            self._forwarded.retry(self.timers.time())
            self._loop.schedule_round()  # forwards the proposals that waited for a leader

    def apply(self, entries: Sequence[Entry]) -> None:
        """Apply committed entries in order, and answer the calls that wait for them."""
        if failpoint.enabled:
            failpoint.hit("apply_before")
        self._apply_queue.apply(entries)

    def save_snapshot(self, snapshot: Snapshot, done: Callable[[], None]) -> None:
        """Write the ``.snap`` file of a snapshot from the leader, and call ``done`` once it is durable."""
        self._snapshots.save_received(snapshot, done)

    def install_snapshot(self, snapshot: Snapshot) -> None:
        """Replace the whole state by the snapshot's database, which was received before Raft got the message.

        Every part that caches data from the store is reloaded. Source: etcd ``server.go`` (applySnapshot).
        """
        metadata = snapshot.metadata
        fields = {
            "current-snapshot-index": self.position.applied_index,
            "incoming-leader-snapshot-index": metadata.index,
        }
        self._log.info("applying snapshot", fields)
        self._apply_queue.discard()
        store = self.store
        loaded = self._snapshots.install(snapshot)
        assert store.consistent_index <= metadata.index, "the database is newer than its snapshot"
        store.consistent_index, store.term = metadata.index, metadata.term
        store.conf_state = encode_conf_state(metadata.conf_state)
        self.position.applied_index, self.position.term = metadata.index, self._raft.term
        self.cluster.recover(store)
        self.cluster.report_recovered()
        self.v2.reload(store, loaded.v2_tree)
        self._applier.alarms.restore()
        self.auth.reload()
        self.lessor.restore(loaded.leases)
        self.watch_hub.restore(store.revision)
        self.key_observers.restored()
        self.background_jobs.compact()
        self.reconfigure.reconnect()
        self.proposals.fail_after_snapshot()
        self._raft.applied_to(metadata.index)
        self._log.info("applied snapshot", fields)

    def begin_term(self) -> None:
        """Start the leases' expiry if the entry just applied is the first of this member's term as leader."""
        if self.position.is_leader and self._begun_term < self.store.term == self.position.term:
            self._begun_term = self.position.term
            self.lessor.promote(self._options.election_seconds, self.lease_clock.time())
            self.term_began()

    # --- called by membership changes (``reconfigure.ReconfigureHost``) ------------------------------------

    def schedule_round(self) -> None:
        """Run a round of the Ready loop at the end of this loop turn."""
        self._loop.schedule_round()

    def set_conf_state(self, encoded: bytes) -> None:
        """Store Raft's configuration in the open transaction, together with the data."""
        self.store.conf_state = encoded

    def drop_log(self, index: int) -> None:
        """Send members that lack the entry at ``index`` a snapshot instead of the log."""
        self._snapshots.drop_log(index)

    def stop_after_removal(self) -> None:
        """Shut down: this member was removed, and the others know it.

        Waiting calls get no other answer, because this member receives no more log entries. Until it has
        stopped, each tick ends those that have arrived since.
        """
        self._is_removed = True
        self._fail_waiting_calls()
        self._removed()

    # --- time ------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start ticking. A member that is the only voter starts an election at once."""
        if self._raft.status().conf_state.voters == (self.member_id,):
            self._raft.campaign()
        if self.cluster.downgrade_target is not None:
            # Each member restarts before the downgrade ends. After that, members of the older release can
            # join, and would panic at the entry with the newer version.
            self.drop_log(self.position.applied_index)
        self.timers.call_later(self._options.heartbeat_seconds, self._tick)
        self.reconfigure.start()
        self._loop.schedule_round()

    def fast_forward(self, ticks: int) -> None:
        """Advance Raft's clock by some ticks, so that a new member waits less for its first election.

        This is ``--initial-election-tick-advance``.
        """
        if not self._stopped:
            for _ in range(ticks):
                self._raft.tick()
            self._loop.schedule_round()

    def _tick(self) -> None:
        if not self._stopped:
            self._loop.run_or_stop_member(self._on_tick)
            self.timers.call_later(self._options.heartbeat_seconds, self._tick)

    def _on_tick(self) -> None:
        if self._is_removed:
            self._fail_waiting_calls()
        now = self.timers.time()
        self._check_heartbeat(now)
        self._raft.tick()
        if not self.position.leader and self._snapshots.is_alone():
            self._raft.campaign()  # no other member can lead, so there is no election timeout to wait for
        self.leases.propose_due(self.lease_clock.time())
        self._watch_driver.tick(now)
        self._forwarded.retry(now)
        self.proposals.expire(now)
        self.reads.expire(now)
        self.reconfigure.tick(now)
        self.v2.tick(now)
        self._check_disk()
        self.store.commit_if_due(now)
        self._loop.tick()

    def _check_heartbeat(self, now: float) -> None:
        """Count and log heartbeats that the leader sends too late, because other work blocked the loop."""
        expected = 2 * self._options.heartbeat_seconds
        late, self._ticked_at = now - self._ticked_at - expected, now
        if late <= 0 or not self.position.is_leader or self._snapshots.is_alone():
            return
        for member_id in self.cluster.members:
            if member_id != self.member_id:
                self.late_heartbeats_total += 1
                self._log.warn(
                    "leader failed to send out heartbeat on time; took too long, leader is overloaded likely"
                    " from slow disk",
                    to=hex_id(member_id),
                    heartbeat_interval=Duration(round(self._options.heartbeat_seconds * SECOND)),
                    expected_duration=Duration(round(expected * SECOND)),
                    exceeded_duration=Duration(round(late * SECOND)),
                )

    def _check_disk(self) -> None:
        """Log once that the disk is slow, while a sync is still running: it may never return.

        A leader whose disk stalls for a whole election timeout gives up leadership (etcd issue 13527).
        """
        if self._raft.is_leader and self.stalled_seconds >= self._options.election_seconds:
            self._give_up_leadership()
        else:
            self._has_tried_transfer = False
        of_log = self._loop.stalled_seconds
        stalled_seconds = max(of_log, self._loop.database_stalled_seconds)
        if stalled_seconds < limits.SLOW_FSYNC_SECONDS:
            self._warned_of_slow_disk = False
        elif not self._warned_of_slow_disk:
            self._warned_of_slow_disk = True
            self._log.warn(
                "slow fdatasync of the Raft log; no entry can be written until it returns"
                if of_log >= limits.SLOW_FSYNC_SECONDS
                else "slow fdatasync of the database; the Raft log grows until it returns",
                {"waited": f"{stalled_seconds:.3f}s", "expected-duration": f"{limits.SLOW_FSYNC_SECONDS:g}s"},
            )

    def _give_up_leadership(self) -> None:
        """Transfer leadership to the voter with the longest log. Step down if that has failed."""
        status = self._raft.status()
        voters = [member for member in status.conf_state.voters if member != self.member_id]
        if status.lead_transferee:
            return  # Raft ends a transfer after an election timeout
        if not voters or self._has_tried_transfer:
            self._raft.step_down()
            self._log.warn("stepped down as leader, because the disk stalls")
        else:
            self._has_tried_transfer = True
            transferee = max(voters, key=lambda member: status.progress[member].match)
            self._raft.transfer_leadership(transferee)
            self._log.warn("transferring leadership, because the disk stalls", to=hex_id(transferee))

    def timeout_error(self, started: float) -> EtcdError:
        """Return the error for a proposal that timed out; ``started`` is its time.

        Source: etcd ``parseProposeCtxErr``.
        """
        lost = self.position.leader_since - 2 * self._options.election_seconds
        if lost < started < self.position.leader_since:
            return ERR_TIMEOUT_DUE_TO_LEADER_FAIL()
        if self.position.leader and not self._was_connected(started):
            return ERR_TIMEOUT_DUE_TO_CONNECTION_LOST()
        return ERR_TIMEOUT()

    def _was_connected(self, since: float) -> bool:
        """Return whether this member was connected since then: to the leader, or as leader to a quorum."""

        def reaches(member_id: int) -> bool:
            active_since = self._active_since(member_id)
            return active_since is not None and active_since < since

        if not self.position.is_leader:
            return reaches(self.position.leader)
        others = [member_id for member_id in self.cluster.members if member_id != self.member_id]
        return 1 + sum(map(reaches, others)) > (len(others) + 1) // 2

    def stop(self) -> None:
        """Answer all waiting calls with "server stopped" and stop applying. The caller closes the files."""
        if self._stopped:
            return
        self._stopped = True
        self._apply_queue.stop()
        self._watch_driver.stop()
        self.background_jobs.stop()
        self._fail_waiting_calls()

    def _fail_waiting_calls(self) -> None:
        self.proposals.fail_all(ERR_STOPPED())
        self.reads.fail_all(ERR_STOPPED())
        self.reconfigure.fail_all(ERR_STOPPED())


def _open_lessor(store: Store, options: NodeOptions) -> Lessor:
    lessor = Lessor(
        store.table(b"lease"),
        minimum_ttl=options.minimum_lease_ttl_seconds,
        checkpoint_interval=options.lease_checkpoint_seconds,
    )
    lessor.reattach(*store.take_leases())
    return lessor
