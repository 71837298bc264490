"""Registers all services of the v3 API with a server."""

from kvorum.api.gate import Gate
from kvorum.api.v3.auth import AuthService
from kvorum.api.v3.blocking_calls import BlockingCalls
from kvorum.api.v3.cluster import CheckChange, ClusterService
from kvorum.api.v3.election import ElectionService
from kvorum.api.v3.kv import KvService
from kvorum.api.v3.lease import LeaseService
from kvorum.api.v3.local_client import LocalClient
from kvorum.api.v3.lock import LockService
from kvorum.api.v3.long_lived_streams import LongLivedStreams
from kvorum.api.v3.maintenance import MaintenanceService
from kvorum.api.v3.queues import Queues
from kvorum.api.v3.service import Methods
from kvorum.api.v3.space import SpaceService
from kvorum.api.v3.versions import VersionsService
from kvorum.api.v3.watch import WatchService
from kvorum.cluster.leader_transfer import LeaderTransfer
from kvorum.cluster.reconfigure import Reconfigure
from kvorum.server.node import Node
from kvorum.server.passwords import PasswordHasher
from kvorum.server.snapshots.transfer import SnapshotSource
from kvorum.telemetry.logging import Logger


def install_services(
    methods: Methods,
    node: Node,
    gate: Gate,
    passwords: PasswordHasher,
    log: Logger,
    *,
    max_txn_ops: int,
    max_request_bytes: int,
    reconfigure: Reconfigure | None = None,
    leader_transfer: LeaderTransfer | None = None,
    snapshots: SnapshotSource | None = None,
    check_member_change: CheckChange | None = None,
) -> LongLivedStreams:
    """Register the services. Returns the open streams, which must be stopped with the member."""
    streams = LongLivedStreams(
        node.position, node.timers, node.options.election_seconds, node.stalls.stalled_seconds
    )
    KvService(node, gate, max_txn_ops=max_txn_ops, max_request_bytes=max_request_bytes).register(methods)
    VersionsService(node, gate).register(methods)
    WatchService(node, gate, streams).register(methods)
    SpaceService(node, gate, streams).register(methods)
    blocking_calls = BlockingCalls(node.memory.long_keys)
    streams.when_stopped(blocking_calls.stop)
    LeaseService(node, gate, streams, blocking_calls).register(methods)
    queues = Queues(LocalClient(node, gate, max_txn_ops))
    LockService(node, gate, blocking_calls, queues).register(methods)
    ElectionService(node, gate, blocking_calls, streams, queues).register(methods)
    MaintenanceService(node, gate, log, leader_transfer, blocking_calls, snapshots).register(methods)
    ClusterService(node, gate, reconfigure, blocking_calls, check_member_change).register(methods)
    auth = AuthService(node, gate, passwords, log)
    auth.register(methods)
    streams.when_stopped(auth.blocking_calls.stop)
    return streams
