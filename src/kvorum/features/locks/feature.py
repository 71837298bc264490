"""The entry point of locks and elections."""

from kvorum.api.gate import Gate
from kvorum.api.v3.service import Methods
from kvorum.api.v3.shared import V3Api
from kvorum.features.host import Host
from kvorum.features.locks.election import ElectionService
from kvorum.features.locks.election_observer import KeptValues
from kvorum.features.locks.local_client import LocalClient
from kvorum.features.locks.lock import LockService
from kvorum.features.locks.queues import Queues
from kvorum.server.node import Node


def install(host: Host) -> None:
    install_services(host.ports.grpc, host.node, host.v3, host.config.max_txn_ops)


def install_services(methods: Methods, node: Node, v3: V3Api, max_txn_ops: int) -> None:
    """Add both services to a table of methods, which may be the simulator's."""
    queues, responder, blocking = (
        Queues(local_client(node, v3.gate, max_txn_ops)),
        v3.responder,
        v3.blocking_calls,
    )
    LockService(responder=responder, writes=v3.writes, queues=queues, blocking_calls=blocking).install(
        methods
    )
    ElectionService(
        responder=responder,
        reader=node.reader,
        queues=queues,
        blocking_calls=blocking,
        streams=v3.streams,
        kept=KeptValues(node.memory.election_values),
    ).install(methods)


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
