"""A member's connections to the other members, and the services that depend on them.

Source: etcd ``server/etcdserver/server.go`` (Process, IsIDRemoved, ReportUnreachable, ReportSnapshot).
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from typing import Final, final

from kvorum.api.http.peers import PeerApi
from kvorum.api.http.version_and_metrics import install_version
from kvorum.base import limits
from kvorum.cluster.commit_notices import CommitNotices
from kvorum.cluster.forward import LeaderClient
from kvorum.cluster.leader_transfer import LeaderTransfer
from kvorum.cluster.peer.gate import PeerGate
from kvorum.cluster.peer.headers import MemberIdentity
from kvorum.cluster.peer.interfaces import SnapshotToSend
from kvorum.cluster.peer.transport import PeerTransport
from kvorum.cluster.remote_lease_renewal import LeaderLeases
from kvorum.config.settings import Config
from kvorum.member.start.bootstrap import MemberParts
from kvorum.member.start.fast_forward import FastForward
from kvorum.net.host_names import Connect, connect
from kvorum.net.http1.server import HttpServer
from kvorum.net.tls.dial import ClientTls
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import MSG_SNAP, Message
from kvorum.runtime import failpoint
from kvorum.runtime.tasks import Tasks
from kvorum.runtime.timers import pause
from kvorum.server.auto_maintenance.runner import AutomaticMaintenance, MaintenanceOptions
from kvorum.server.driver import Driver
from kvorum.server.maintenance.corruption import CorruptionChecks
from kvorum.server.snapshots.transfer import SnapshotSink, SnapshotSource
from kvorum.server.v2.agreement import TreeAgreement
from kvorum.server.v2.recovery import TreeHandlers, TreeRecovery
from kvorum.server.versions.cluster_version import VersionMonitor
from kvorum.state.lease.types import minimum_ttl
from kvorum.storage.mvcc.store import Store
from kvorum.storage.v2.dump import lacks_after
from kvorum.telemetry.logging import Logger

_POLL_SECONDS: Final = 0.01


@final
class PeerCallbacks:
    """The transport's callbacks. ``driver`` and ``notices`` must be set before the first connection."""

    driver: Driver
    notices: CommitNotices

    def __init__(
        self, source: SnapshotSource, sink: SnapshotSink, is_restoring: Callable[[int], bool], gate: PeerGate
    ) -> None:
        """``is_restoring`` returns whether Raft waits for the installation of the snapshot at an index."""
        self.source: Final = source
        self.sink: Final = sink
        self.applies_v2: Callable[[int], bool | None] = lambda _member_id: True
        """Returns whether a member has the v2 store, or None if it has not connected yet."""
        self._is_restoring: Final = is_restoring
        self._gate: Final = gate

    def receive(self, message: Message) -> None:
        """Process a message.

        A MsgSnap whose database is missing is ignored. Otherwise the log would start after entries that the
        member doesn't have, and the member couldn't restart.
        """
        if message.from_ in self._gate.ignored:
            return
        if message.type == MSG_SNAP and not self.sink.has(message.snapshot.metadata.index):
            return
        if failpoint.enabled and failpoint.hit("raftDropHeartbeat"):
            return
        driver, node = self.driver, self.driver.node
        if message.from_ in node.cluster.members:  # the notices keep state for each sender
            self.notices.received(message)
        node.ready.run_or_stop_member(lambda: driver.receive(message))

    def is_removed(self, member_id: int) -> bool:
        """Return whether a member was removed. Its ID can't return to the cluster."""
        return self.driver.node.cluster.is_removed(member_id)

    def unreachable(self, member_id: int) -> None:
        """Note that messages to a member were lost."""
        self.driver.unreachable(member_id)

    def peer_exited(self, member_id: int) -> None:
        """Begin an election early if that member is the leader."""
        self.driver.peer_exited(member_id)

    def not_sent(self, message: Message) -> None:
        """Propose requests again that could not be forwarded to the leader."""
        self.driver.not_sent(message)

    def snapshot_sent(self, member_id: int, ok: bool) -> None:
        """Note whether a snapshot has reached a member."""
        self.driver.snapshot_sent(member_id, ok)

    def removed_from_cluster(self) -> None:
        """Handle another member's report that this one was removed from the cluster."""
        self.driver.stop_after_removal()

    async def open_snapshot(self, member_id: int, direct: bool) -> SnapshotToSend:
        """Open this member's current state to send it to another one. Raises OSError.

        A member of etcd 3.6 ends if it gets v2 keys, and one of 3.7 accepts only small v2 trees.
        """
        v2_keys = direct or self.applies_v2(member_id) is not False
        return await self.source.open_for_member(v2_keys=v2_keys, direct=direct)

    async def receive_snapshot(self, message: Message, pieces: AsyncIterator[bytes], direct: bool) -> None:
        """Receive a database, then process the message that describes it. Raises OSError, ValueError.

        Raft may ignore the message, for example if another leader has been elected. Then the database is
        deleted. Otherwise this member could not receive the database that it needs, because the number of
        waiting ones is limited.
        """
        has_no_v2 = not direct and self.applies_v2(message.from_) is False
        keep_v2 = has_no_v2 or lacks_after(message.snapshot.data) is not None
        while keep_v2 and self.driver.position.applied_index < self.driver.position.committed_index:
            # The snapshot replaces the log, but lacks its v2 requests.
            await pause(self.driver.node.timers, _POLL_SECONDS)
        is_new = await self.sink.receive(message, pieces, keep_v2=keep_v2, direct=direct)
        self.receive(message)
        index = message.snapshot.metadata.index
        if is_new and not self._is_restoring(index):
            self.sink.discard(index)


