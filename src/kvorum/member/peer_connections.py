"""A member's connections to the other members, and the services that depend on them."""

import asyncio
import time
from collections.abc import Callable
from typing import Final, final

from kvorum.api.http.peers import PeerApi
from kvorum.api.http.version_and_metrics import install_version
from kvorum.base import limits
from kvorum.cluster.commit_notices import CommitNotices
from kvorum.cluster.forward import LeaderClient
from kvorum.cluster.leader_transfer import LeaderTransfer
from kvorum.cluster.peer.headers import MemberIdentity
from kvorum.cluster.peer.transport import PeerTransport
from kvorum.config.settings import Config
from kvorum.member.peer_callbacks import PeerCallbacks
from kvorum.member.start.bootstrap import OpenedFiles
from kvorum.member.start.fast_forward import FastForward
from kvorum.net.host_names import Connect, connect
from kvorum.net.http1.server import HttpServer
from kvorum.net.tls.dial import ClientTls
from kvorum.raft.rawnode import RawNode
from kvorum.runtime.tasks import Tasks
from kvorum.features.maintenance.runner import AutomaticMaintenance, MaintenanceOptions
from kvorum.server.driver import Driver
from kvorum.features.scrub.corruption import CorruptionChecks
from kvorum.server.snapshots.transfer import SnapshotSink, SnapshotSource
from kvorum.server.v2.agreement import TreeAgreement
from kvorum.server.v2.recovery import TreeHandlers, TreeRecovery
from kvorum.server.versions.cluster_version import VersionMonitor
from kvorum.state.lease.types import minimum_ttl
from kvorum.storage.mvcc.store import Store
from kvorum.telemetry.closed_connections import Refusals
from kvorum.telemetry.logging import Logger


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
        parts: OpenedFiles,
        open_store: Callable[[str], Store],
        log: Logger,
        *,
        wall_clock: Callable[[], float] = time.time,
        local_host: str = "",
        connect: Connect = connect,
        refusals: Refusals | None = None,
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
            refusals=refusals,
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
        node.leases.connect(self._to_leader)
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
        self._node.leases.disconnect()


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
