"""Read log entries for the model as a member of etcd reads them.

Go's parser accepts any depth of messages and any bytes in a string, which Python's parser refuses. It refuses
a field with the wrong wire type, which Python's parser keeps as an unknown field.
"""

from typing import Any

from google.protobuf.message import DecodeError

from kvorum.proto.raft_internal_pb2 import InternalRaftRequest
from kvorum.proto.wire import fields
from kvorum.raft.types import Entry
from kvorum.server.requests import is_forced_skip
from kvorum.sim.trace import ViolationError


def request_of(entry: Entry) -> InternalRaftRequest:
    """Return the request of an entry. Raises ViolationError if members of etcd may read it differently."""
    try:
        request = InternalRaftRequest.FromString(entry.data)
    except DecodeError, UnicodeDecodeError:
        request = InternalRaftRequest()
        _read_fields(request, entry.data)
        return request
    if is_forced_skip(entry):  # members of etcd get a snapshot in its place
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
