"""The entry point of locks and elections."""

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
    queues = Queues(LocalClient(node, v3.gate, max_txn_ops))
    LockService(v3, queues).install(methods)
    ElectionService(v3, queues, KeptValues(node.memory.election_values)).install(methods)
