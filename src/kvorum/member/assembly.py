"""Builds a node from a member's opened files. The real member and the simulator both do that here.

Each part gets what it needs from its constructor. Two cycles remain, and ``assemble`` closes both: the Ready
loop calls the driver, whose parts schedule its rounds; and a membership change can stop the driver that
applies it. A third cycle, between the node and its connections, is closed in ``peer_connections.py``.
"""

import os
import random
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, final

from kvorum.base import limits
from kvorum.cluster.reconfigure import PeerConnections, Reconfigure
from kvorum.cluster.request_ids import RequestIdGenerator
from kvorum.config.settings import Config
from kvorum.errors import EtcdError
from kvorum.member.start.bootstrap import OpenedFiles
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.timers import Timers
from kvorum.server.apply_queue import ApplyQueue
from kvorum.server.auth import Auth
from kvorum.server.damage import Damage
from kvorum.server.driver import Driver
from kvorum.server.header import Header
from kvorum.server.integrity import Integrity
from kvorum.server.key_observers import KeyObservers
from kvorum.server.leases.backlog import LeaseBacklog
from kvorum.server.leases.keeper import LeaseClock, Leases
from kvorum.server.logins import PriorityLogins
from kvorum.server.maintenance.background_jobs import BackgroundJobs
from kvorum.server.node import Node
from kvorum.server.observe.durations import NodeTimes
from kvorum.server.options import NodeOptions
from kvorum.server.position import MemberPosition
from kvorum.server.proposals import Proposals
from kvorum.server.proposer import Proposer, Quota
from kvorum.server.reads.linearizable import LinearizableReads, Read
from kvorum.server.reads.reader import Reader
from kvorum.server.reads.spool import Spool
from kvorum.server.ready import BatchWriter, DurableLog, MessageSender, ReadyLoop, StateMachine
from kvorum.server.snapshots.local import Files, InBackground, SnapshotOptions, Snapshots
from kvorum.server.stalls import Stalls
from kvorum.server.v2.store import V2Server
from kvorum.server.watch_driver import WatchDriver
from kvorum.state.apply.applier import Applier
from kvorum.state.lease.lessor import Lessor
from kvorum.state.watch.hub import WatchHub
from kvorum.storage.damage import DamageError
from kvorum.storage.mvcc.store import Store
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problems import Problems


@final
@dataclass(frozen=True, kw_only=True)
class NodeEnvironment:
    """All that differs between a real member and a simulated one."""

    timers: Timers
    call_soon: Callable[[Callable[[], None]], object]
    wal: DurableLog
    writer: BatchWriter
    files: Files
    save_in_background: InBackground
    sync_in_background: InBackground
    sender: MessageSender
    connections: PeerConnections
    is_sending_snapshot: Callable[[], bool]
    ids: RequestIdGenerator
    failed: Callable[[BaseException], None]
    """Called after an error that the member cannot recover from."""
    removed: Callable[[], None]
    """Called after this member was removed and had time to notify the others."""
    integrity: Integrity = field(default_factory=Integrity)
    wall_clock: Callable[[], int] = time.time_ns
    observe_fsync: Callable[[float], None] = lambda _seconds: None
    observed: Callable[[Driver], StateMachine] = lambda driver: driver
    """Returns what the Ready loop calls. The simulator puts its checkers in front of the driver."""


def assemble(
    config: Config, opened: OpenedFiles, options: NodeOptions, host: NodeEnvironment, log: Logger
) -> Driver:
    """Return the driver of a new node, which has not started yet."""
    parts = NodeBuilder(config, opened, options, host, log)
    node = parts.node(stop_after_removal=lambda: driver.stop_after_removal())
    driver: Driver = Driver(
        node,
        raft=opened.raft,
        apply_queue=ApplyQueue(node, raft=opened.raft, applier=parts.applier, snapshots=parts.snapshots),
        snapshots=parts.snapshots,
        watch_driver=WatchDriver(node.watch_hub, host.timers, node.ready.run_or_stop_member),
        removed=host.removed,
        log=log,
    )
    node.ready.attach(node.proposer.proposals, node.reader.linearizable, host.observed(driver))
    return driver


