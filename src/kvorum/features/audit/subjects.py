"""What a gRPC request is about, as fields of an audit line.

Only the fields that are named here leave a request. So a value, a password or a token never does.
"""

from collections.abc import Callable
from typing import Any, Final

from google.protobuf.message import Message

from kvorum.base.key_range import queue_key
from kvorum.features.audit.lines import DELETE, PUT, READ, lease_field, one_key, text_field
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto import v3election_pb2 as election
from kvorum.proto import v3lock_pb2 as lock
from kvorum.proto.auth_pb2 import Permission

type Subject = tuple[type[Message], Callable[[Any], str]]


def _name(request: Any) -> str:
    return text_field("name", request.name)


def _role(request: Any) -> str:
    return text_field("role", request.role)


def _member(member_id: int) -> str:
    return f',"member":"{member_id:x}"'


def _urls(request: Any) -> str:
    return text_field("peer_urls", ",".join(request.peerURLs[:16]))


def _enum(name: str, kind: Any, value: int) -> str:
    return text_field(name, kind.Name(value) if value in kind.values() else str(value))


def _queued(request: Any) -> str:
    """Describe Lock and Campaign. Without a lease, the member chooses the key below the name."""
    if request.lease:
        return lease_field(request.lease) + one_key(PUT, queue_key(request.name, request.lease))
    return one_key(PUT, request.name + b"/", request.name + b"0")


def _grant(request: Any) -> str:
    access = _enum("permission", Permission.Type, request.perm.permType)
    return (
        text_field("role", request.name) + access + one_key("grant", request.perm.key, request.perm.range_end)
    )


def _alarm(request: Any) -> str:
    action = _enum("action", pb.AlarmRequest.AlarmAction, request.action)
    return action + _enum("alarm", pb.AlarmType, request.alarm) + _member(request.memberID)


def _downgrade(request: Any) -> str:
    action = _enum("action", pb.DowngradeRequest.DowngradeAction, request.action)
    return action + text_field("version", request.version)


RECORDED: Final[dict[str, Subject | None]] = {
    "KV/Put": None,  # ``calls.py`` describes the typed requests of the KV service
    "KV/DeleteRange": None,
    "KV/Txn": None,
    "KV/Compact": (pb.CompactionRequest, lambda compaction: f',"compact_revision":{compaction.revision}'),
    "Lease/LeaseGrant": (pb.LeaseGrantRequest, lambda grant: f',"ttl":{grant.TTL}'),
    "Lease/LeaseRevoke": (pb.LeaseRevokeRequest, lambda lease: lease_field(lease.ID)),
    "Cluster/MemberAdd": (pb.MemberAddRequest, _urls),
    "Cluster/MemberRemove": (pb.MemberRemoveRequest, lambda member: _member(member.ID)),
    "Cluster/MemberUpdate": (pb.MemberUpdateRequest, lambda member: _member(member.ID) + _urls(member)),
    "Cluster/MemberPromote": (pb.MemberPromoteRequest, lambda member: _member(member.ID)),
    "Maintenance/Alarm": (pb.AlarmRequest, _alarm),
    "Maintenance/Defragment": None,
    "Maintenance/Hash": None,
    "Maintenance/HashKV": None,
    "Maintenance/Snapshot": None,
    "Maintenance/MoveLeader": (pb.MoveLeaderRequest, lambda move: _member(move.targetID)),
    "Maintenance/Downgrade": (pb.DowngradeRequest, _downgrade),
    "Scrub/Run": None,
    "Auth/AuthEnable": None,
    "Auth/AuthDisable": None,
    "Auth/Authenticate": (pb.AuthenticateRequest, _name),
    "Auth/UserAdd": (pb.AuthUserAddRequest, _name),
    "Auth/UserList": None,
    "Auth/UserDelete": (pb.AuthUserDeleteRequest, _name),
    "Auth/UserChangePassword": (pb.AuthUserChangePasswordRequest, _name),
    "Auth/UserGrantRole": (pb.AuthUserGrantRoleRequest, lambda to: text_field("name", to.user) + _role(to)),
    "Auth/UserRevokeRole": (pb.AuthUserRevokeRoleRequest, lambda user: _name(user) + _role(user)),
    "Auth/RoleAdd": (pb.AuthRoleAddRequest, lambda role: text_field("role", role.name)),
    "Auth/RoleList": None,
    "Auth/RoleDelete": (pb.AuthRoleDeleteRequest, _role),
    "Auth/RoleGrantPermission": (pb.AuthRoleGrantPermissionRequest, _grant),
    "Auth/RoleRevokePermission": (
        pb.AuthRoleRevokePermissionRequest,
        lambda role: _role(role) + one_key("revoke", role.key, role.range_end),
    ),
    "Lock/Lock": (lock.LockRequest, _queued),
    "Lock/Unlock": (lock.UnlockRequest, lambda held: one_key(DELETE, held.key)),
    "Election/Campaign": (election.CampaignRequest, _queued),
    "Election/Proclaim": (election.ProclaimRequest, lambda won: one_key(PUT, won.leader.key)),
    "Election/Resign": (election.ResignRequest, lambda won: one_key(DELETE, won.leader.key)),
}
"""The methods whose calls have a line, whatever the result."""

READS: Final[dict[str, Subject | None]] = {
    "KV/Range": None,
    "KV/RangeStream": None,
    "Watch/Watch": None,
    "Lease/LeaseKeepAlive": None,
    "Lease/LeaseTimeToLive": (pb.LeaseTimeToLiveRequest, lambda lease: lease_field(lease.ID)),
    "Lease/LeaseLeases": None,
    "Cluster/MemberList": None,
    "Maintenance/Status": None,
    "Auth/AuthStatus": None,
    "Auth/UserGet": (pb.AuthUserGetRequest, _name),
    "Auth/RoleGet": (pb.AuthRoleGetRequest, _role),
    "Election/Leader": (election.LeaderRequest, lambda of: one_key(READ, of.name + b"/", of.name + b"0")),
    "Election/Observe": None,
}
"""The methods whose calls have a line only if they are refused."""

READING_PACKAGES: Final = ("/kvorumpb.", "/grpc.")
"""A method that no table has counts as ``READS`` in these packages, and as ``RECORDED`` in all others."""


def call_name(path: str) -> str:
    return path.rpartition(".")[2]