@final
class MemberTransport:
    """The connections to the other members, and what they send and receive.

    The node needs it to send messages, so it exists before the node. ``ClusterServices`` then sets
    ``callbacks.driver``.
    """

    def __init__(
        self,
        config: Config,
        tls: ClientTls,
        parts: MemberParts,
        open_store: Callable[[str], Store],
        log: Logger,
        *,
        wall_clock: Callable[[], float] = time.time,
        local_host: str = "",
        connect: Connect = connect,
    ) -> None:
        """``open_store`` opens a database with the member's settings. ``connect`` opens a TCP connection."""
        loop = asyncio.get_running_loop()
        snap_path, raft = str(config.snap_path), parts.raft
        self.callbacks: Final = PeerCallbacks(
            SnapshotSource(parts.store, snap_path),
            SnapshotSink(
                parts.store,
                snap_path,
                open_store,
                log,
                minimum_ttl=minimum_ttl(config.election_ticks, config.heartbeat_interval_ms),
            ),
            is_restoring=lambda index: raft.first_index == index + 1,
            gate=parts.peer_gate,
        )
        self.connections: Final = PeerTransport(
            MemberIdentity(
                parts.member_id, parts.cluster.id, config.advertise_peer_urls, parts.peer_gate.run
            ),
            self.callbacks,
            log,
            tls=tls,
            connect_seconds=limits.PEER_CONNECT_SECONDS + config.election_timeout_ms / 1000,
            clock=loop.time,
            wall_clock=wall_clock,
            local_host=local_host,
            connect=connect,
            gate=parts.peer_gate,
        )
        self.notices: Final = CommitNotices(self.connections, loop)
        """The transport of the Ready loop."""
        self.callbacks.notices = self.notices
        self.callbacks.applies_v2 = self.connections.applies_v2

    async def stop(self) -> None:
        """Close all connections to other members."""
        await self.connections.stop()
        self.callbacks.sink.close()


