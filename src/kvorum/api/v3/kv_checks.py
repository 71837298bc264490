"""Validation of KV requests before they are proposed. Each function returns the error or None.

The errors are returned, not raised, because these functions run for every request. Source: etcd
``server/etcdserver/api/v3rpc/key.go``.
"""

from bisect import bisect_right
from collections.abc import Callable
from itertools import accumulate
from typing import Any, Final

from kvorum import errors
from kvorum.errors import EtcdError
from kvorum.proto.rpc_pb2 import DeleteRangeRequest, PutRequest, RangeRequest
from kvorum.state.apply.txn import DELETE_RANGE, PUT, RANGE, TXN, Operation, ParsedTxn

_SORT_ORDERS = frozenset(RangeRequest.SortOrder.values())
_SORT_TARGETS = frozenset(RangeRequest.SortTarget.values())


def check_range(request: RangeRequest) -> EtcdError | None:
    """Check that a range has a key and a known sort order."""
    if not request.key:
        return errors.ERR_EMPTY_KEY()
    if request.sort_order not in _SORT_ORDERS or request.sort_target not in _SORT_TARGETS:
        return errors.ERR_INVALID_SORT_OPTION()
    return None


def check_put(request: PutRequest) -> EtcdError | None:
    """Check that a put has a key, and no value or lease if the present one is to be kept."""
    if not request.key:
        return errors.ERR_EMPTY_KEY()
    if request.ignore_value and request.value:
        return errors.ERR_VALUE_PROVIDED()
    if request.ignore_lease and request.lease:
        return errors.ERR_LEASE_PROVIDED()
    return None


def check_delete(request: DeleteRangeRequest) -> EtcdError | None:
    """Check that a delete has a key."""
    return None if request.key else errors.ERR_EMPTY_KEY()


def check_txn(opened: ParsedTxn, max_ops: int) -> EtcdError | None:
    """Check that a transaction isn't too long, its operations are valid, and no key is written twice.

    ``max_ops`` limits the sum of the operations along each path of nested transactions.
    """
    return _check_ops(opened, max_ops) or _check_overlaps(opened)


def _check_ops(opened: ParsedTxn, max_ops: int) -> EtcdError | None:
    used = max(len(opened.compares), len(opened.success), len(opened.failure))
    if used > max_ops:
        return errors.ERR_TOO_MANY_OPS()
    if not all(compare.key for compare in opened.compares):
        return errors.ERR_EMPTY_KEY()
    for kind, part in (*opened.success, *opened.failure):
        if kind == TXN:
            error = _check_ops(part, max_ops - used)
        else:
            check = _CHECKS.get(kind)
            error = errors.ERR_KEY_NOT_FOUND() if check is None else check(part)
        if error is not None:
            return error
    return None


_CHECKS: Final[dict[str | None, Callable[[Any], EtcdError | None]]] = {
    RANGE: check_range,
    PUT: check_put,
    DELETE_RANGE: check_delete,
}


class _OverlapError(Exception):
    """A transaction would write a key twice."""


class _Deletes:
    """The keys and ranges deleted by one branch of a transaction."""

    __slots__ = ("keys", "ranges")

    def __init__(self) -> None:
        self.keys: set[bytes] = set()
        self.ranges: list[tuple[bytes, bytes]] = []

    def add(self, request: DeleteRangeRequest) -> None:
        if not request.range_end:
            self.keys.add(request.key)
        elif request.key < request.range_end:
            # An end of "\0" deletes all keys from this one on. But etcd's interval tree takes it literally,
            # so that the range covers no key in this check.
            self.ranges.append((request.key, request.range_end))

    def update(self, other: "_Deletes") -> None:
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


def _check_overlaps(opened: ParsedTxn) -> EtcdError | None:
    try:
        _written(opened.success)
        _written(opened.failure)
    except _OverlapError:
        return errors.ERR_DUPLICATE_KEY()
    return None


def _written(operations: list[Operation]) -> tuple[set[bytes], _Deletes]:
    """Return the keys put and the ranges deleted by one branch, including nested transactions.

    Only one branch of a nested transaction runs, so both may write the same key. A delete of this level
    conflicts with any put at or below it. A delete of a nested transaction conflicts only with puts of this
    level.

    Raises:
        _OverlapError: a key would be written twice.
    """
    deletes = _Deletes()
    keys: list[bytes] = []
    nested: list[ParsedTxn] = []
    for kind, part in operations:
        if kind == PUT:
            keys.append(part.key)
        elif kind == DELETE_RANGE:
            deletes.add(part)
        elif kind == TXN:
            nested.append(part)
    puts: set[bytes] = set()
    for opened in nested:
        then_puts, then_deletes = _written(opened.success)
        else_puts, else_deletes = _written(opened.failure)
        below = then_puts | else_puts
        if below & puts or deletes.cover_any(below):
            raise _OverlapError
        puts |= below
        deletes.update(then_deletes)
        deletes.update(else_deletes)
    distinct = set(keys)
    if len(distinct) < len(keys) or distinct & puts or deletes.cover_any(distinct):
        raise _OverlapError
    return puts | distinct, deletes
