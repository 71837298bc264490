"""Log entries for property tests: valid requests, requests that no member writes, and random bytes."""

from typing import Any, Final

from google.protobuf.message import DecodeError
from hypothesis import strategies as st

from kvorum.cluster.conf_changes import MemberInfo
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.auth_pb2 import Permission
from kvorum.proto.membership_pb2 import (
    ClusterMemberAttrSetRequest,
    ClusterVersionSetRequest,
    DowngradeInfoSetRequest,
)
from kvorum.proto.raft_internal_pb2 import InternalAuthenticateRequest
from kvorum.proto.wire import delimited, varint
from kvorum.raft.codec import encode_conf_change
from kvorum.raft.types import ENTRY_CONF_CHANGE, ENTRY_NORMAL, ConfChange
from kvorum.server import requests
from kvorum.state import request_numbers
from kvorum.storage.v2.request import V2Request

PRESENT_KEYS: Final = (b"a", b"c")
"""Keys that a test should put before the generated entries."""
KEYS: Final = st.sampled_from([b"a", b"b", b"ab", b"c", b"\xff"]) | st.binary(max_size=2)
ENDS: Final = st.sampled_from([b"", b"\0", b"b", b"c", b"\xff"])
VALUES: Final = st.sampled_from([b"", b"1", b"2" * 200])
NUMBERS: Final = st.sampled_from([0, 1, 2, 3, 5, -1, 1 << 40, (1 << 63) - 1, -(1 << 63)])
LEASES: Final = st.sampled_from([0, 0, 0, 1, 2, -1])
ENUMS: Final = st.sampled_from([0, 1, 2, 3, 7, -5])
FLAGS: Final = st.booleans()
NAMES: Final = st.sampled_from(["root", "u", "r", "", "x" * 600, "ü"])


def made(kind: Any, **fields: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    """Return a strategy for messages of a type with these fields."""
    return st.builds(kind, **fields)


PUTS: Final = made(
    pb.PutRequest,
    key=KEYS, value=VALUES, lease=LEASES, prev_kv=FLAGS, ignore_value=FLAGS, ignore_lease=FLAGS,
)  # fmt: skip
RANGES: Final = made(
    pb.RangeRequest,
    key=KEYS, range_end=ENDS, limit=NUMBERS, revision=NUMBERS, sort_order=ENUMS, sort_target=ENUMS,
    keys_only=FLAGS, count_only=FLAGS, min_mod_revision=NUMBERS, max_create_revision=NUMBERS,
)  # fmt: skip
DELETES: Final = made(pb.DeleteRangeRequest, key=KEYS, range_end=ENDS, prev_kv=FLAGS)
COMPARES: Final = made(
    pb.Compare, result=ENUMS, target=ENUMS, key=KEYS, range_end=ENDS, version=NUMBERS
) | made(pb.Compare, result=ENUMS, target=st.just(3), key=KEYS, value=VALUES)


def _transactions(operations: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    branch = st.lists(operations, max_size=4)
    return made(pb.TxnRequest, compare=st.lists(COMPARES, max_size=2), success=branch, failure=branch)


_PLAIN: Final = (
    made(pb.RequestOp, request_put=PUTS)
    | made(pb.RequestOp, request_delete_range=DELETES)
    | made(pb.RequestOp, request_range=RANGES)
)
TXNS: Final = _transactions(
    st.recursive(
        _PLAIN | st.just(pb.RequestOp()),
        lambda inner: made(pb.RequestOp, request_txn=_transactions(inner)),
        max_leaves=6,
    )
)

_LOST_KEYS: Final = st.builds(
    lambda before, key: pb.TxnRequest(
        success=[
            *before,
            pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key, range_end=b"\0")),
            pb.RequestOp(request_put=pb.PutRequest(key=key, ignore_value=True)),
        ]
    ),
    st.lists(_PLAIN, max_size=2),
    st.sampled_from(PRESENT_KEYS),
)
"""Transactions that pass all checks, and fail after they have written."""


