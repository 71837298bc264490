"""Estimates the response to a write, which can be refused for its size only before it is proposed.

The true size depends on the entries before it in the log, so even reading all values would not give it.
"""

from collections.abc import Iterator

from kvorum.state.apply.operations import DeleteOp, KvOp, PutOp, RangeOp, TxnOp
from kvorum.storage.mvcc.scan import STEP_BYTES
from kvorum.storage.mvcc.store import Store


def expected_bytes(store: Store, request: DeleteOp | TxnOp) -> int:
    """Take each key-value of a range to be as long as its first one, or as the store's average."""
    stored_bytes = store.backend.key_value_bytes
    average = stored_bytes // max(store.backend.count_records(), 1)
    total = sampled = sample = 0
    for read in _reads(request):
        end = None if read.range_end == b"\0" else read.range_end or read.key + b"\0"
        for first in store.index.keys(read.key, end, 1):
            count = store.index.count(read.key, end)
            if sampled < STEP_BYTES and not read.keys_only:
                sample = len(store.get(first) or b"")
                sampled += sample
            each = len(first) if read.keys_only else max(sample, average)
            total += min(each * (read.limit if 0 < read.limit < count else count), stored_bytes)
    return total


def _reads(request: DeleteOp | TxnOp) -> Iterator[RangeOp]:
    """Yield the ranges whose key-values the response may have, in any branch."""
    operations: list[KvOp] = [request]
    if isinstance(request, TxnOp):
        operations = [one for nested in request.with_nested() for one in nested.success + nested.failure]
    for one in operations:
        if isinstance(one, RangeOp) and not one.count_only:
            yield one
        elif isinstance(one, DeleteOp) and one.prev_kv:
            yield RangeOp(one.key, one.range_end)
        elif isinstance(one, PutOp) and one.prev_kv:
            yield RangeOp(one.key)
