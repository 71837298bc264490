"""Converts protobuf's messages and log entries to typed requests (``operations.py``).

The member whose client waits passes its own request as ``proposed``, so that it decodes nothing twice.
"""

import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from google.protobuf.message import DecodeError, Message

from kvorum import errors
from kvorum.base import limits
from kvorum.base.steps import Steps
from kvorum.proto.elements import takes_long_to_parse
from kvorum.proto.go_messages import fields_before_unknown, parse_from_go
from kvorum.proto.rpc_pb2 import Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest
from kvorum.state.apply.operations import Condition, DeleteOp, KvOp, PutOp, RangeOp, TxnOp
from kvorum.state.apply.quick_decode import read_delete, read_put, read_txn

_STEP_WORK: Final = 256
"""The operations that one step decodes, if they have short values."""
_BYTES_PER_OPERATION: Final = 4096
_DISCARDED_LEVELS: Final = 16
"""Nested transactions that one call of ``DiscardUnknownFields`` certainly reaches."""
_NUMBER_FIELDS: Final[dict[int, str]] = {
    Compare.VERSION: "version",
    Compare.CREATE: "create_revision",
    Compare.MOD: "mod_revision",
    Compare.LEASE: "lease",
}

# Field numbers of TxnRequest, and of the transaction in RequestOp.
_COMPARE_FIELD: Final = 1
_SUCCESS_FIELD: Final = 2
_NESTED_TXN_FIELD: Final = 4


def range_of(r: RangeRequest) -> RangeOp:
    return RangeOp(
        r.key,
        r.range_end,
        r.limit,
        r.revision,
        r.serializable,
        sort_order=r.sort_order,
        sort_target=r.sort_target,
        keys_only=r.keys_only,
        count_only=r.count_only,
        min_mod_revision=r.min_mod_revision,
        max_mod_revision=r.max_mod_revision,
        min_create_revision=r.min_create_revision,
        max_create_revision=r.max_create_revision,
    )


def put_of(r: PutRequest) -> PutOp:
    return PutOp(r.key, r.value, r.lease, r.prev_kv, r.ignore_value, r.ignore_lease)


def delete_of(r: DeleteRangeRequest) -> DeleteOp:
    return DeleteOp(r.key, r.range_end, r.prev_kv)


def condition_of(r: Compare) -> Condition:
    """Convert a Compare. As in etcd, an operand that does not belong to the target is ignored."""
    field = _NUMBER_FIELDS.get(r.target)
    value = r.value if r.target == Compare.VALUE else b""
    return Condition(r.key, r.range_end, r.target, r.result, getattr(r, field) if field else 0, value)


def txn_of(request: TxnRequest, max_total: int = sys.maxsize) -> TxnOp:
    """Convert a TxnRequest.

    It discards the unknown fields of deeply nested transactions. protobuf's own function stops at 64 levels
    of messages, and members of etcd may panic at such fields.

    Raises:
        EtcdError: ERR_TOO_MANY_OPS: it has more than ``max_total`` compares and operations, including nested
            ones.
    """
    return _txn_of(request, [max_total], 0)


def _txn_of(request: TxnRequest, left: list[int], depth: int) -> TxnOp:
    """Convert a TxnRequest; ``left`` holds the number of compares and operations that are still allowed."""
    left[0] -= len(request.compare) + len(request.success) + len(request.failure)
    if left[0] < 0:
        raise errors.ERR_TOO_MANY_OPS
    if depth and not depth % _DISCARDED_LEVELS:
        request.DiscardUnknownFields()
    compares = [condition_of(compare) for compare in request.compare]
    return TxnOp(compares, _branch_of(request.success, left, depth), _branch_of(request.failure, left, depth))


