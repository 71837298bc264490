"""Decodes the most frequent KV requests in one pass over their bytes, without protobuf.

These functions accept only the bytes that protobuf itself would write: known fields, each once and in the
order of their numbers, with the shortest varints, and no empty or zero field outside a oneof. Only such bytes
may enter the log as they are, because etcd reads some others differently. For etcd 3.6, a ``range_end`` that
is present but empty means all keys from the first one on.

For all other bytes they return None, and ``decode.py`` lets protobuf parse them. Both give the same types,
and ``tests/state/apply/test_decode.py`` compares their results.
"""

from typing import Final

from kvorum.state.apply.operations import Condition, DeleteOp, KvOp, PutOp, RangeOp, TxnOp

MAX_OPERATIONS: Final = 16
"""The most compares and operations of a transaction that is decoded here."""

# Tags: a field's number, then three bits for its wire type.
_KEY: Final = 0x0A
_VALUE: Final = 0x12
_LEASE: Final = 0x18
_PUT_PREV_KV: Final = 0x20
_RANGE_END: Final = 0x12
_LIMIT: Final = 0x18
_REVISION: Final = 0x20
_SERIALIZABLE: Final = 0x38
_DELETE_PREV_KV: Final = 0x18
_RESULT: Final = 0x08
_TARGET: Final = 0x10
_COMPARED_KEY: Final = 0x1A
_FIRST_OPERAND: Final = 0x20
_COMPARED_VALUE: Final = 0x3A
_COMPARE: Final = 0x0A
_SUCCESS: Final = 0x12
_FAILURE: Final = 0x1A
_REQUEST_RANGE: Final = 0x0A
_REQUEST_PUT: Final = 0x12
_REQUEST_DELETE: Final = 0x1A

# Values of Compare.CompareResult and Compare.CompareTarget.
_LAST_RESULT: Final = 3
_VALUE_TARGET: Final = 3
_LAST_TARGET: Final = 4

_NOWHERE: Final = 1 << 40
"""An offset behind the end of any request."""


def _content(data: bytes, at: int, end: int) -> tuple[int, int]:
    """Return where the content of the delimited field at ``at`` starts and stops. It may exceed ``end``.

    An empty field is nowhere, and so is one whose length has more bytes than it needs.
    """
    if at + 1 < end:
        size = data[at + 1]
        if size < 0x80:
            if size:
                return at + 2, at + 2 + size
        elif at + 3 < end:
            size += (data[at + 2] << 7) - 0x80
            if size < 0x4000:
                if size >= 0x80:
                    return at + 3, at + 3 + size
            elif 0 < data[at + 3] < 0x80:
                return at + 4, at + 4 + size + (data[at + 3] << 14) - 0x4000
    return _NOWHERE, _NOWHERE


def _number(data: bytes, at: int, end: int) -> tuple[int, int]:
    """Return the number in the field at ``at``, and where the field stops.

    It stops nowhere unless the number is positive, and has no more bytes than it needs.
    """
    value = shift = 0
    at += 1
    while at < end and shift < 63:
        byte = data[at]
        value |= (byte & 0x7F) << shift
        at += 1
        if byte < 0x80:
            return value, at if byte else _NOWHERE
        shift += 7
    return 0, _NOWHERE


def _is_last_flag(data: bytes, at: int, end: int, tag: int) -> bool:
    """Return whether ``data[at:end]`` is the field with this tag and the value true."""
    return at + 2 == end and data[at] == tag and data[at + 1] == 1


def read_put(data: bytes, at: int, end: int) -> PutOp | None:
    """Decode the PutRequest in ``data[at:end]``, unless it keeps the key's value or lease."""
    start, stop = _content(data, at, end)
    if not start < stop <= end or data[at] != _KEY:
        return None
    key, value, lease = data[start:stop], b"", 0
    if stop < end and data[stop] == _VALUE:
        start, stop = _content(data, stop, end)
        value = data[start:stop]
    if stop < end and data[stop] == _LEASE:
        lease, stop = _number(data, stop, end)
    if stop == end or _is_last_flag(data, stop, end, _PUT_PREV_KV):
        return PutOp(key, value, lease, stop < end)
    return None


