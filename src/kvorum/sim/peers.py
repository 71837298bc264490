"""How a member reaches the other members. Each run of the simulator uses one of two ways.

``StreamPeers`` is the product's own transport (``member/peer_connections.py`` and all of ``cluster/peer/``):
HTTP streams, POSTs and uploads over the connections of ``platform/wires.py``. Messages are delayed or lost
only as TCP connections delay or lose them.

``MessagePeers`` passes single messages to ``platform/network.py``, which also duplicates and reorders them:
Raft must tolerate more than TCP does. A snapshot travels the same way, together with its database, and may
arrive twice.

Both create and install snapshots with the real code (``server/snapshots/transfer.py``,
``member/peer_connections.py``).
"""

import asyncio
import math
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final, cast, final

from kvorum.base.urls import Url
from kvorum.cluster.commit_notices import CommitNotices
from kvorum.cluster.leader_transfer import LeaderTransfer
from kvorum.cluster.peer.snapshots import with_snapshot
from kvorum.config.settings import Config
from kvorum.features.maintenance.feature import AutomaticMaintenance
from kvorum.member.peer_callbacks import PeerCallbacks
from kvorum.member.peer_connections import MemberTransport
from kvorum.member.start.bootstrap import OpenedFiles
from kvorum.net.http1.server import HttpServer
from kvorum.net.tls.dial import ClientTls
from kvorum.raft.codec import decode_message, encode_message
from kvorum.raft.types import MSG_SNAP, Message
from kvorum.server.driver import Driver
from kvorum.server.snapshots.transfer import SnapshotSink, SnapshotSource
from kvorum.server.v2.upkeep import TreeUpkeep
from kvorum.sim.platform.handshakes import SimulatedTls
from kvorum.sim.platform.process import Process
from kvorum.state.lease.types import minimum_ttl
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.store import Store
from kvorum.telemetry.logging import Logger
lazy from kvorum.sim.platform.network import Network


async def connect_to_member(
    protocol: asyncio.Protocol, host: str, port: int, local: tuple[str, int] | None = None
) -> asyncio.Transport:
    """Connect to a simulated member. No name server has its host name."""
    loop = asyncio.get_running_loop()
    transport, _ = await loop.create_connection(lambda: protocol, host, port, local_addr=local)
    return transport


@final
class StreamPeers:
    """The product's transport."""

    def __init__(
        self,
        config: Config,
        parts: OpenedFiles,
        open_store: Callable[[str], Store],
        log: Logger,
        wall_clock: Callable[[], float],
        tls: SimulatedTls,
        http: HttpServer,
    ) -> None:
        """``open_store`` opens a database as the member's own. ``http`` serves the peer port."""
        self._config: Final = config
        self._raft: Final = parts.raft
        self._log: Final = log
        self.transport: Final = MemberTransport(
            config,
            cast("ClientTls", tls),
            parts,
            open_store,
            log,
            wall_clock=wall_clock,
            connect=connect_to_member,
        )
        self.maintenance: AutomaticMaintenance
        self._v2_tree: TreeUpkeep
        self.connections: Final = self.transport.connections
        self.client: Final = self.transport.connections.client
        self.peering = self.transport.callbacks
        self.notices = self.transport.notices
        self.http: Final = http
        """Serves the connections of the other members."""
        self.leader_transfer: LeaderTransfer

    def attach(self, driver: Driver) -> None:
        config, peers = self._config, self.transport.connections
        self.transport.attach(driver)
        self.leader_transfer = self.transport.leader_transfer
        self.maintenance = AutomaticMaintenance(config, driver.node, self._raft, peers, self._log)
        self._v2_tree = TreeUpkeep(driver, peers, self.peering.source, config.member_path, self._log)

    def start(self) -> None:
        self.maintenance.install(self.http)
        self.maintenance.start()
        self.transport.start(self.http)
        self._v2_tree.start(self.http)

    async def stop(self) -> None:
        self.maintenance.stop()
        self._v2_tree.stop()
        await self.transport.stop()
        await self.http.stop(0)


