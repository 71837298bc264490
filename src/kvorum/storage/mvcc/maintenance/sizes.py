"""Measures the records of each key in a range, in steps.

Between two steps, the walk keeps only its position. So it delays no compaction, and it continues after a
defragmentation or a snapshot. In return, the sizes are not those of one revision.
"""

from typing import Final, final

from kvorum.proto.space_pb2 import SizesResponse
from kvorum.storage.mvcc.revision import REVISION_BYTES, is_tombstone
from kvorum.storage.mvcc.store import Store

_STEP_RECORDS: Final = 500
"""Records in a step, which take about a millisecond."""
_STEP_BYTES: Final = 1024 * 1024


@final
class SizeWalk:
    """A walk over the keys from ``start`` to before ``end``. None is no end."""

    def __init__(self, store: Store, start: bytes, end: bytes | None) -> None:
        self._store: Final = store
        self._start = start
        self._end: Final = end
        self._begun = (b"", b"", 0, 0)
        """A key whose history is measured in part: the key, its last revision, its bytes and its versions."""
        self.is_done = False

    def step(self) -> SizesResponse:
        """Return the sizes of the next keys. The store must not be paused."""
        index, record = self._store.index, self._store.record
        keys, more = index.known_keys(self._start, self._end, _STEP_RECORDS, dead=True)
        currents: list[int] = []
        histories: list[int] = []
        versions: list[int] = []
        records_left, bytes_left = _STEP_RECORDS, _STEP_BYTES
        for key in keys:
            history = puts = 0
            if index.has_past(key):
                after, history, puts = self._begun[1:] if self._begun[0] == key else (b"", 0, 0)
                past = index.past_after(key, after, records_left)
                for at in range(0, len(past), REVISION_BYTES):
                    after = past[at : at + REVISION_BYTES]
                    size = len(record(after))
                    history, puts = history + size, puts + (not is_tombstone(after))
                    records_left, bytes_left = records_left - 1, bytes_left - size
                    if records_left <= 0 or bytes_left <= 0:
                        break
                if records_left <= 0 or bytes_left <= 0:
                    self._begun = (key, after, history, puts)
                    break
            head = index.get(key)
            size = 0 if head is None else len(record(head))
            currents.append(size)
            histories.append(history)
            versions.append(puts + (head is not None))
            records_left, bytes_left = records_left - 1, bytes_left - (size or len(key))
            if records_left <= 0 or bytes_left <= 0:
                break
        done = keys[: len(currents)]
        self.is_done = not more and len(done) == len(keys)
        if done:
            self._start = done[-1] + b"\0"
        return SizesResponse(keys=done, current_bytes=currents, history_bytes=histories, versions=versions)
