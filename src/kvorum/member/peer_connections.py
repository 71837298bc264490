"""A member's connections to the other members."""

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
from kvorum.member.start.fast_forward import fast_forward
from kvorum.net.host_names import Connect, connect
from kvorum.net.http1.server import HttpServer
from kvorum.net.tls.dial import ClientTls
from kvorum.runtime.tasks import Tasks
from kvorum.server.driver import Driver
from kvorum.server.snapshots.transfer import SnapshotSink, SnapshotSource
from kvorum.server.versions.cluster_version import VersionMonitor
from kvorum.state.lease.types import minimum_ttl
from kvorum.storage.mvcc.store import Store
from kvorum.telemetry.closed_connections import Refusals
from kvorum.telemetry.logging import Logger, hex_id


@final
class MemberTransport:
    """The connections to the other members, and what they send and receive.

    The node needs it to send messages, so it exists before the node, and ``attach`` joins the two.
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
        self._config, self._raft, self._log = config, raft, log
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
        self.notices: Final = CommitNotices(self.connections, loop, config.election_ticks)
        """The transport of the Ready loop."""
        self.callbacks.notices = self.notices
        self.callbacks.applies_v2 = self.connections.applies_v2
        self.leader_transfer: LeaderTransfer
        self._versions: VersionMonitor
        self._negotiation: asyncio.Task[None] | None = None

    def attach(self, driver: Driver) -> None:
        """Close the cycle between the node and its connections. Until now, the node acts as if alone."""
        node, peers, timeout = driver.node, self.connections, float(self._config.request_timeout.seconds)
        to_leader = LeaderClient(
            node.cluster, node.position, peers.client, node.timers, timeout_seconds=timeout
        )
        self.leader_transfer = LeaderTransfer(
            self._raft,
            node.cluster,
            peers,
            node.position,
            node.timers,
            self._log,
            schedule_round=node.ready.schedule_round,
            timeout_seconds=timeout,
        )
        self._versions = VersionMonitor(
            node.cluster, node.position, node.proposer.propose, peers.client, node.timers, self._log
        )
        self.callbacks.driver = driver
        node.reconfigure.to_leader = to_leader
        node.leases.connect(to_leader)
        node.auth.has_old_peers = peers.has_old_tokens
        node.position.when_term_begins.append(self._versions.term_began)
        node.problems.poll("clock-drift", self._clock_drifts)

    def start(self, http: HttpServer) -> None:
        """Serve the other members' requests, and connect to the known members."""
        driver, peers = self.callbacks.driver, self.connections
        node = driver.node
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
        peers.install(http)
        for member in node.cluster.others():
            peers.add_peer(member.id, member.peer_urls)
        self._negotiation = Tasks(self._log).spawn(self._versions.run())
        fast_forward(driver, self._raft, self._config, self._log, active_peers=peers.active_peers)

    async def stop(self) -> None:
        if self._negotiation is not None:
            self._negotiation.cancel()
        self.callbacks.driver.node.leases.disconnect()
        await self.connections.stop()
        self.callbacks.sink.close()

    def _clock_drifts(self) -> str:
        return "; ".join(
            f"the clock of member {hex_id(member_id)} differs from this member's by about {seconds:.0f} s"
            for member_id, seconds in self.connections.clock_drifts().items()
        )