@final
class ClusterServices:
    """The services of a node that use its connections to other members."""

    def __init__(
        self, config: Config, transport: MemberTransport, raft: RawNode, driver: Driver, log: Logger
    ) -> None:
        node, connections = driver.node, transport.connections
        cluster, timers, propose = node.cluster, node.timers, node.proposer.propose
        client, timeout = connections.client, float(config.request_timeout.seconds)
        self._config: Final = config
        self._log: Final = log
        self._node: Final = node
        self.connections: Final = connections
        self._to_leader: Final = LeaderClient(cluster, node.position, client, timers, timeout_seconds=timeout)
        self._leases: Final = LeaderLeases(self._to_leader)
        self.leader_transfer: Final = LeaderTransfer(
            raft,
            cluster,
            connections,
            node.position,
            timers,
            log,
            schedule_round=node.ready.schedule_round,
            timeout_seconds=timeout,
        )
        self._monitor: Final = VersionMonitor(cluster, node.position, propose, client, timers, log)
        self._monitoring: Final[list[asyncio.Task[None]]] = []
        self.corruption: Final = CorruptionChecks(node, client, log, timeout_seconds=timeout)
        self.maintenance: Final = AutomaticMaintenance(
            node, raft, client, connections, _maintenance_options(config), log
        )
        self._fast_forward: Final = FastForward(
            driver, raft, config, log, active_peers=connections.active_peers
        )
        self._tree_handlers: Final = TreeHandlers(
            node.v2, cluster.id, transport.callbacks.source.v2_tree, log
        )
        self._tree_recovery: Final = TreeRecovery(
            propose,
            timers,
            node.v2,
            cluster,
            client,
            log,
            applies_v2=connections.applies_v2,
            wall_clock=time.time_ns,
        )
        self._tree_agreement: Final = TreeAgreement(
            node,
            self._tree_recovery,
            client,
            config.member_path,
            log,
            applies_v2=connections.applies_v2,
            drop_log=driver.snapshots.drop_log,
        )
        self._connect(driver, transport)

    def _connect(self, driver: Driver, transport: MemberTransport) -> None:
        """Close the cycle between the node and its connections. Until now, the node acts as if alone."""
        node = driver.node
        transport.callbacks.driver = driver
        node.reconfigure.to_leader = self._to_leader
        node.leases.leader_leases = self._leases
        node.auth.has_old_peers = transport.connections.has_old_tokens
        node.v2.peer_without_v2 = self._peer_without_v2
        node.v2.lost_writes = self._tree_recovery.start
        node.position.when_term_begins.append(self._monitor.term_began)

    def begin(self, http: HttpServer) -> None:
        """Serve the other members' requests, and connect to the known members."""
        node = self._node
        PeerApi(
            cluster=node.cluster,
            position=node.position,
            reader=node.reader,
            leases=node.leases,
            hashes=node.background_jobs.hashes,
            reconfigure=node.reconfigure,
            log=self._log,
        ).install(http)
        install_version(http, node.cluster)
        self.connections.install(http)
        self._tree_handlers.install(http)
        for member in self._node.cluster.others():
            self.connections.add_peer(member.id, member.peer_urls)
        config, problems, monitors = self._config, self._node.problems, [self._monitor.run()]
        if config.corrupt_check_time > 0:
            monitors.append(self.corruption.run_periodically(config.corrupt_check_time, problems))
        if config.features.is_enabled("CompactHashCheck"):
            monitors.append(self.corruption.run_after_compactions(config.compact_hash_check_time, problems))
        self._monitoring.extend(map(Tasks(self._log).spawn, monitors))
        self.maintenance.begin(http)
        self._tree_recovery.start()
        self._tree_agreement.begin(http)
        self._fast_forward.begin()

    def _peer_without_v2(self) -> int | None:
        """Return the ID of a member that cannot apply v2 requests, or may be unable to; None without one.

        A member that is down after this one's start has not told its release. It would panic at its next
        start, so the log decides.
        """
        cluster = self._node.cluster
        for member in cluster.members.values():
            applies = member.id == cluster.local_id or self.connections.applies_v2(member.id)
            if applies is None:
                has_published = bool(member.client_urls)
                applies = not has_published or member.id in cluster.publishes_by_v2
            if not applies:
                return member.id
        return None

    def stop(self) -> None:
        """Stop the services. Call this before the transport is stopped."""
        for task in self._monitoring:
            task.cancel()
        self.maintenance.stop()
        self._tree_recovery.stop()
        self._tree_agreement.stop()
        self._leases.close()


def _maintenance_options(config: Config) -> MaintenanceOptions:
    return MaintenanceOptions(
        auto_defrag=config.auto_defrag,
        compacts_near_quota=config.auto_compaction_near_quota,
        promotes_learners=config.auto_promote_learners,
        stays_learner=config.stays_learner,
        leader_priority=config.leader_priority,
        manages_membership=config.manages_membership,
        remove_after_seconds=config.auto_remove_after.seconds,
    )
