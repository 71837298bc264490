"""Validation of KV requests, before they are read or proposed. Each function raises EtcdError.

Source: etcd ``server/etcdserver/api/v3rpc/key.go``.
"""

from bisect import bisect_right
from itertools import accumulate
from typing import Final

from kvorum import errors
from kvorum.proto.rpc_pb2 import RangeRequest
from kvorum.state.apply.operations import DeleteOp, KvOp, PutOp, RangeOp, TxnOp

_SORT_ORDERS: Final = frozenset(RangeRequest.SortOrder.values())
_SORT_TARGETS: Final = frozenset(RangeRequest.SortTarget.values())
_OPEN_END: Final = b"\0"
"""The range end that stands for all keys from the first one on."""


def check_range(request: RangeOp) -> None:
    if not request.key:
        raise errors.ERR_EMPTY_KEY
    order, target = request.sort_order, request.sort_target
    if (order or target) and (order not in _SORT_ORDERS or target not in _SORT_TARGETS):
        raise errors.ERR_INVALID_SORT_OPTION


def check_put(request: PutOp) -> None:
    """Check that a put has a key, and no value or lease if the present one is to be kept."""
    if not request.key:
        raise errors.ERR_EMPTY_KEY
    if request.ignore_value and request.value:
        raise errors.ERR_VALUE_PROVIDED
    if request.ignore_lease and request.lease:
        raise errors.ERR_LEASE_PROVIDED


def check_delete(request: DeleteOp) -> None:
    if not request.key:
        raise errors.ERR_EMPTY_KEY


def check_txn(request: TxnOp, max_ops: int) -> int:
    """Check that a transaction isn't too long, its operations are valid, and no key is written twice.

    ``max_ops`` limits the sum of the operations along each path of nested transactions. Returns the number
    of puts with ``ignore_value``, in all branches.
    """
    kept_values = _check_ops(request, max_ops)
    if request.writes > 1:
        _written(request.success)
        _written(request.failure)
    return kept_values


def _check_ops(request: TxnOp, max_ops: int) -> int:
    used = max(len(request.success), len(request.failure))
    used = max(used, len(request.compares))
    if used > max_ops:
        raise errors.ERR_TOO_MANY_OPS
    for compare in request.compares:
        if not compare.key:
            raise errors.ERR_EMPTY_KEY
    kept_values = 0
    for operation in request.success + request.failure if request.failure else request.success:
        if isinstance(operation, RangeOp):
            check_range(operation)
        elif isinstance(operation, PutOp):
            check_put(operation)
            kept_values += operation.ignore_value
        elif isinstance(operation, DeleteOp):
            check_delete(operation)
        elif isinstance(operation, TxnOp):
            kept_values += _check_ops(operation, max_ops - used)
        else:
            raise errors.ERR_KEY_NOT_FOUND
    return kept_values


def refuse_lost_keys(request: TxnOp, deleted_from: bytes = b"") -> bytes:
    """Refuse a transaction if a put in it may keep the value or lease of a key that it has deleted.

    Members of etcd would panic. A delete without an end is the only one that may precede a put of its keys.
    Which branches run is known only when the transaction is applied.

    Returns the first key of such deletes; empty if there is none.
    """
    found = []
    for branch in (request.success, request.failure):
        first = deleted_from
        for one in branch:
            if isinstance(one, TxnOp):
                first = refuse_lost_keys(one, first)
            elif isinstance(one, DeleteOp) and one.range_end == _OPEN_END:
                first = min(first or one.key, one.key)
            elif isinstance(one, PutOp) and (one.ignore_value or one.ignore_lease) and b"" < first <= one.key:
                raise errors.ERR_KEY_NOT_FOUND
        found.append(first)
    return min(filter(None, found), default=b"")


class _Deletes:
    """The keys and ranges deleted by one branch of a transaction."""

    __slots__ = ("keys", "ranges")

    def __init__(self) -> None:
        self.keys: set[bytes] = set()
        self.ranges: list[tuple[bytes, bytes]] = []

    def add(self, request: DeleteOp) -> None:
        if not request.range_end:
            self.keys.add(request.key)
        elif request.key < request.range_end:
            # An end of "\0" deletes all keys from this one on. But etcd's interval tree takes it literally,
            # so that the range covers no key in this check.
            self.ranges.append((request.key, request.range_end))

    def update(self, other: _Deletes) -> None:
        self.keys |= other.keys
        self.ranges += other.ranges

    def cover_any(self, keys: set[bytes]) -> bool:
        """Return whether any of the keys is deleted. The cost is dominated by sorting the ranges."""
        if not keys.isdisjoint(self.keys):
            return True
        if not keys or not self.ranges:
            return False
        self.ranges.sort()
        starts = [start for start, _ in self.ranges]
        # The largest end of all ranges up to each one. A key is covered if it is below that end.
        ends = [*accumulate((end for _, end in self.ranges), max)]
        return any((at := bisect_right(starts, key)) and key < ends[at - 1] for key in keys)


def _written(operations: list[KvOp]) -> tuple[set[bytes], _Deletes]:
    """Return the keys put and the ranges deleted by one branch, including nested transactions.

    Only one branch of a nested transaction runs, so both may write the same key. A delete of this level
    conflicts with any put at or below it. A delete of a nested transaction conflicts only with puts of this
    level.

    Raises:
        EtcdError: ERR_DUPLICATE_KEY: a key would be written twice.
    """
    deletes = _Deletes()
    keys: list[bytes] = []
    nested: list[TxnOp] = []
    for part in operations:
        if isinstance(part, PutOp):
            keys.append(part.key)
        elif isinstance(part, DeleteOp):
            deletes.add(part)
        elif isinstance(part, TxnOp):
            nested.append(part)
    puts: set[bytes] = set()
    for opened in nested:
        then_puts, then_deletes = _written(opened.success)
        else_puts, else_deletes = _written(opened.failure)
        below = then_puts | else_puts
        if below & puts or deletes.cover_any(below):
            raise errors.ERR_DUPLICATE_KEY
        puts |= below
        deletes.update(then_deletes)
        deletes.update(else_deletes)
    distinct = set(keys)
    if len(distinct) < len(keys) or distinct & puts or deletes.cover_any(distinct):
        raise errors.ERR_DUPLICATE_KEY
    return puts | distinct, deletes
