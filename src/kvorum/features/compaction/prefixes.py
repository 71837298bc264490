"""Finds the prefix whose live keys take the most space, from a sample, so that it needs little memory."""

import re
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Final

from kvorum.storage.mvcc.backend import BBOLT_RECORD_BYTES
from kvorum.storage.mvcc.scan import FETCHED_AT_ONCE, fetch_batch
from kvorum.storage.mvcc.store import Store

_LONGEST_PREFIX_BYTES: Final = 64
_SEGMENT: Final = re.compile(rb".[^/:]*[/:]?", re.DOTALL)


async def largest_prefix(
    store: Store, precision_bytes: int, wait_for_turn: Callable[[], Awaitable[None]]
) -> tuple[bytes, int]:
    """Return the largest prefix and about its size. A longer one is preferred if it holds most of that."""
    sample: Counter[bytes] = Counter()
    start, unsampled_bytes = b"", 0
    await wait_for_turn()
    while keys := store.index.keys(start, None, FETCHED_AT_ONCE):
        for key, kv in zip(keys, fetch_batch(store, store.index.revisions(keys)), strict=False):
            start = key + b"\0"
            unsampled_bytes += len(kv) + BBOLT_RECORD_BYTES
            if unsampled_bytes >= precision_bytes:
                sample[key[:_LONGEST_PREFIX_BYTES]] += unsampled_bytes
                unsampled_bytes = 0
        await wait_for_turn()
    prefix, prefix_bytes = b"", 0
    while True:
        longer: Counter[bytes] = Counter()
        for key, size in sample.items():
            if key.startswith(prefix) and (segment := _SEGMENT.match(key, len(prefix))):
                longer[key[: segment.end()]] += size
        if 2 * max(longer.values(), default=0) <= prefix_bytes:
            return prefix, prefix_bytes
        ((prefix, prefix_bytes),) = longer.most_common(1)
        await wait_for_turn()
