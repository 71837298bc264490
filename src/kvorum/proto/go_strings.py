"""Protobuf strings as Go treats them: they may contain any bytes.

Python's protobuf refuses a message with text that is not UTF-8. etcd members accept it, so the log may
contain such a name, and every member has to apply it in the same way. Here these strings are read as bytes
and kept as ``str``, with surrogate escapes for bytes that are not UTF-8 (PEP 383).
"""

from typing import Any, Final

from google.protobuf.descriptor_pb2 import DescriptorProto, FieldDescriptorProto, FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

_POOL: Final = DescriptorPool()
_CLASSES: Final[dict[str, type[Message]]] = {}


def text(raw: bytes) -> str:
    """Decode a Go string. ``raw_bytes`` restores the same bytes."""
    return raw.decode("utf-8", "surrogateescape")


def raw_bytes(string: str) -> bytes:
    """Encode a string from ``text``, or any other string.

    A surrogate that is not an escaped byte becomes a question mark.
    """
    try:
        return string.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:
        return string.encode("utf-8", "replace")


def readable_text(raw: bytes) -> str:
    """Decode a string for display. Bytes that are not UTF-8 become U+FFFD, as in Go's JSON."""
    return raw.decode("utf-8", "replace")


def with_bytes(kind: type[Message]) -> Any:
    """Return the message class with the same fields as ``kind``, but with bytes instead of strings."""
    name = kind.DESCRIPTOR.full_name
    if name not in _CLASSES:
        _add(kind.DESCRIPTOR.file)
        _CLASSES[name] = GetMessageClass(_POOL.FindMessageTypeByName(name))
    return _CLASSES[name]


def _add(file: Any) -> None:
    """Add a file to the pool, after the files that it imports."""
    try:
        _POOL.FindFileByName(file.name)
    except KeyError:
        for imported in file.dependencies:
            _add(imported)
        copy = FileDescriptorProto.FromString(file.serialized_pb)
        for message in copy.message_type:
            _replace_strings(message)
        _POOL.Add(copy)


def _replace_strings(message: DescriptorProto) -> None:
    for field in message.field:
        if field.type == FieldDescriptorProto.TYPE_STRING:
            field.type = FieldDescriptorProto.TYPE_BYTES
    for nested in message.nested_type:
        _replace_strings(nested)
