"""Names and texts of requests for metrics and log lines, as etcd writes them.

Values of keys appear as their sizes, and passwords and tokens not at all. Long keys and long lists are cut.
Source: etcd ``api/etcdserverpb/raft_internal_stringer.go``.
"""

import functools
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import DecodeError, Message
from google.protobuf.text_encoding import CEscape

from kvorum.proto.elements import has_more_elements
from kvorum.proto.raft_internal_pb2 import InternalRaftRequest
from kvorum.proto.rpc_pb2 import Compare, PutRequest, RequestOp, TxnRequest
from kvorum.proto.wire import read_varint
from kvorum.server import requests
from kvorum.state.auth.identity import decode as decode_identity

LOGGED_KEY_BYTES: Final = 256
"""Bytes of a key that a log line about a slow request shows (etcd: no bound)."""
LOGGED_ELEMENTS: Final = 32
"""Operations of a transaction, and elements of other lists, that such a line shows (etcd: no bound)."""

_FIELDS: Final = InternalRaftRequest.DESCRIPTOR.fields_by_number
_SIZE_ONLY: Final = frozenset(
    {
        "etcdserverpb.PutRequest.value",
        "etcdserverpb.Compare.value",
        "etcdserverpb.Request.Val",
        "etcdserverpb.Request.PrevValue",
    }
)
_SECRET: Final = frozenset({"password", "hashedPassword", "simple_token"})
_MOST_ELEMENTS: Final = 2000
"""Fields of a request that is described, in 20 ms. Nested transactions may have 600,000."""


@functools.cache
def type_of(number: int) -> str:
    """Return the type of request in a field of InternalRaftRequest, such as DeleteRange."""
    field = _FIELDS.get(number)
    return "unknown" if field is None else "".join(word.capitalize() for word in field.name.split("_"))


class EntryText:
    """The text of a log entry. It is made only if its line is written."""

    __slots__ = ("_data",)

    def __init__(self, data: bytes) -> None:
        self._data: Final = data

    def __str__(self) -> str:
        return text_of_entry(*requests.decode(self._data))


def text_of_entry(request_id: bytes, number: int, body: bytes, identity: bytes) -> str:
    header = f"ID:{read_varint(request_id, 0)[0]}"
    user = decode_identity(identity)
    if user.username:
        header += f" username:{_quoted(user.username)} auth_revision:{user.revision}"
    field = _FIELDS.get(number)
    if field is None:
        return f"header:<{header}>"
    request = getattr(InternalRaftRequest(), field.name)
    if has_more_elements(body, type(request), _MOST_ELEMENTS):
        return f"header:<{header}> {field.name}:<size:{len(body)}>"
    try:
        request.MergeFromString(body)
    except DecodeError:
        return f"header:<{header}> {field.name}:<>"
    return f"header:<{header}> {field.name}:<{text_of(request)}>"


def text_of(request: Message) -> str:
    if isinstance(request, PutRequest):
        return "".join(f"{field} " for field in _fields(request))
    if isinstance(request, TxnRequest):
        compares = _joined(map(_text_of_compare, request.compare))
        success, failure = (_joined(map(_text_of_op, ops)) for ops in (request.success, request.failure))
        return f"compare:<{compares}> success:<{success}> failure:<{failure}>"
    return " ".join(_fields(request))


def _joined(texts: Iterable[str]) -> str:
    texts = iter(texts)
    shown = " ".join(islice(texts, LOGGED_ELEMENTS))
    return shown if next(texts, None) is None else shown + " ..."


def _text_of_compare(compare: Compare) -> str:
    text = " ".join(_fields(compare))
    return text + " " if compare.WhichOneof("target_union") == "value" else text


def _text_of_op(operation: RequestOp) -> str:
    kind = operation.WhichOneof("request")
    if kind is None:
        return ""
    request = getattr(operation, kind)
    text = text_of(request)
    return f"{kind}:<{text}>" if isinstance(request, PutRequest | TxnRequest) else f"{kind}:{{{text}}}"


def _fields(message: Message) -> Iterator[str]:
    for field, content in message.ListFields():
        if field.full_name in _SIZE_ONLY:
            yield f"{field.name.lower()}_size:{len(content)}"
        elif field.name not in _SECRET:
            is_list = field.is_repeated
            yield _joined(
                f"{field.name}:{_text_of_value(field, one)}" for one in (content if is_list else [content])
            )


def _text_of_value(field: FieldDescriptor, value: Any) -> str:
    if isinstance(value, Message):
        return f"{{{text_of(value)}}}"
    if field.enum_type is not None:
        known = field.enum_type.values_by_number.get(value)
        return str(value) if known is None else str(known.name)
    if isinstance(value, bytes | str):
        return _quoted(value)
    return str(value).lower()


def _quoted(value: bytes | str) -> str:
    raw = value.encode(errors="replace") if isinstance(value, str) else value
    shown = CEscape(raw[:LOGGED_KEY_BYTES], as_utf8=False).replace("\\'", "'")
    return f'"{shown}"' if len(raw) <= LOGGED_KEY_BYTES else f'"{shown}..."'
