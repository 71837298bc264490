"""The changes that make keys as they were. ``diagnosis/key_changes.py`` writes them.

Old and present keys are two sorted streams, and the changes wait in a temporary file. So the memory does not
grow with the number of keys, and a compaction after the preview does no harm.
"""

import struct
import tempfile
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import IO, Final, final

from kvorum.client import KeyRange, KeyValue
from kvorum.diagnosis.key_changes import KINDS, ChangeWriter, Difference, difference
from kvorum.diagnosis.scan import scan
from kvorum.diagnosis.txn_limits import txn_limits
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.ctl.client import Client

_SAMPLES: Final = 10
"""Keys of each kind that a person is shown."""
_MEMORY_BYTES: Final = 4 << 20
"""Changes up to this size need no temporary file."""
_RECORD: Final = struct.Struct("<BIIqqq")


@final
class Differences:
    """A list of any length. Add all changes before reading them."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file: Final = file
        self.counts: Final = Counter[str]()
        self.samples: Final = defaultdict[str, list[Difference]](list)
        """The first changes of each kind, without values."""
        self.leased = 0
        """Number of changes to keys that have a lease, or get one."""

    def add(self, change: Difference) -> None:
        """Append a change. Raises CtlError if the temporary file cannot grow."""
        kind, key, value, lease, seen_revision, seen_lease = change[:6]
        head = _RECORD.pack(KINDS.index(kind), len(key), len(value), lease, seen_revision, seen_lease)
        try:
            self._file.write(head + key + value)
        except OSError as error:
            problem = f"cannot write a temporary file: {(error.strerror or str(error)).lower()}"
            raise CtlError(EXIT_ERROR, f"{problem}; set TMPDIR to a directory with more space") from None
        self.counts[kind] += 1
        self.leased += bool(lease or seen_lease)
        if self.counts[kind] <= _SAMPLES:
            self.samples[kind].append(change._replace(value=b""))

    def __len__(self) -> int:
        return self.counts.total()

    def __iter__(self) -> Iterator[Difference]:
        read = self._file.read
        self._file.seek(0)
        while head := read(_RECORD.size):
            kind, key_bytes, value_bytes, lease, revision, seen_lease = _RECORD.unpack(head)
            yield Difference(KINDS[kind], read(key_bytes), read(value_bytes), lease, revision, seen_lease)


@contextmanager
def temporary_differences() -> Iterator[Differences]:
    """Yield an empty list. Other users cannot read its file, which ends with the process."""
    with tempfile.SpooledTemporaryFile(_MEMORY_BYTES) as file:
        yield Differences(file)


def differences(old: Iterator[KeyValue], present: Iterator[KeyValue]) -> Iterator[Difference]:
    """Yield the changes that turn the present keys into the old ones. Both are in the order of their keys."""
    was, now = next(old, None), next(present, None)
    while was or now:
        key = min(kv.key for kv in (was, now) if kv)
        left, right = (kv if kv and kv.key == key else None for kv in (was, now))
        if change := difference(left, right):
            yield change
        was, now = next(old, None) if left else was, next(present, None) if right else now


@final
class Revert:
    """Fills ``planned`` with changes, and writes them. Keys that stay as they are go to ``skipped``.

    Args:
        client: The connections to the cluster.
        planned: An empty list.
        skipped: An empty list.
        request_bytes: The client's own limit for a request, or 0.
        restores_expired: Whether a missing key whose lease is gone is written without a lease.
    """

    def __init__(
        self,
        client: Client,
        planned: Differences,
        skipped: Differences,
        request_bytes: int,
        restores_expired: bool,
    ) -> None:
        self._client: Final = client
        self._etcd: Final = client.for_recipes()
        self.planned: Final = planned
        self.skipped: Final = skipped
        operations, most_bytes = client.run(txn_limits(self._etcd))
        most_bytes = min(most_bytes, request_bytes or most_bytes)
        self.writer: Final = ChangeWriter(self._etcd, operations, most_bytes, skipped.add, restores_expired)

    @property
    def reverted(self) -> int:
        """The number of planned keys that are now as they were."""
        return self.writer.written + self.writer.found

    def read(self, keys: KeyRange, revision: int, progress: ProgressLine) -> Iterator[KeyValue]:
        """Yield the keys of the cluster at a revision. Raises CallError."""
        total = 0
        for found in self._client.iterate(scan(self._etcd, keys, revision=revision)):
            progress.total += found.total - total
            total = found.total
            yield from found
            progress.add(len(found))

    def plan(self, changes: Iterable[Difference]) -> None:
        """Add changes to ``planned``, or to ``skipped`` if their lease is gone. Nothing is written."""
        for batch in self.writer.batches(changes):
            for change in self._client.run(self.writer.with_living_leases(batch)):
                self.planned.add(change)

    def write(self, progress: ProgressLine) -> None:
        """Write the planned changes. Raises CallError. Then the last transaction may have succeeded."""
        for batch in self.writer.batches(self.planned):
            self._client.run(self.writer.write(batch))
            progress.add(len(batch))