def read_range(data: bytes, at: int, end: int) -> RangeOp | None:
    """Decode the RangeRequest in ``data[at:end]``, unless it sorts or filters."""
    start, stop = _content(data, at, end)
    if not start < stop <= end or data[at] != _KEY:
        return None
    key = data[start:stop]
    if stop == end:
        return RangeOp(key)
    range_end, limit, revision = b"", 0, 0
    if data[stop] == _RANGE_END:
        start, stop = _content(data, stop, end)
        range_end = data[start:stop]
    if stop < end and data[stop] == _LIMIT:
        limit, stop = _number(data, stop, end)
    if stop < end and data[stop] == _REVISION:
        revision, stop = _number(data, stop, end)
    if stop == end or _is_last_flag(data, stop, end, _SERIALIZABLE):
        return RangeOp(key, range_end, limit, revision, stop < end)
    return None


def read_delete(data: bytes, at: int, end: int) -> DeleteOp | None:
    start, stop = _content(data, at, end)
    if not start < stop <= end or data[at] != _KEY:
        return None
    key, range_end = data[start:stop], b""
    if stop < end and data[stop] == _RANGE_END:
        start, stop = _content(data, stop, end)
        range_end = data[start:stop]
    if stop == end or _is_last_flag(data, stop, end, _DELETE_PREV_KV):
        return DeleteOp(key, range_end, stop < end)
    return None


def _read_compare(data: bytes, at: int, end: int) -> Condition | None:
    result = target = number = 0
    if at + 1 < end and data[at] == _RESULT and data[at + 1]:
        result = data[at + 1]
        at += 2
    if at + 1 < end and data[at] == _TARGET and data[at + 1]:
        target = data[at + 1]
        at += 2
    start, stop = _content(data, at, end)
    if not start < stop <= end or data[at] != _COMPARED_KEY or result > _LAST_RESULT or target > _LAST_TARGET:
        return None
    key, value = data[start:stop], b""
    operand = _COMPARED_VALUE if target == _VALUE_TARGET else _FIRST_OPERAND + (target << 3)
    if stop + 1 < end and data[stop] == operand:
        if not data[stop + 1]:  # a member of a oneof is written even if it is empty or zero
            stop += 2
        elif target == _VALUE_TARGET:
            start, stop = _content(data, stop, end)
            value = data[start:stop]
        else:
            number, stop = _number(data, stop, end)
    return Condition(key, b"", target, result, number, value) if stop == end else None


def _read_operation(data: bytes, at: int, end: int) -> KvOp | None:
    start, stop = _content(data, at, end)
    if stop != end:
        return None
    if data[at] == _REQUEST_RANGE:
        return read_range(data, start, end)
    if data[at] == _REQUEST_PUT:
        return read_put(data, start, end)
    return read_delete(data, start, end) if data[at] == _REQUEST_DELETE else None


def read_txn(data: bytes) -> TxnOp | None:
    """Decode a TxnRequest that has few operations, no nested transaction and no compare over a range."""
    compares: list[Condition] = []
    success: list[KvOp] = []
    failure: list[KvOp] = []
    at, end = 0, len(data)
    last_tag = count = 0
    while at < end:
        tag = data[at]
        start, at = _content(data, at, end)
        count += 1
        if at > end or tag < last_tag or count > MAX_OPERATIONS:
            return None
        last_tag = tag
        if tag == _COMPARE:
            compare = _read_compare(data, start, at)
            if compare is None:
                return None
            compares.append(compare)
        else:
            operation = _read_operation(data, start, at) if tag in (_SUCCESS, _FAILURE) else None
            if operation is None:
                return None
            (success if tag == _SUCCESS else failure).append(operation)
    return TxnOp(compares, success, failure)
