"""Estimates how much the compares and ranges of a write transaction read, before it is proposed.

All other writes wait for such a transaction. The unit is a key with a short value. Values in the response
need no estimate, because its size has a limit. Values that are read and not returned count by their size.
"""

from functools import cached_property
from typing import Final, final

from kvorum.apply.range import is_bounded, is_by_key
from kvorum.apply.txn import RANGE, ParsedTxn, needs_values
from kvorum.mvcc.scan import CHANGES_WORTH_COUNTING
from kvorum.mvcc.store import ReadView
from kvorum.proto.rpc_pb2 import Compare, RangeRequest

_BYTES_PER_READ: Final = 32 * 1024
"""Copying this many bytes from the database takes as long as reading a key with a short value."""


@final
class ReadCosts:
    """The estimates for one view of the store. No value is longer than ``max_request_bytes``."""

    def __init__(self, view: ReadView, max_request_bytes: int) -> None:
        self._view: Final = view
        self._max_request_bytes: Final = max_request_bytes

    def of_txn(self, outermost: ParsedTxn) -> int:
        """Return the cost of the compares and ranges of all branches."""
        cost = 0
        for transaction in outermost.with_nested():
            cost += sum(map(self._of_compare, transaction.compares))
            for kind, part in (*transaction.success, *transaction.failure):
                if kind == RANGE:
                    cost += self._of_range(part)
        return cost

    def _of_compare(self, compare: Compare) -> int:
        if not compare.range_end:
            return 1
        keys = self._view.estimate_count(compare.key, compare.range_end)
        return self._with_values(keys) if needs_values(compare) else keys

    def _of_range(self, r: RangeRequest) -> int:
        if not r.range_end:
            return 1
        if r.revision > 0:
            # Even a page needs the count of that time: it visits deleted keys too, or reads later changes.
            keys = self._view.estimate_count(r.key, r.range_end, with_deleted=True)
            return self._with_values(keys + CHANGES_WORTH_COUNTING)
        if r.count_only:
            return 0
        keys = self._view.estimate_count(r.key, r.range_end)
        if r.limit > 0 and is_by_key(r) and not is_bounded(r):
            keys = min(r.limit, keys)
        return self._with_values(keys) if r.keys_only or r.sort_target == RangeRequest.VALUE else keys

    def _with_values(self, keys: int) -> int:
        """Return the cost of keys whose values are read. The index does not have their sizes."""
        return keys + min(keys * self._max_request_bytes, self._stored_bytes) // _BYTES_PER_READ

    @cached_property
    def _stored_bytes(self) -> int:
        return self._view.size_in_use
