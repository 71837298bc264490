"""Read log entries for the model as a member of etcd reads them.

Go's parser accepts any depth of messages and any bytes in a string, which Python's parser refuses. It refuses
a field with the wrong wire type, which Python's parser keeps as an unknown field.
"""

import json
from typing import Any, Final

from google.protobuf.message import DecodeError

from kvorum.proto.raft_internal_pb2 import InternalRaftRequest
from kvorum.proto.wire import fields
from kvorum.raft.codec import conf_change_of
from kvorum.raft.types import CONF_CHANGE_REMOVE_NODE, ENTRY_CONF_CHANGE, Entry
from kvorum.sim.trace import ViolationError

_MEMBER_FIELDS: Final = {
    "id": int, "peerURLs": list, "isLearner": bool, "name": str, "clientURLs": list, "isPromote": bool,
}  # fmt: skip
"""The fields of etcd's ``ConfigChangeContext``."""


def check_membership_change(entry: Entry) -> None:
    """Raise ViolationError if a member of etcd would panic at a change, or read it differently.

    It knows only the first form of a change, and does not read the context of a removal.
    """
    if entry.type != ENTRY_CONF_CHANGE:
        raise ViolationError("etcd-entries", f"entry {entry.index} has a type that etcd does not apply")
    change = conf_change_of(entry).as_v2()
    if change.changes[0].type == CONF_CHANGE_REMOVE_NODE:
        return
    member = json.loads(change.context)
    is_known = all(type(value) is _MEMBER_FIELDS.get(name) for name, value in member.items() if value)
    if not is_known or member["id"] != change.changes[0].node_id:
        raise ViolationError("etcd-entries", f"entry {entry.index} has the context {member}")


def request_of(entry: Entry) -> InternalRaftRequest:
    """Return the request of an entry. Raises ViolationError if members of etcd may read it differently."""
    try:
        request = InternalRaftRequest.FromString(entry.data)
    except (DecodeError, UnicodeDecodeError):
        request = InternalRaftRequest()
        _read_fields(request, entry.data)
        return request
    size = request.ByteSize()
    request.DiscardUnknownFields()
    if request.ByteSize() != size:
        raise ViolationError("log-format", f"entry {entry.index} has an unknown field or a wrong wire type")
    return request


def _read_fields(message: Any, data: bytes) -> None:
    """Fill a message field by field. In strings, bytes that are not UTF-8 become escapes."""
    message.SetInParent()
    for number, content in fields(data):
        field = message.DESCRIPTOR.fields_by_number[number]
        if isinstance(content, int) or field.type == field.TYPE_BYTES:
            setattr(message, field.name, content)
        elif field.type == field.TYPE_STRING:
            setattr(message, field.name, content.decode("utf-8", "backslashreplace"))
        else:
            inner = getattr(message, field.name)
            _read_fields(inner.add() if hasattr(inner, "add") else inner, content)
