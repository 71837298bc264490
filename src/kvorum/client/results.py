"""What calls return. All are plain values without a connection to the client."""

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import repeat
from operator import attrgetter
from typing import Any, Final, NamedTuple, final, overload

from kvorum.proto import kv_pb2, rpc_pb2


@final
class KeyValue(NamedTuple):
    """A key with its value, as it was at one revision.

    Comparing it with a str or bytes raises TypeError, because the result would always be false. A set or dict
    may still contain both, since it compares only items with the same hash.
    """

    key: bytes
    value: bytes
    mod_revision: int
    """The revision of the last change."""
    create_revision: int
    """The revision at which the key was created."""
    version: int
    """The number of changes since then. A new key has version 1."""
    lease: int
    """The ID of the lease that the key belongs to, or 0."""

    @property
    def text(self) -> str:
        """The value as UTF-8."""
        return self.value.decode()

    @property
    def name(self) -> str:
        """The key as UTF-8. Other bytes become surrogates, as in file names, so calls accept any name."""
        return self.key.decode("utf-8", "surrogateescape")

    def json(self) -> Any:
        """Return the value, parsed as JSON."""
        return json.loads(self.value)

    def __eq__(self, other: object) -> bool:
        _refuse_text(other)
        return tuple.__eq__(self, other)

    def __ne__(self, other: object) -> bool:
        _refuse_text(other)
        return tuple.__ne__(self, other)

    def __hash__(self) -> int:
        return tuple.__hash__(self)


@final
@dataclass(frozen=True, slots=True)
class Event:
    """One change of one key."""

    kv: KeyValue
    """The key-value after the change. A deleted key has an empty value."""
    deleted: bool
    previous: KeyValue | None = None
    """The key-value before the change, if the watch asks for it and it is not compacted."""

    @property
    def key(self) -> bytes:
        """The key."""
        return self.kv.key

    @property
    def value(self) -> bytes:
        """The new value."""
        return self.kv.value

    @property
    def revision(self) -> int:
        """The revision of the change. All changes of a transaction have the same."""
        return self.kv.mod_revision


def _refuse_text(other: object) -> None:
    if isinstance(other, str | bytes):
        raise TypeError('a KeyValue never equals a str or bytes. Compare a field, as in `found.text == "on"`')


_fields_of: Final = attrgetter(*KeyValue._fields)
_new_tuple: Final = tuple.__new__
"""Creates a named tuple without its constructor, which is written in Python."""


def key_value(kv: kv_pb2.KeyValue) -> KeyValue:
    """Return a message as a value."""
    return _new_tuple(KeyValue, _fields_of(kv))


@final
class _Messages(Sequence[KeyValue]):
    """The key-values of a response, each created when it is read.

    Most callers iterate once. A list would cost them half as much again, because the garbage collector scans
    its items while it grows. So only a second iteration creates one.
    """

    __slots__ = ("_kept", "_messages", "_was_iterated")

    def __init__(self, messages: Sequence[kv_pb2.KeyValue]) -> None:
        self._messages = messages
        self._was_iterated = False
        self._kept: list[KeyValue] = []

    def __getitem__(self, index: Any) -> Any:
        found = self._messages[index]
        return list(_Messages(found)) if isinstance(index, slice) else key_value(found)

    def __len__(self) -> int:
        return len(self._messages)

    def __iter__(self) -> Iterator[KeyValue]:
        # This is ``key_value`` for each message, without a call of a Python function.
        kvs = map(_new_tuple, repeat(KeyValue), map(_fields_of, self._messages))
        if not self._was_iterated:
            self._was_iterated = True
            return kvs
        self._kept = self._kept or list(kvs)
        return iter(self._kept)

    def __repr__(self) -> str:
        return repr(list(self))

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)


@final
class KeyValues(Sequence[KeyValue]):
    """The result of a range: a sequence of key-values, and what the member says about the range.

    ``total`` is the number of keys in the range, even if a limit excludes some. ``more`` says that it does.
    ``revision`` is the revision of the store.
    """

    __slots__ = ("_kvs", "more", "revision", "total")

    def __init__(self, kvs: Sequence[KeyValue], total: int, more: bool, revision: int) -> None:
        self._kvs = kvs
        self.total = total
        self.more = more
        self.revision = revision

    @overload
    def __getitem__(self, index: int) -> KeyValue: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[KeyValue]: ...
    def __getitem__(self, index: int | slice) -> KeyValue | Sequence[KeyValue]:
        return self._kvs[index]

    def __len__(self) -> int:
        return len(self._kvs)

    def __iter__(self) -> Iterator[KeyValue]:
        return iter(self._kvs)

    def __contains__(self, item: object) -> bool:
        _refuse_text(item)
        return item in self._kvs

    def __repr__(self) -> str:
        return f"KeyValues({self._kvs!r}, total={self.total}, more={self.more}, revision={self.revision})"


def key_values(response: rpc_pb2.RangeResponse) -> KeyValues:
    """Return the response to a range as a value."""
    return KeyValues(_Messages(response.kvs), response.count, response.more, response.header.revision)


@final
@dataclass(frozen=True, slots=True)
class PutResult:
    """The revision of a put, and the key-value that it replaced, if asked for."""

    revision: int
    previous: KeyValue | None = None


@final
@dataclass(frozen=True, slots=True)
class DeleteResult:
    """The number of deleted keys, and what they were, if asked for. It is true if there were any."""

    deleted: int
    revision: int
    previous: Sequence[KeyValue] = ()

    def __bool__(self) -> bool:
        return self.deleted > 0


@final
@dataclass(frozen=True, slots=True)
class TxnResult:
    """The results of the operations, in order. It is true if all comparisons were true."""

    succeeded: bool
    revision: int
    results: Sequence[KeyValues | PutResult | DeleteResult | TxnResult]

    def __bool__(self) -> bool:
        return self.succeeded


def put_result(response: rpc_pb2.PutResponse) -> PutResult:
    """Return the response to a put as a value."""
    previous = key_value(response.prev_kv) if response.HasField("prev_kv") else None
    return PutResult(response.header.revision, previous)


def delete_result(response: rpc_pb2.DeleteRangeResponse) -> DeleteResult:
    """Return the response to a deletion as a value."""
    return DeleteResult(response.deleted, response.header.revision, tuple(map(key_value, response.prev_kvs)))


def txn_result(response: rpc_pb2.TxnResponse, revision: int = 0) -> TxnResult:
    """Return the response to a transaction as a value. A nested one lacks the ``revision``."""
    revision = revision or response.header.revision
    results: list[KeyValues | PutResult | DeleteResult | TxnResult] = []
    for item in response.responses:
        kind = item.WhichOneof("response")
        if kind == "response_range":
            results.append(key_values(item.response_range))
        elif kind == "response_put":
            results.append(put_result(item.response_put))
        elif kind == "response_delete_range":
            results.append(delete_result(item.response_delete_range))
        else:
            results.append(txn_result(item.response_txn, revision))
    return TxnResult(response.succeeded, revision, results)
