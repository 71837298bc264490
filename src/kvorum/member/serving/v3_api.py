"""Builds the services of the v3 API, each from the parts of the node that it uses."""

from kvorum.api.gate import Gate
from kvorum.api.v3.auth import AuthService
from kvorum.api.v3.blocking_calls import BlockingCalls
from kvorum.api.v3.cluster import CheckChange, ClusterService
from kvorum.api.v3.keep_alive import KeepAliveService
from kvorum.api.v3.kv import KvService
from kvorum.api.v3.lease import LeaseService
from kvorum.api.v3.long_lived_streams import LongLivedStreams
from kvorum.api.v3.maintenance import MaintenanceService, StatusService
from kvorum.api.v3.service import Methods, Responder, Writes
from kvorum.api.v3.shared import V3Api
from kvorum.api.v3.watch import WatchService
from kvorum.base import limits
from kvorum.cluster.leader_transfer import LeaderTransfer
from kvorum.server.node import Node
from kvorum.server.passwords import PasswordHasher
from kvorum.server.snapshots.transfer import SnapshotSource
from kvorum.server.versions.downgrade import Downgrade
from kvorum.telemetry.logging import Logger


def v3_api(node: Node, gate: Gate) -> V3Api:
    responder = Responder(node.header, node.position, node.reader)
    reads = node.reader.linearizable
    return V3Api(
        gate,
        responder,
        Writes(gate=gate, responder=responder, proposer=node.proposer, quota=node.quota, reads=reads),
        LongLivedStreams(
            node.position, node.timers, node.options.election_seconds, node.stalls.stalled_seconds
        ),
        BlockingCalls(node.memory),
    )


def install_data(methods: Methods, node: Node, v3: V3Api, max_txn_ops: int) -> None:
    """Install the services for keys, watches and leases."""
    gate, responder, writes, reader, streams = v3.gate, v3.responder, v3.writes, node.reader, v3.streams
    KvService(
        gate=gate,
        responder=responder,
        writes=writes,
        reader=reader,
        cluster=node.cluster,
        background_jobs=node.background_jobs,
        waiting_calls=node.memory.waiting_calls,
        max_txn_ops=max_txn_ops,
        max_request_bytes=node.options.max_request_bytes,
    ).install(methods)
    WatchService(
        gate=gate, hub=node.watch_hub, streams=streams, timers=node.timers, times=node.times.watches
    ).install(methods)
    KeepAliveService(gate=gate, responder=responder, leases=node.leases, streams=streams).install(methods)
    LeaseService(
        gate=gate,
        responder=responder,
        writes=writes,
        reader=reader,
        leases=node.leases,
        blocking_calls=v3.blocking_calls,
    ).install(methods)


def install_administration(
    methods: Methods,
    node: Node,
    v3: V3Api,
    passwords: PasswordHasher,
    log: Logger,
    *,
    leader_transfer: LeaderTransfer | None = None,
    snapshots: SnapshotSource | None = None,
    check_member_change: CheckChange | None = None,
) -> None:
    """Install the services for maintenance, members and users."""
    gate, responder, writes, blocking = v3.gate, v3.responder, v3.writes, v3.blocking_calls
    reader, cluster = node.reader, node.cluster
    StatusService(
        gate=gate, responder=responder, writes=writes, cluster=cluster, position=node.position
    ).install(methods)
    MaintenanceService(
        gate=gate,
        responder=responder,
        cluster=cluster,
        background_jobs=node.background_jobs,
        downgrades=Downgrade(cluster, node.proposer.propose, reader.linearizable_read),
        blocking_calls=blocking,
        log=log,
        leader_transfer=leader_transfer,
        snapshots=snapshots,
    ).install(methods)
    ClusterService(
        gate=gate,
        responder=responder,
        reader=reader,
        cluster=cluster,
        reconfigure=node.reconfigure,
        blocking_calls=blocking,
        check_change=check_member_change,
    ).install(methods)
    logins = BlockingCalls(node.memory, max_per_connection=limits.MAX_CONCURRENT_STREAMS)
    v3.streams.when_stopped(logins.stop)
    AuthService(
        gate=gate,
        responder=responder,
        writes=writes,
        reader=reader,
        cluster=cluster,
        auth=node.auth,
        logins=node.logins,
        passwords=passwords,
        blocking_calls=logins,
        log=log,
    ).install(methods)
