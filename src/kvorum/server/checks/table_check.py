"""Checks that a member could start with a database: the records of all tables except keys and v2 nodes.

One unreadable record stops a member at every start. So a received snapshot is checked before Raft gets it,
and ``kvorumutl verify`` checks the database of a stopped member.
"""

from typing import Final

from google.protobuf.message import Message as ProtobufMessage

from kvorum.base.urls import parse_urls
from kvorum.cluster.membership import Cluster
from kvorum.proto.auth_pb2 import Role, User
from kvorum.proto.go_messages import parse_from_go
from kvorum.raft.codec import decode_conf_state
from kvorum.server.versions.cluster_version import check_not_older, parse_version
from kvorum.state.apply.alarms import Alarms
from kvorum.state.lease.lessor import Lessor
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.store import Store

_AUTH_TABLES: Final[dict[bytes, type[ProtobufMessage]]] = {b"authUsers": User, b"authRoles": Role}


def check_tables(store: Store, minimum_ttl: int = 0) -> Lessor:
    """Read the tables as a member does when it starts. Returns the leases, still without their keys.

    Raises BackendError.
    """
    try:
        decode_conf_state(store.applied.conf_state)
        cluster = Cluster(0, 0, store)
        for member in cluster.listed():
            if not parse_urls(member.peer_urls):
                raise ValueError(f"member {member.id} has no peer URL")
        check_not_older(cluster.version)
        if cluster.downgrade_target is not None:
            parse_version(cluster.downgrade_target)
        Alarms(store.table(b"alarm"))
        lessor = Lessor(store.table(b"lease"), minimum_ttl=minimum_ttl)
        for name, message in _AUTH_TABLES.items():
            for _, value in store.table(name).iterate():
                parse_from_go(message, value)
    except Exception as error:  # the parsers of all these tables may raise anything for foreign data
        raise BackendError(
            f"the database {store.backend.path} has records that cannot be read: {error!r}"
        ) from error
    return lessor
