"""Converts responses to the texts and JSON objects that etcdctl prints.

``-w json`` prints Go's ``encoding/json`` of gogo-protobuf's structs, which is not protobuf's own JSON format.
Names are those of the ``.proto`` file, numbers stay numbers, bytes are base64, and enums are numbers. Zero
values are omitted. A oneof is an object with the oneof's name. ``<``, ``>`` and ``&`` are escaped. Go's
client converts some responses to structs of its own, whose JSON differs from the message's. Source of
behaviour: etcdctl ``command/printer*.go``, etcd ``client/v3/lease.go``.
"""

import base64
from collections.abc import Iterator
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.internal.enum_type_wrapper import EnumTypeWrapper
from google.protobuf.message import Message

from kvorum.base.golang import quote
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.auth_pb2 import Permission

_MEMBER_CHANGES: Final = (
    pb.MemberAddResponse,
    pb.MemberRemoveResponse,
    pb.MemberUpdateResponse,
    pb.MemberPromoteResponse,
)
OF_MEMBERS: Final = (*_MEMBER_CHANGES, pb.MemberListResponse)

WITHOUT_FIELDS: Final = (
    *_MEMBER_CHANGES,
    pb.MoveLeaderResponse,
    pb.DowngradeResponse,
    pb.AuthUserGetResponse,
    pb.AuthUserListResponse,
    pb.AuthStatusResponse,
)
"""Responses that the format ``fields`` does not support."""

HEADER_ONLY: Final = (
    pb.LeaseGrantResponse,
    pb.LeaseKeepAliveResponse,
    pb.LeaseTimeToLiveResponse,
    pb.LeaseLeasesResponse,
)
"""Responses that Go's client converts to structs, which keep the header."""

_ALREADY_EXPIRED: Final = -1


def simple_lines(response: Message) -> Iterator[str]:
    if isinstance(response, pb.LeaseGrantResponse):
        yield f"lease {lease_id(response.ID)} granted with TTL({response.TTL}s)"
    elif isinstance(response, pb.LeaseKeepAliveResponse):
        yield f"lease {lease_id(response.ID)} keepalived with TTL({response.TTL})"
    elif isinstance(response, pb.LeaseLeasesResponse):
        yield f"found {len(response.leases)} leases"
        yield from (lease_id(lease.ID) for lease in response.leases)
    elif isinstance(response, pb.AlarmResponse):
        yield from map(_alarm, response.alarms)


def enum_name(kind: EnumTypeWrapper, number: int) -> str:
    """Return the name of an enum's value, or the number if this version does not know it, as Go does."""
    return str(kind.Name(number)) if number in kind.values() else str(number)


def lease_id(number: int) -> str:
    """Return a lease's ID as Go prints it."""
    return f"{number:016x}"


def time_to_live(response: pb.LeaseTimeToLiveResponse, *, keys: bool) -> str:
    """Return the remaining TTL of a lease for ``simple``, and its keys if ``keys`` is set."""
    name = lease_id(response.ID)
    if not response.grantedTTL and response.TTL == _ALREADY_EXPIRED:
        return f"lease {name} already expired"
    text = f"lease {name} granted with TTL({response.grantedTTL}s), remaining({response.TTL}s)"
    if keys:
        attached = " ".join(key.decode("utf-8", "surrogateescape") for key in response.keys)
        text += f", attached keys([{attached}])"
    return text


def _alarm(alarm: pb.AlarmMember) -> str:
    """Return an alarm as Go prints a protobuf message on one line."""
    member = [f"memberID:{alarm.memberID}"] if alarm.memberID else []
    return " ".join([*member, f"alarm:{enum_name(pb.AlarmType, alarm.alarm)}"])


def fields(response: Message, *, hexadecimal: bool) -> Iterator[tuple[str, object]]:
    """Yield names and values after the header for ``fields``. An empty name means an empty line."""
    lease = lease_id if hexadecimal else str
    if isinstance(response, pb.LeaseGrantResponse | pb.LeaseKeepAliveResponse | pb.LeaseTimeToLiveResponse):
        yield "ID", lease(response.ID)
        yield "TTL", response.TTL
    if isinstance(response, pb.LeaseTimeToLiveResponse):
        yield "GrantedTTL", response.grantedTTL
        yield from (("Key", quote(key)) for key in response.keys)
    elif isinstance(response, pb.LeaseLeasesResponse):
        yield from (("ID", lease(item.ID)) for item in response.leases)
    elif isinstance(response, pb.AlarmResponse):
        for alarm in response.alarms:
            yield "MemberID", f"{alarm.memberID:x}" if hexadecimal else alarm.memberID
            yield "AlarmType", enum_name(pb.AlarmType, alarm.alarm)
            yield "", ""
    elif isinstance(response, pb.AuthRoleListResponse):
        yield "Roles", " ".join(map(quote, response.roles))
    elif isinstance(response, pb.AuthRoleGetResponse):
        for permission in response.perm:
            yield "PermType", f" {enum_name(Permission.Type, permission.permType)}"
            yield "Key", quote(permission.key)
            yield "RangeEnd", quote(permission.range_end)


def plain(response: Message) -> dict[str, Any]:
    """Return a response for the format ``json``."""
    if not isinstance(response, HEADER_ONLY):
        return to_plain(response)
    found = to_plain(response.header)
    if isinstance(response, pb.LeaseGrantResponse):
        return found | {"ID": response.ID, "TTL": response.TTL, "Error": response.error}
    if isinstance(response, pb.LeaseKeepAliveResponse):
        return found | {"ID": response.ID, "TTL": response.TTL}
    if isinstance(response, pb.LeaseTimeToLiveResponse):
        keys = to_plain(response).get("keys")
        return found | {
            "id": response.ID,
            "ttl": response.TTL,
            "granted-ttl": response.grantedTTL,
            "keys": keys,
        }
    return found | {"leases": [{"id": lease.ID} for lease in response.leases]}


def with_hexadecimal_ids(response: Message) -> dict[str, Any]:
    """Return a response about members for ``json`` with ``--hex``."""
    found = to_plain(response)
    for part in (found.get("header", {}), *found.get("members", ()), found.get("member", {})):
        part.update({name: f"{part[name]:x}" for name in ("cluster_id", "member_id", "ID") if name in part})
    return found


def plain_events(response: pb.WatchResponse) -> dict[str, Any]:
    """Return a watch response for the format ``json``."""
    return {
        "Header": to_plain(response.header),
        "Events": [to_plain(event) for event in response.events],
        "CompactRevision": response.compact_revision,
        "Canceled": response.canceled,
        "Created": response.created,
    }


def to_plain(message: Message) -> dict[str, Any]:
    """Return the message as dicts and lists, in the order in which Go prints them."""
    plain: dict[str, Any] = {}
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        oneof = field.containing_oneof
        if field.is_repeated:
            if len(value):
                plain[field.name] = [_plain(field, item) for item in value]
        elif oneof is not None:
            if message.WhichOneof(oneof.name) == field.name:
                plain[_go_name(oneof.name)] = {field.name: _plain(field, value)}
        elif field.message_type is not None:
            if message.HasField(field.name):
                plain[field.name] = to_plain(value)
        elif value:
            plain[field.name] = _plain(field, value)
    return plain


def _plain(field: Any, value: Any) -> Any:
    if field.message_type is not None:
        return to_plain(value)
    if field.type == FieldDescriptor.TYPE_BYTES:
        return base64.b64encode(value).decode()
    return value


def _go_name(name: str) -> str:
    return "".join(part[:1].upper() + part[1:] for part in name.split("_"))
