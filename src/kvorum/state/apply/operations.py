"""The typed requests of the KV service, which all checks, permissions and execution work on.

They have the fields of etcd's messages under the same names. Reading a field of a protobuf message takes
about as long as the operation on the key, so a request is converted once (``decode.py``).
"""

from collections.abc import Iterator
from typing import Final, final

from kvorum.proto.parsed_request import ParsedRequest
from kvorum.state.apply.alarms import KEY_OVERHEAD_BYTES

MANY_KEYS: Final = 8
"""A write that may return this many key-values needs space for its response before it is proposed."""

_OPERATION_MEMORY_BYTES: Final = 400
"""What a decoded operation needs, at most. In a request it may have seven bytes."""


class KvOp(ParsedRequest):
    """A request, or an operation of a transaction. An object of this class itself is an empty RequestOp."""

    __slots__ = ()


@final
class RangeOp(KvOp):
    __slots__ = (
        "count_only",
        "is_bounded",
        "key",
        "keys_only",
        "limit",
        "max_create_revision",
        "max_mod_revision",
        "min_create_revision",
        "min_mod_revision",
        "range_end",
        "revision",
        "serializable",
        "sort_order",
        "sort_target",
    )

    def __init__(
        self,
        key: bytes,
        range_end: bytes = b"",
        limit: int = 0,
        revision: int = 0,
        serializable: bool = False,
        *,
        sort_order: int = 0,
        sort_target: int = 0,
        keys_only: bool = False,
        count_only: bool = False,
        min_mod_revision: int = 0,
        max_mod_revision: int = 0,
        min_create_revision: int = 0,
        max_create_revision: int = 0,
    ) -> None:
        self.key = key
        self.range_end: Final = range_end
        self.limit = limit
        self.revision = revision
        self.serializable: Final = serializable
        self.sort_order = sort_order
        self.sort_target = sort_target
        self.keys_only: Final = keys_only
        self.count_only: Final = count_only
        self.min_mod_revision: Final = min_mod_revision
        self.max_mod_revision: Final = max_mod_revision
        self.min_create_revision: Final = min_create_revision
        self.max_create_revision: Final = max_create_revision
        self.is_bounded: Final = (
            min_mod_revision or max_mod_revision or min_create_revision or max_create_revision
        ) != 0


@final
class PutOp(KvOp):
    """A PutRequest. ``cost_bytes`` is how much it may grow the database (etcd ``costPut``)."""

    __slots__ = ("cost_bytes", "ignore_lease", "ignore_value", "key", "lease", "prev_kv", "value")

    def __init__(
        self,
        key: bytes,
        value: bytes,
        lease: int = 0,
        prev_kv: bool = False,
        ignore_value: bool = False,
        ignore_lease: bool = False,
    ) -> None:
        self.key: Final = key
        self.value: Final = value
        self.lease: Final = lease
        self.prev_kv: Final = prev_kv
        self.ignore_value: Final = ignore_value
        self.ignore_lease: Final = ignore_lease
        self.cost_bytes: Final = KEY_OVERHEAD_BYTES + len(key) + len(value)


@final
class DeleteOp(KvOp):
    __slots__ = ("key", "prev_kv", "range_end")

    def __init__(self, key: bytes, range_end: bytes = b"", prev_kv: bool = False) -> None:
        self.key: Final = key
        self.range_end: Final = range_end
        self.prev_kv: Final = prev_kv


@final
class Condition:
    """A Compare. Its operand is ``value`` if the target is the value, and ``number`` otherwise."""

    __slots__ = ("key", "number", "range_end", "result", "target", "value")

    def __init__(
        self, key: bytes, range_end: bytes, target: int, result: int, number: int, value: bytes
    ) -> None:
        self.key: Final = key
        self.range_end: Final = range_end
        self.target: Final = target
        self.result: Final = result
        self.number: Final = number
        self.value: Final = value


@final
class TxnOp(KvOp):
    """A TxnRequest, with what follows from its operations and from those of nested transactions.

    Attributes:
        cost_bytes: how much the larger branch may grow the database; 0 if there is no put (etcd ``costTxn``,
            which counts nested transactions since 3.5.33, 3.6.14 and 3.7.1).
        writes: the number of puts and deletes in all branches.
        returned: the most key-values that all branches return. A range without a limit counts as MANY_KEYS.
        is_read_only: both branches contain only ranges, so the transaction needs no log entry. As in etcd,
            a nested transaction always counts as a write.
        serializable: it is read-only, and the client has asked for serializable ranges. One that only
            compares is linearizable. In etcd it is not, so an isolated member may answer it.
    """

    __slots__ = (
        "compares",
        "cost_bytes",
        "failure",
        "is_read_only",
        "returned",
        "serializable",
        "success",
        "writes",
    )

    def __init__(self, compares: list[Condition], success: list[KvOp], failure: list[KvOp]) -> None:
        self.compares: Final = compares
        self.success: Final = success
        self.failure: Final = failure
        self.cost_bytes = 0
        self.writes = self.returned = 0
        self.is_read_only = True
        self.serializable = len(success) + len(failure) > 0
        self._add(success)
        self._add(failure)

    def _add(self, branch: list[KvOp]) -> None:
        cost = 0
        for operation in branch:
            if isinstance(operation, RangeOp):
                self.serializable = self.serializable and operation.serializable
                if not operation.range_end:
                    self.returned += 1
                else:
                    self.returned += operation.limit if operation.limit > 0 else MANY_KEYS
                continue
            self.is_read_only = self.serializable = False
            self.writes += 1
            if isinstance(operation, PutOp):
                cost += operation.cost_bytes
                if operation.prev_kv:
                    self.returned += 1
            elif isinstance(operation, TxnOp):
                cost += operation.cost_bytes
                self.writes += operation.writes - 1
                self.returned += operation.returned
            elif isinstance(operation, DeleteOp) and operation.prev_kv:
                self.returned += MANY_KEYS if operation.range_end else 1
        self.cost_bytes = max(self.cost_bytes, cost)

    @property
    def memory_bytes(self) -> int:
        """Roughly the memory of this object, without its keys and values and without nested transactions."""
        return _OPERATION_MEMORY_BYTES * (len(self.compares) + len(self.success) + len(self.failure))

    def with_nested(self) -> Iterator[TxnOp]:
        """Yield this transaction and all transactions nested in its branches, the outermost first."""
        waiting = [self]
        while waiting:
            transaction = waiting.pop()
            yield transaction
            waiting += [one for one in transaction.success + transaction.failure if isinstance(one, TxnOp)]