@final
class MessagePeers:
    """Sends single messages over a network that may lose, duplicate and reorder them."""

    def __init__(
        self,
        config: Config,
        parts: OpenedFiles,
        open_store: Callable[[str], Store],
        log: Logger,
        process: Process,
        network: Network,
    ) -> None:
        """``open_store`` opens a database in the same way as the member's own."""
        directory, raft = str(config.snap_path), parts.raft
        self._config: Final = config
        self._parts: Final = parts
        self._log: Final = log
        self._process: Final = process
        self._network: Final = network
        self.peering = PeerCallbacks(
            SnapshotSource(parts.store, directory),
            SnapshotSink(
                parts.store,
                directory,
                open_store,
                log,
                minimum_ttl=minimum_ttl(config.election_ticks, config.heartbeat_interval_ms),
            ),
            is_restoring=lambda index: raft.first_index == index + 1,
            gate=parts.peer_gate,
        )
        self.connections: Final = self
        self.notices = self.peering.notices = CommitNotices(self, process)
        self.leader_transfer: LeaderTransfer

    def attach(self, driver: Driver) -> None:
        config = self._config
        self.peering.driver = driver
        self.leader_transfer = LeaderTransfer(
            self._parts.raft,
            self._parts.cluster,
            self,
            driver.position,
            self._process,
            self._log,
            schedule_round=driver.node.ready.schedule_round,
            timeout_seconds=float(config.request_timeout.seconds),
        )

    def start(self) -> None:
        """Do nothing: all members are always connected."""

    async def stop(self) -> None:
        """Discard the received databases."""
        self.peering.sink.close()

    # --- messages -----------------------------------------------------------------------------------------

    def send(self, messages: Sequence[Message]) -> None:
        """Pass messages to the network. For a snapshot message, create the snapshot first."""
        for message in messages:
            if message.type == MSG_SNAP:
                self._process.create_task(self._send_snapshot(message))
            else:
                self._network.send(message)

    async def _send_snapshot(self, message: Message) -> None:
        """Send a current snapshot, and report the result to Raft (``cluster/peer/snapshots.py``)."""
        driver, network = self.peering.driver, self._network
        try:
            snapshot = await self.peering.open_snapshot(message.to, is_direct(message))
            pieces = [piece async for piece in snapshot.pieces()]
            snapshot.close()
            whole = encode_message(with_snapshot(message, snapshot.snapshot))
            has_arrived = await network.send_snapshot(self._process, message, whole, pieces)
        except OSError, ValueError, BackendError:  # a BackendError ends the member with its next entry
            has_arrived = False
        if not has_arrived:
            driver.node.ready.run_or_stop_member(lambda: driver.unreachable(message.to))
        driver.node.ready.run_or_stop_member(lambda: driver.snapshot_sent(message.to, has_arrived))

    async def receive_snapshot(self, whole: bytes, pieces: Sequence[bytes]) -> bool:
        """Receive a snapshot. Returns whether the member accepted it."""
        try:
            message = decode_message(whole)
            await self.peering.receive_snapshot(message, _each(pieces), is_direct(message))
        except OSError, ValueError:
            return False
        return True

    # --- connections, which always exist --------------------------------------------------------------------

    def active_since(self, member_id: int) -> float | None:
        """Return since when the connection has been active: always."""
        return -math.inf

    def add_peer(self, member_id: int, urls: Sequence[Url | str]) -> None:
        """Do nothing."""

    def update_peer(self, member_id: int, urls: Sequence[Url | str]) -> None:
        """Do nothing."""

    def remove_peer(self, member_id: int) -> None:
        """Do nothing."""

    def remove_all(self) -> None:
        """Do nothing."""


type MemberPeers = StreamPeers | MessagePeers


def is_direct(message: Message) -> bool:
    """Return whether a snapshot has the direct form. The term decides, so that runs have both forms."""
    return message.term % 2 == 0


async def _each(pieces: Sequence[bytes]) -> AsyncIterator[bytes]:
    for piece in pieces:
        yield piece
