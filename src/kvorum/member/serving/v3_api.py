"""Builds the services of the v3 API, each from the parts of the node that it uses."""

from collections.abc import Callable
from typing import Final, final

from kvorum.api.gate import DATA_METHODS, Gate
from kvorum.api.v3.auth import AuthService
from kvorum.api.v3.blocking_calls import BlockingCalls
from kvorum.api.v3.cluster import CheckChange, ClusterService
from kvorum.features.locks.election import ElectionService
from kvorum.features.locks.election_observer import KeptValues
from kvorum.features.locks.local_client import LocalClient
from kvorum.features.locks.lock import LockService
from kvorum.features.locks.queues import Queues
from kvorum.api.v3.keep_alive import KeepAliveService
from kvorum.api.v3.kv import KvService
from kvorum.api.v3.lease import LeaseService
from kvorum.api.v3.long_lived_streams import LongLivedStreams
from kvorum.api.v3.maintenance import MaintenanceService, StatusService
from kvorum.features.diagnostics.services import SpaceService, VersionsService
from kvorum.api.v3.service import Methods, Responder, Writes
from kvorum.api.v3.watch import WatchService
from kvorum.base import limits
from kvorum.cluster.leader_transfer import LeaderTransfer
from kvorum.errors import DATA_LOSS, ERR_USER_EMPTY, UNAVAILABLE, EtcdError
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.server.integrity import WRONG_DATA
from kvorum.server.node import Node
from kvorum.server.passwords import PasswordHasher
from kvorum.server.snapshots.transfer import SnapshotSource
from kvorum.server.versions.downgrade import Downgrade
from kvorum.telemetry.logging import Logger


@final
class V3Api:
    """The services of one member. Stop ``streams`` with the member."""

    def __init__(self, node: Node, gate: Gate, methods: Methods, log: Logger) -> None:
        self._node, self._gate, self._methods, self._log = node, gate, methods, log
        self.streams: Final = LongLivedStreams(
            node.position, node.timers, node.options.election_seconds, node.stalls.stalled_seconds
        )
        self._responder: Final = Responder(node.header, node.position, node.reader)
        self._writes: Final = Writes(
            gate=gate,
            responder=self._responder,
            proposer=node.proposer,
            quota=node.quota,
            reads=node.reader.linearizable,
        )
        self._blocking_calls: Final = BlockingCalls(node.memory)
        self.streams.when_stopped(self._blocking_calls.stop)
        gate.when_narrowed(self._end_calls_for_v2)

    def end_calls_for_data(self) -> None:
        """End the open watches and the waits for locks, because the member's data has turned out wrong."""
        self._end_calls(lambda call: call.method.startswith(DATA_METHODS), EtcdError(DATA_LOSS, WRONG_DATA))

    def _end_calls_for_v2(self) -> None:
        """End the calls that v2's authentication now keeps out. A client with a password then resumes."""
        refusal = self._gate.v2_refusal
        if refusal is not None:
            self._end_calls(
                lambda call: refusal(call) is not None, EtcdError(UNAVAILABLE, ERR_USER_EMPTY.message)
            )

    def _end_calls(self, is_affected: Callable[[UnaryCall | StreamCall], bool], error: EtcdError) -> None:
        self.streams.end(is_affected, error)
        self._blocking_calls.end(is_affected, error)

    def install_data(self, max_txn_ops: int) -> None:
        """Register the services for keys, watches, leases, locks and elections."""
        node, gate, responder, writes = self._node, self._gate, self._responder, self._writes
        reader, streams, blocking, methods = node.reader, self.streams, self._blocking_calls, self._methods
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
        ).register(methods)
        VersionsService(gate=gate, reader=reader).register(methods)
        WatchService(
            gate=gate, hub=node.watch_hub, streams=streams, timers=node.timers, times=node.times.watches
        ).register(methods)
        SpaceService(gate=gate, reader=reader, streams=streams).register(methods)
        KeepAliveService(gate=gate, responder=responder, leases=node.leases, streams=streams).register(
            methods
        )
        LeaseService(
            gate=gate,
            responder=responder,
            writes=writes,
            reader=reader,
            leases=node.leases,
            blocking_calls=blocking,
        ).register(methods)
        queues = Queues(local_client(node, gate, max_txn_ops))
        LockService(responder=responder, writes=writes, queues=queues, blocking_calls=blocking).register(
            methods
        )
        ElectionService(
            responder=responder,
            reader=reader,
            queues=queues,
            blocking_calls=blocking,
            streams=streams,
            kept=KeptValues(node.memory.election_values),
        ).register(methods)

    def install_administration(
        self,
        passwords: PasswordHasher,
        *,
        leader_transfer: LeaderTransfer | None = None,
        snapshots: SnapshotSource | None = None,
        check_member_change: CheckChange | None = None,
    ) -> None:
        """Register the services for maintenance, members and users."""
        node, gate, responder, writes = self._node, self._gate, self._responder, self._writes
        reader, cluster, blocking, methods = node.reader, node.cluster, self._blocking_calls, self._methods
        StatusService(
            gate=gate, responder=responder, writes=writes, cluster=cluster, position=node.position
        ).register(methods)
        MaintenanceService(
            gate=gate,
            responder=responder,
            cluster=cluster,
            background_jobs=node.background_jobs,
            downgrades=Downgrade(cluster, node.proposer.propose, reader.linearizable_read),
            blocking_calls=blocking,
            log=self._log,
            leader_transfer=leader_transfer,
            snapshots=snapshots,
        ).register(methods)
        ClusterService(
            gate=gate,
            responder=responder,
            reader=reader,
            cluster=cluster,
            reconfigure=node.reconfigure,
            blocking_calls=blocking,
            check_change=check_member_change,
        ).register(methods)
        logins = BlockingCalls(node.memory, max_per_connection=limits.MAX_CONCURRENT_STREAMS)
        self.streams.when_stopped(logins.stop)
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
            log=self._log,
        ).register(methods)


def local_client(node: Node, gate: Gate, max_txn_ops: int) -> LocalClient:
    """Return the client through which locks and elections use their member."""
    return LocalClient(
        gate=gate,
        proposer=node.proposer,
        quota=node.quota,
        reader=node.reader,
        leases=node.leases,
        key_observers=node.key_observers,
        long_requests=node.memory.long_requests,
        max_txn_ops=max_txn_ops,
    )