@final
class NodeBuilder:
    """Creates the parts, each after those that it uses."""

    def __init__(
        self, config: Config, opened: OpenedFiles, options: NodeOptions, host: NodeEnvironment, log: Logger
    ) -> None:
        self._options, self._host, self._log = options, host, log
        self._raft, self._store, self._cluster = opened.raft, opened.store, opened.cluster
        store, cluster, timers = opened.store, opened.cluster, host.timers
        self.problems: Final = Problems(log, timers.time)
        self.damage: Final = Damage(self.problems, host.integrity)
        self.position: Final = MemberPosition(
            opened.member_id, opened.raft, store.applied.index, timers.time(), host.integrity
        )
        self.ready: Final = self._ready_loop()
        store.backend.file.on_damage = self._damage_found
        self.snapshots: Final = self._snapshots(config, opened.snapshot_index)
        self.stalls: Final = self._stalls()
        self.lessor: Final = self._lessor()
        self.auth: Final = Auth(
            self.position, cluster, store, self.lessor, timers, log, options, self._when_up_to_date
        )
        self.header: Final = Header(cluster.id, opened.member_id)
        self.watch_hub: Final = self._watch_hub()
        self.key_observers: Final = KeyObservers(log)
        self.background_jobs: Final = BackgroundJobs(
            store, self.watch_hub, timers, self.ready.run_or_stop_member, log, options, self.problems
        )
        self.proposer: Final = self._proposer()
        self.times: Final = NodeTimes(self.proposer.proposals.times.durations, timers.time, log, options)
        self.reader: Final = self._reader()
        self.leases: Final = self._leases()
        self.v2: Final = V2Server(
            proposer=self.proposer,
            reader=self.reader,
            cluster=cluster,
            long_keys=options.memory.long_keys,
            wall_clock=host.wall_clock,
        )
        self.applier: Final = Applier(
            store=store,
            membership=cluster,
            lessor=self.lessor,
            auth=self.auth.applier,
            notify=self.watch_hub.notify,
            observers=self.key_observers,
            clock=self.leases.clock.time,
            log=log,
            v2=self.v2.applier,
            is_awaited=self.proposer.proposals.is_awaited,
            keep=self.reader.spool.keep_for_write,
            skipped=self._after_skip,
        )

    def node(self, *, stop_after_removal: Callable[[], None]) -> Node:
        options, timers, store, alarms = self._options, self._host.timers, self._store, self.applier.alarms
        return Node(
            store=store,
            cluster=self._cluster,
            lessor=self.lessor,
            auth=self.auth,
            alarms=alarms,
            v2=self.v2,
            proposer=self.proposer,
            quota=Quota(
                limit_bytes=options.quota_bytes,
                store=store,
                alarms=alarms,
                proposer=self.proposer,
                log=self._log,
            ),
            reader=self.reader,
            header=self.header,
            leases=self.leases,
            logins=PriorityLogins(self.auth, self.proposer, self.reader),
            watch_hub=self.watch_hub,
            key_observers=self.key_observers,
            reconfigure=self._reconfigure(stop_after_removal),
            background_jobs=self.background_jobs,
            position=self.position,
            ready=self.ready,
            stalls=self.stalls,
            options=options,
            memory=options.memory,
            timers=timers,
            times=self.times,
            problems=self.problems,
            damage=self.damage,
        )

    def _after_skip(self, is_forced: bool) -> None:
        """Follow a skip of revisions. Members that join a forced one may not understand its entry."""
        self.watch_hub.restore(self._store.revision)
        if is_forced:
            self.snapshots.drop_log(self._store.applied.index)

    def _damage_found(self, error: DamageError) -> None:
        """Report what a read has met. Stop the member if LMDB refuses all further work because of it."""
        self.damage.found(error)
        if self._store.backend.file.fatal_fault:
            self._host.failed(error)

    def _ready_loop(self) -> ReadyLoop:
        host = self._host
        return ReadyLoop(
            raft=self._raft,
            wal=host.wal,
            writer=host.writer,
            database=self._store.backend.syncs,
            transport=host.sender,
            timers=host.timers,
            call_soon=host.call_soon,
            in_background=host.sync_in_background,
            fatal=host.failed,
            observe_fsync=host.observe_fsync,
        )

    def _snapshots(self, config: Config, last_index: int) -> Snapshots:
        memory = self._options.memory
        return Snapshots(
            raft=self._raft,
            store=self._store,
            files=self._host.files,
            last_index=last_index,
            in_background=self._host.save_in_background,
            write_marker=self.ready.write_marker,
            options=SnapshotOptions(
                config.snapshot_count,
                config.snapshot_catchup_entries,
                memory.raft_log.limit,
                memory.total // 2,
            ),
            log=self._log,
            problems=self.problems,
            timers=self._host.timers,
            in_flight=self._host.is_sending_snapshot,
        )

    def _stalls(self) -> Stalls:
        return Stalls(
            raft=self._raft,
            position=self.position,
            cluster=self._cluster,
            store=self._store,
            ready=self.ready,
            is_alone=self.snapshots.is_alone,
            active_since=self._host.connections.active_since,
            options=self._options,
            log=self._log,
            ticked_at=self._host.timers.time(),
        )

    def _lessor(self) -> Lessor:
        lessor = Lessor(
            self._store.table(b"lease"),
            minimum_ttl=self._options.minimum_lease_ttl_seconds,
            checkpoint_interval=self._options.lease_checkpoint_seconds,
        )
        lessor.reattach(*self._store.take_leases())
        return lessor

    def _watch_hub(self) -> WatchHub:
        options, header, position = self._options, self.header, self.position
        return WatchHub(
            self._store,
            self._store.revision,
            lambda revision: header.encode(revision, position.term),
            random.random,
            memory=options.memory,
            max_response_bytes=options.max_request_bytes + limits.GRPC_OVERHEAD_BYTES,
            progress_interval_seconds=options.watch_progress_seconds,
        )

    def _proposer(self) -> Proposer:
        options = self._options
        proposals = Proposals(
            ids=self._host.ids,
            schedule_round=self.ready.schedule_round,
            timeout_seconds=options.request_timeout_seconds,
            max_request_bytes=options.max_request_bytes,
            pool=options.memory.proposals,
            timeout_error=self.stalls.timeout_error,
            clock=self._host.timers.time,
            log=self._log,
        )
        return Proposer(
            proposals=proposals,
            raft=self._raft,
            position=self.position,
            unapplied=options.memory.unapplied,
            root=self.auth.root,
            schedule_round=self.ready.schedule_round,
        )

    def _when_up_to_date(self, read: Read) -> None:
        """Pass on a read of ``auth``, which is created before the reader."""
        self.reader.linearizable.wait_with_priority(read)

    def _reader(self) -> Reader:
        reads = LinearizableReads(
            ids=self._host.ids,
            schedule_round=self.ready.schedule_round,
            log=self._log,
            has_time=scheduler_of(self._host.timers).consensus.has_time,
            timeout_seconds=self._options.request_timeout_seconds,
            pool=self._options.memory.reads,
            run_batch=self.times.ranges.run,
            timeline=self.ready.timeline,
        )
        backend = self._store.backend
        return Reader(
            store=self._store,
            linearizable=reads,
            long_reads=self.background_jobs.reads,
            spool=Spool(
                os.path.dirname(backend.path),
                self._options.memory,
                lambda: backend.size,
                self._log,
                self._host.timers.time,
            ),
            stalls=self.stalls,
            timers=self._host.timers,
            times=self.times.ranges,
        )

    def _leases(self) -> Leases:
        backlog = LeaseBacklog(self._raft, self.position, self.lessor)
        return Leases(
            lessor=self.lessor,
            position=self.position,
            lease_clock=LeaseClock(self._host.timers),
            election_seconds=self._options.election_seconds,
            propose_as_leader=self.proposer.propose_as_leader,
            linearizable_read=self.reader.linearizable_read,
            may_change_lease=backlog.may_change,
            lease_logged_at=backlog.logged_at,
            is_alone=self.snapshots.is_alone,
            timers=self._host.timers,
            next_id=self._host.ids.next,
            timeout_seconds=self._options.request_timeout_seconds,
        )

    def _reconfigure(self, stop_after_removal: Callable[[], None]) -> Reconfigure:
        return Reconfigure(
            raft=self._raft,
            cluster=self._cluster,
            transport=self._host.connections,
            host=_ReconfigureHost(
                store=self._store,
                schedule_round=self.ready.schedule_round,
                drop_log=self.snapshots.drop_log,
                timeout_error=self.stalls.timeout_error,
                stop_after_removal=stop_after_removal,
            ),
            timers=self._host.timers,
            log=self._log,
            next_id=self._host.ids.next,
            unix_time=lambda: self._host.wall_clock() / 1e9,
            timeout_seconds=self._options.request_timeout_seconds,
            strict=self._options.strict_reconfig_check,
        )


@final
@dataclass(frozen=True, kw_only=True)
class _ReconfigureHost:
    store: Store
    schedule_round: Callable[[], None]
    drop_log: Callable[[int], None]
    timeout_error: Callable[[float], EtcdError]
    stop_after_removal: Callable[[], None]

    def set_conf_state(self, encoded: bytes) -> None:
        self.store.applied.conf_state = encoded

    def make_durable(self, done: Callable[[], None]) -> None:
        self.store.commit()
        self.store.backend.syncs.when_durable(done)
