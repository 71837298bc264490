"""The counters of the store's operations (``/v2/stats/store``).

Writes are counted in the log's order, and the counts are stored with the data. Reads are counted by each
process. Source: etcd 3.4.23 ``v2store/stats.go``.
"""

import struct
from typing import Any, Final, final

GET_SUCCESS: Final = 0
GET_FAIL: Final = 1
SET_SUCCESS: Final = 2
SET_FAIL: Final = 3
DELETE_SUCCESS: Final = 4
DELETE_FAIL: Final = 5
UPDATE_SUCCESS: Final = 6
UPDATE_FAIL: Final = 7
CREATE_SUCCESS: Final = 8
CREATE_FAIL: Final = 9
COMPARE_AND_SWAP_SUCCESS: Final = 10
COMPARE_AND_SWAP_FAIL: Final = 11
COMPARE_AND_DELETE_SUCCESS: Final = 12
COMPARE_AND_DELETE_FAIL: Final = 13
EXPIRE_COUNT: Final = 14

NAMES: Final = (
    "getsSuccess",
    "getsFail",
    "setsSuccess",
    "setsFail",
    "deleteSuccess",
    "deleteFail",
    "updateSuccess",
    "updateFail",
    "createSuccess",
    "createFail",
    "compareAndSwapSuccess",
    "compareAndSwapFail",
    "compareAndDeleteSuccess",
    "compareAndDeleteFail",
    "expireCount",
)
"""etcd's names of the counters above. The last field of the JSON is ``watchers``."""

_PACKED: Final = struct.Struct(">14Q")
NOTHING_DONE: Final = bytes(_PACKED.size)
"""The packed record for index 0 without writes."""


@final
class Stats:
    """The counters. ``recursive_reads`` counts the reads that listed a whole subtree."""

    __slots__ = ("counts", "recursive_reads")

    def __init__(self) -> None:
        self.counts: Final = [0] * len(NAMES)
        self.recursive_reads = 0

    def pack(self, index: int) -> bytes:
        """Return the record with the store's index and the counts of writes."""
        return _PACKED.pack(index, *self.counts[SET_SUCCESS:])

    def unpack(self, record: bytes) -> int:
        """Load the counts of writes from a record of ``pack``. Returns the index."""
        index, *counts = _PACKED.unpack(record)
        self.counts[SET_SUCCESS:] = counts
        return int(index)

    def fill(self, fields: dict[str, Any]) -> None:
        """Load the counts from etcd's JSON. Missing ones are 0."""
        self.counts[:] = [int(fields.get(name, 0)) for name in NAMES]

    def reads(self) -> dict[tuple[str, ...], float]:
        """Return the number of this process's reads by etcd's kinds, without zeros, for metrics."""
        plain = self.counts[GET_SUCCESS] + self.counts[GET_FAIL] - self.recursive_reads
        kinds = (("get", plain), ("getRecursive", self.recursive_reads))
        return {(kind,): total for kind, total in kinds if total}

    def writes(self) -> dict[tuple[str, ...], float]:
        """Return the number of writes by action, including failed ones, without zeros, for metrics."""
        counts = self.counts
        totals: dict[tuple[str, ...], float] = {
            (action,): counts[success] + counts[success + 1]
            for action, success in (
                ("set", SET_SUCCESS),
                ("delete", DELETE_SUCCESS),
                ("update", UPDATE_SUCCESS),
                ("create", CREATE_SUCCESS),
                ("compareAndSwap", COMPARE_AND_SWAP_SUCCESS),
                ("compareAndDelete", COMPARE_AND_DELETE_SUCCESS),
            )
        }
        return {labels: total for labels, total in totals.items() if total}

    def to_json(self, watchers: int) -> str:
        counts = "".join([f'"{name}":{count},' for name, count in zip(NAMES, self.counts, strict=True)])
        return f'{{{counts}"watchers":{watchers}}}'
