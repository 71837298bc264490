"""Keeps a member's v2 tree complete and equal to the others', also if it does not serve the v2 API."""

from pathlib import Path
from typing import Final, final

from kvorum.cluster.peer.transport import PeerTransport
from kvorum.net.http1.server import HttpServer
from kvorum.server.driver import Driver
from kvorum.server.snapshots.transfer import SnapshotSource
from kvorum.server.v2.agreement import TreeAgreement
from kvorum.server.v2.recovery import TreeRecovery
from kvorum.telemetry.logging import Logger


@final
class TreeUpkeep:
    def __init__(
        self, driver: Driver, peers: PeerTransport, snapshots: SnapshotSource, folder: Path, log: Logger
    ) -> None:
        node = driver.node
        self._cluster: Final = node.cluster
        self._peers: Final = peers
        self._recovery: Final = TreeRecovery(node, peers, snapshots, log)
        self._agreement: Final = TreeAgreement(driver, self._recovery, peers, folder, log)
        node.v2.peer_without_v2 = self._peer_without_v2
        node.v2.lost_writes = self._recovery.start

    def start(self, http: HttpServer) -> None:
        self._recovery.install(http)
        self._recovery.start()
        self._agreement.start(http)

    def stop(self) -> None:
        self._recovery.stop()
        self._agreement.stop()

    def _peer_without_v2(self) -> int | None:
        """Return the ID of a member that cannot apply v2 requests, or may be unable to; None without one.

        A member that is down after this one's start has not told its release. It would panic at its next
        start, so the log decides.
        """
        cluster = self._cluster
        for member in cluster.members.values():
            applies = member.id == cluster.local_id or self._peers.applies_v2(member.id)
            if applies is None:
                has_published = bool(member.client_urls)
                applies = not has_published or member.id in cluster.publishes_by_v2
            if not applies:
                return member.id
        return None