def _branch_of(ops: Sequence[RequestOp], left: list[int], depth: int) -> list[KvOp]:
    branch: list[KvOp] = []
    for op in ops:
        kind = op.WhichOneof("request")
        if kind == "request_range":
            branch.append(range_of(op.request_range))
        elif kind == "request_put":
            branch.append(put_of(op.request_put))
        elif kind == "request_delete_range":
            branch.append(delete_of(op.request_delete_range))
        else:
            branch.append(KvOp() if kind is None else _txn_of(op.request_txn, left, depth + 1))
    return branch


# --- log entries ------------------------------------------------------------------------------------------


def put_of_entry(body: bytes, proposed: object) -> PutOp:
    """Return the put of an entry. Raises DecodeError."""
    if isinstance(proposed, PutOp):
        return proposed
    return read_put(body, 0, len(body)) or put_of(parse_from_go(PutRequest, body))


def delete_of_entry(body: bytes, proposed: object) -> DeleteOp:
    """Return the delete of an entry. Raises DecodeError."""
    if isinstance(proposed, DeleteOp):
        return proposed
    return read_delete(body, 0, len(body)) or delete_of(parse_from_go(DeleteRangeRequest, body))


def txn_of_entry(body: bytes, proposed: object) -> TxnOp | Steps[TxnOp]:
    """Return the transaction of an entry, or the steps that decode it. They raise DecodeError.

    ``proposed`` may also be the client's request in bytes. The entry has the same effect, but may have
    another response (``older_members.py``).
    """
    if isinstance(proposed, TxnOp):
        return proposed
    data = proposed if isinstance(proposed, bytes) else body
    return read_txn(data) or decode_txn(data)


def decode_txn(body: bytes) -> Steps[TxnOp]:
    """Decode a serialized TxnRequest with any depth of nested transactions.

    Protobuf's own parser refuses messages with more than 100 levels, but members of etcd accept them. The
    same holds for some unknown fields (``go_messages.py``). They also accept 200,000 operations, so such
    a request is decoded in steps.

    Raises:
        DecodeError: the bytes are not a TxnRequest.
    """
    if not takes_long_to_parse(body, TxnRequest, limits.MAX_REQUEST_ELEMENTS):
        with suppress(DecodeError):
            return txn_of(TxnRequest.FromString(body))
    return (yield from _decode_in_steps(body))


def _decode_in_steps(body: bytes) -> Steps[TxnOp]:
    """Read one level at a time. Then build the transactions, each after those that it contains."""
    root = [KvOp()]
    waiting: list[tuple[list[KvOp], int, bytes]] = [(root, 0, body)]
    levels: list[tuple[list[KvOp], int, list[Condition], list[KvOp], list[KvOp]]] = []
    work = 0
    while waiting:
        parent, place, data = waiting.pop()
        compares: list[Condition] = []
        success: list[KvOp] = []
        failure: list[KvOp] = []
        levels.append((parent, place, compares, success, failure))
        for number, content in _submessages(TxnRequest, data):
            work += 1 + len(content) // _BYTES_PER_OPERATION
            if work >= _STEP_WORK:
                work = 0
                yield
            if number == _COMPARE_FIELD:
                compares.append(condition_of(parse_from_go(Compare, content)))
                continue
            branch = success if number == _SUCCESS_FIELD else failure
            requests = list(_submessages(RequestOp, content))
            if requests and requests[-1][0] == _NESTED_TXN_FIELD:  # in a oneof, the last field wins
                waiting.append((branch, len(branch), requests[-1][1]))
                branch.append(KvOp())
            else:
                branch += _branch_of([parse_from_go(RequestOp, content)], [sys.maxsize], 0)
    while levels:
        parent, place, compares, success, failure = levels.pop()
        parent[place] = TxnOp(compares, success, failure)
        if not (len(levels) + 1) % _STEP_WORK:
            yield
    assert isinstance(root[0], TxnOp)
    return root[0]


def _submessages(kind: type[Message], data: bytes) -> Iterator[tuple[int, bytes]]:
    for number, content in fields_before_unknown(kind.DESCRIPTOR, data):
        if isinstance(content, bytes):
            yield number, content