def _field(number: int, messages: st.SearchStrategy[Any]) -> st.SearchStrategy[tuple[int, bytes]]:
    return st.tuples(st.just(number), messages.map(lambda message: message.SerializeToString()))


_GRANTS: Final = made(pb.LeaseGrantRequest, ID=LEASES, TTL=NUMBERS)
_CHECKPOINTS: Final = made(
    pb.LeaseCheckpointRequest,
    checkpoints=st.lists(made(pb.LeaseCheckpoint, ID=LEASES, remaining_TTL=NUMBERS), max_size=2),
)
_PERMISSIONS: Final = made(Permission, permType=ENUMS, key=KEYS, range_end=ENDS)
_ATTRIBUTES: Final = st.builds(
    lambda member_id, name: ClusterMemberAttrSetRequest(
        member_ID=member_id, member_attributes={"name": name, "client_urls": [name]}
    ),
    st.sampled_from([0, 1, 2, (1 << 64) - 1]),
    NAMES,
)
REQUESTS: Final = st.one_of(
    _field(request_numbers.RANGE, RANGES),
    _field(request_numbers.PUT, PUTS),
    _field(request_numbers.DELETE_RANGE, DELETES),
    _field(request_numbers.TXN, TXNS),
    _field(request_numbers.TXN, TXNS),
    _field(request_numbers.TXN, _LOST_KEYS),
    _field(request_numbers.COMPACTION, made(pb.CompactionRequest, revision=NUMBERS, physical=FLAGS)),
    _field(request_numbers.LEASE_GRANT, _GRANTS),
    _field(request_numbers.LEASE_REVOKE, made(pb.LeaseRevokeRequest, ID=LEASES)),
    _field(request_numbers.LEASE_CHECKPOINT, _CHECKPOINTS),
    _field(
        request_numbers.ALARM, made(pb.AlarmRequest, action=ENUMS, memberID=st.integers(0, 2), alarm=ENUMS)
    ),
    _field(request_numbers.AUTH_ENABLE, st.just(pb.AuthEnableRequest())),
    _field(request_numbers.AUTH_DISABLE, st.just(pb.AuthDisableRequest())),
    _field(request_numbers.AUTHENTICATE, made(InternalAuthenticateRequest, name=NAMES, simple_token=NAMES)),
    _field(request_numbers.AUTH_STATUS, st.just(pb.AuthStatusRequest())),
    _field(request_numbers.AUTH_USER_ADD, made(pb.AuthUserAddRequest, name=NAMES, hashedPassword=NAMES)),
    _field(request_numbers.AUTH_USER_DELETE, made(pb.AuthUserDeleteRequest, name=NAMES)),
    _field(request_numbers.AUTH_USER_GET, made(pb.AuthUserGetRequest, name=NAMES)),
    _field(request_numbers.AUTH_USER_GRANT_ROLE, made(pb.AuthUserGrantRoleRequest, user=NAMES, role=NAMES)),
    _field(request_numbers.AUTH_USER_REVOKE_ROLE, made(pb.AuthUserRevokeRoleRequest, name=NAMES, role=NAMES)),
    _field(request_numbers.AUTH_USER_LIST, st.just(pb.AuthUserListRequest())),
    _field(request_numbers.AUTH_ROLE_LIST, st.just(pb.AuthRoleListRequest())),
    _field(request_numbers.AUTH_ROLE_ADD, made(pb.AuthRoleAddRequest, name=NAMES)),
    _field(request_numbers.AUTH_ROLE_DELETE, made(pb.AuthRoleDeleteRequest, role=NAMES)),
    _field(request_numbers.AUTH_ROLE_GET, made(pb.AuthRoleGetRequest, role=NAMES)),
    _field(
        request_numbers.AUTH_ROLE_GRANT_PERMISSION,
        made(pb.AuthRoleGrantPermissionRequest, name=NAMES, perm=_PERMISSIONS),
    ),
    _field(
        request_numbers.AUTH_ROLE_REVOKE_PERMISSION,
        made(pb.AuthRoleRevokePermissionRequest, role=NAMES, key=KEYS, range_end=ENDS),
    ),
    _field(
        request_numbers.CLUSTER_VERSION_SET,
        made(ClusterVersionSetRequest, ver=st.sampled_from(["3.5.0", "", "x", "9" * 5000 + ".0.0"])),
    ),
    _field(request_numbers.CLUSTER_MEMBER_ATTR_SET, _ATTRIBUTES),
    _field(request_numbers.DOWNGRADE_INFO_SET, made(DowngradeInfoSetRequest, enabled=FLAGS, ver=NAMES)),
)


