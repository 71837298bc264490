"""A pass over the history in steps, between which the store may write and commit."""

from bisect import bisect_left
from collections.abc import Iterator
from typing import Final, final

from kvorum.storage.mvcc.backend import Backend
from kvorum.storage.mvcc.scan import STEP_BYTES

_BATCH_RECORDS: Final = 256


@final
class HistoryPass:
    """Reads the revision tree in order. ``position`` is a lower bound of the revisions that are left."""

    __slots__ = ("_backend", "position")

    def __init__(self, backend: Backend) -> None:
        self._backend: Final = backend
        self.position = b""

    def step(self, end: bytes, count: int) -> Iterator[tuple[list[bytes], list[bytes]]]:
        """Yield up to ``count`` records before ``end`` as ``TableRecords.batches`` does, fewer if large.

        After the last one, ``position`` is ``end``.
        """
        backend, size = self._backend, 0
        for revisions, stored in backend.keys.batches(backend.txn, self.position, min(count, _BATCH_RECORDS)):
            taken = min(count, len(revisions) if revisions[-1] < end else bisect_left(revisions, end))
            if taken < len(revisions):
                if taken:
                    yield revisions[:taken], stored[:taken]
                self.position = min(revisions[taken], end)
                return
            yield revisions, stored
            self.position = revisions[-1] + b"\0"
            count -= taken
            for value in stored:
                size += len(value)
            if not count or size >= STEP_BYTES:
                return
        self.position = end
