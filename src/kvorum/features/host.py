"""What the core gives each feature."""

from dataclasses import dataclass
from typing import NamedTuple, final

from kvorum.api.caller import Callers
from kvorum.api.ports import Ports
from kvorum.api.v3.kv_requests import KvRequests
from kvorum.api.v3.shared import V3Api
from kvorum.cluster.leader_transfer import LeaderTransfer
from kvorum.cluster.peer.transport import PeerTransport
from kvorum.config.settings import Config
from kvorum.net.metering import Meter
from kvorum.raft.rawnode import RawNode
from kvorum.runtime.services import Services
from kvorum.server.clocks.revision_clock import RevisionClock
from kvorum.server.node import Node
from kvorum.server.snapshots.transfer import SnapshotSource
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.metrics import Metrics


class Calls(NamedTuple):
    """What interceptors share, so that a call is identified, parsed and sampled only once."""

    callers: Callers
    requests: KvRequests
    meter: Meter


@final
@dataclass(frozen=True, kw_only=True)
class Host:
    """A member whose node exists, but has not started. No client or peer calls it during ``install``."""

    config: Config
    log: Logger
    metrics: Metrics
    services: Services
    """A feature's jobs start and stop at its place in the list."""
    node: Node
    raft: RawNode
    revision_clock: RevisionClock
    snapshots: SnapshotSource
    peers: PeerTransport
    leader_transfer: LeaderTransfer
    ports: Ports
    v3: V3Api
    calls: Calls

    def only_v2_has_users(self) -> bool:
        """Return whether v2's data must be hidden from gRPC callers, none of which can prove to be root."""
        gate = self.v3.gate
        return not gate.users.enabled and gate.v2_login is not None