@st.composite
def v2_requests(draw: st.DrawFn) -> tuple[int, bytes]:
    """Generate a v2 request for the client's tree or the cluster's own tree."""
    paths = ["/1/a", "/1/a/b", "/1", "/", "", "/1/\udcff", "/0/version", "/0/members/1/attributes"]
    paths += ["/0/members", "/0/members/1"]
    members = ['{"name":"n"}', '{"name":[]}', "null", '{"name":"\\ud800"}', "[" * 5000]
    values = ["", "1", "\udcff", "3.4.0", *members]
    request = V2Request(
        draw(st.sampled_from(["PUT", "POST", "DELETE", "QGET", "SYNC", "GET", ""])),
        draw(st.sampled_from(paths)),
        draw(st.sampled_from(values)),
    )
    request.dir, request.recursive = draw(FLAGS), draw(FLAGS)
    request.prev_exist, request.refresh = draw(st.none() | FLAGS), draw(st.none() | FLAGS)
    request.prev_index = draw(st.integers(0, 3))
    request.expiration = request.time = draw(st.sampled_from([0, 1, -1, 17 * 10**17, (1 << 63) - 1]))
    return request_numbers.V2, request.encode()


@st.composite
def mutated(draw: st.DrawFn, bodies: st.SearchStrategy[tuple[int, bytes]]) -> tuple[int, bytes]:
    """Generate a request and change some of its bytes."""
    number, body = draw(bodies)
    changed = bytearray(body)
    for _ in range(draw(st.integers(1, 3))):
        at = draw(st.integers(0, len(changed)))
        changed[at : at + draw(st.integers(0, 2))] = draw(st.binary(max_size=2))
    return number, bytes(changed)


ANY_REQUEST: Final = REQUESTS | v2_requests()
_MEMBERS: Final = st.builds(
    MemberInfo,
    st.integers(1, 3),
    st.sampled_from([(), ("http://127.0.0.1:1",), ("http://127.0.0.1:2",), ("x",), ("http://a b",)]),
)
_CONF_CHANGES: Final = st.builds(
    lambda kind, member_id, member, context: encode_conf_change(
        ConfChange(kind, member_id or member.id, context or member.to_json(), 1)
    ),
    st.sampled_from([0, 0, 1, 2, 3, 9]),
    st.integers(0, 2),
    _MEMBERS,
    st.sampled_from([b"", b"", b"", b"null", b"[" * 9000, b'{"id":{}}', b'{"id":1,"peerURLs":7}']),
)


def _entry(request: tuple[int, bytes]) -> tuple[int, bytes]:
    try:
        return ENTRY_NORMAL, requests.encode(*request, varint(7))
    except DecodeError:  # ``encode`` adds a v2 request for what members publish, so it must read the body
        number, body = request
        return ENTRY_NORMAL, delimited(varint(100 << 3 | 2), b"\x08\7") + delimited(
            varint(number << 3 | 2), body
        )


ENTRIES: Final = st.one_of(
    ANY_REQUEST.map(_entry),
    ANY_REQUEST.map(_entry),
    mutated(ANY_REQUEST).map(_entry),
    mutated(ANY_REQUEST.map(_entry)),
    st.tuples(st.just(ENTRY_NORMAL), st.binary(min_size=1, max_size=30)),
    st.tuples(st.just(ENTRY_CONF_CHANGE), _CONF_CHANGES | st.binary(max_size=20)),
)
"""The type and the data of a log entry."""
