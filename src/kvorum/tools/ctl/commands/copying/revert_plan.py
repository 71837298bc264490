"""The changes that make keys as they were, and the transactions that write them.

Old and present keys are two sorted streams, and the changes wait in a temporary file. So the memory does not
grow with the number of keys, and a compaction after the preview does no harm.
"""

import asyncio
import struct
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import IO, Final, NamedTuple, final

from kvorum.client import AsyncClient, Delete, Get, KeyRange, KeyValue, KeyValues, Put, mod_revision
from kvorum.console.txn_limits import HEADER_BYTES, OPERATION_BYTES, txn_limits
from kvorum.diagnosis.scan import scan
from kvorum.errors import DEADLINE_EXCEEDED, ERR_LEASE_NOT_FOUND, ERR_REQUEST_TOO_LARGE, UNAVAILABLE
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.ctl.client import Client
from kvorum.tools.ctl.errors import CallError

RESTORE: Final = "restore"
"""The key was deleted."""
RESET: Final = "reset"
"""The key has another value or lease."""
DELETE: Final = "delete"
"""The key is new."""
LEASE_GONE: Final = "lease_gone"
"""The key had a lease that has ended. It stays as it is now."""
CHANGED: Final = "changed"
"""The key has changed after the preview. It stays as it is now."""
TOO_LARGE: Final = "too_large"
"""The key does not fit into a request together with its comparison. It stays as it is now."""
KINDS: Final = (RESTORE, RESET, DELETE, LEASE_GONE, CHANGED, TOO_LARGE)

_SAMPLES: Final = 10
"""Keys of each kind that a person is shown."""
_MEMORY_BYTES: Final = 4 << 20
"""Changes up to this size need no temporary file."""
_ATTEMPTS: Final = 5
"""How often a transaction is sent without a result. Together they outlast an election."""
_RETRY_SECONDS: Final = 0.5
_RECORD: Final = struct.Struct("<BIIqqq")


@final
class Difference(NamedTuple):
    """One key that differs. ``value`` and ``lease`` are the old ones."""

    kind: str
    key: bytes
    value: bytes
    lease: int
    seen_revision: int
    """The key's ``mod_revision`` in the preview, or 0 if it did not exist."""
    seen_lease: int

    def is_done(self, present: KeyValue | None) -> bool:
        """Return whether the key is as it shall be."""
        if present is None or self.kind == DELETE:
            return present is None and self.kind == DELETE
        return (present.value, present.lease) == (self.value, self.lease)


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
        kind, key, value, lease, seen_revision, seen_lease = change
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
            kind, key_bytes, value_bytes, *numbers = _RECORD.unpack(head)
            yield Difference(KINDS[kind], read(key_bytes), read(value_bytes), *numbers)


@contextmanager
def temporary_differences() -> Iterator[Differences]:
    """Yield an empty list. Other users cannot read its file, which ends with the process."""
    with tempfile.SpooledTemporaryFile(_MEMORY_BYTES) as file:
        yield Differences(file)


def differences(old: Iterator[KeyValue], present: Iterator[KeyValue]) -> Iterator[Difference]:
    """Yield the changes that turn the present keys into the old ones. Both are in the order of their keys."""
    was, now = next(old, None), next(present, None)
    while was or now:
        if was and (not now or was.key < now.key):
            yield Difference(RESTORE, was.key, was.value, was.lease, 0, 0)
            was = next(old, None)
        elif now and (not was or now.key < was.key):
            yield Difference(DELETE, now.key, b"", 0, now.mod_revision, now.lease)
            now = next(present, None)
        elif was and now:
            if (was.value, was.lease) != (now.value, now.lease):
                yield Difference(RESET, was.key, was.value, was.lease, now.mod_revision, now.lease)
            was, now = next(old, None), next(present, None)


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
        self._run: Final = client.run
        self._etcd: Final = client.for_recipes()
        self._restores_expired: Final = restores_expired
        self.planned: Final = planned
        self.skipped: Final = skipped
        self.reverted = 0
        """Number of planned keys that are now as they were."""
        self.made_permanent = 0
        """Number of planned keys that are written without their lease."""
        self._most_operations, most_bytes = self._run(txn_limits(self._etcd))
        self._most_bytes: Final = min(most_bytes, request_bytes or most_bytes) - HEADER_BYTES

    def read(self, keys: KeyRange, revision: int, progress: ProgressLine) -> Iterator[KeyValue]:
        """Yield the keys of the cluster at a revision. Raises CallError."""
        slices = scan(self._etcd, keys, revision=revision)

        async def next_slice() -> KeyValues | None:
            return await anext(slices, None)

        total = 0
        while (found := self._run(next_slice())) is not None:
            progress.total += found.total - total
            total = found.total
            yield from found
            progress.add(len(found))

    def plan(self, changes: Iterable[Difference]) -> None:
        """Add changes to ``planned``, or to ``skipped`` if their lease is gone. Nothing is written."""
        for batch in self._batches(changes):
            for change in self._with_living_leases(batch):
                self.planned.add(change)

    def write(self, progress: ProgressLine) -> None:
        """Write the planned changes. Raises CallError. Then the last transaction may have succeeded."""
        for batch in self._batches(self.planned):
            self._write_batch(batch)
            progress.add(len(batch))

    def _batches(self, changes: Iterable[Difference]) -> Iterator[list[Difference]]:
        """Yield as many changes at a time as fit into one transaction, and at least one."""
        batch: list[Difference] = []
        used = 0
        for change in changes:
            size = 2 * len(change.key) + len(change.value) + OPERATION_BYTES
            if batch and (len(batch) == self._most_operations or used + size > self._most_bytes):
                yield batch
                batch, used = [], 0
            batch.append(change)
            used += size
        if batch:
            yield batch

    def _write_batch(self, batch: list[Difference]) -> None:
        """Write the keys that are as in the preview. The comparisons make it safe to send a write again."""
        attempts = 0
        while batch:
            try:
                rest = self._try_batch(batch)
                problem = CtlError(EXIT_ERROR, "a transaction fails, although its keys have not changed")
            except CallError as error:
                if error.status not in (UNAVAILABLE, DEADLINE_EXCEEDED):
                    raise
                rest, problem = batch, error
            if rest == batch:
                attempts += 1
                if attempts == _ATTEMPTS:
                    raise problem
                time.sleep(_RETRY_SECONDS)
            batch = rest

    def _try_batch(self, batch: list[Difference]) -> list[Difference]:
        """Send one transaction. Returns the changes that remain to be written."""
        unchanged = [mod_revision(change.key) == change.seen_revision for change in batch]
        writes = [
            Delete(one.key) if one.kind == DELETE else Put(one.key, one.value, one.lease) for one in batch
        ]
        try:
            written = self._run(self._etcd.txn(when=unchanged, then=writes))
        except CallError as error:
            if error.message == ERR_LEASE_NOT_FOUND.message:
                return self._with_living_leases(batch)
            is_too_large = (
                error.message == ERR_REQUEST_TOO_LARGE.message or "larger than max" in error.message
            )
            if not is_too_large or len(batch) > 1:
                raise
            self._skip(batch[0], TOO_LARGE)
            return []
        if not written:
            return self._still_unchanged(batch)
        self.reverted += len(batch)
        return []

    def _still_unchanged(self, batch: list[Difference]) -> list[Difference]:
        """Return the changes whose keys are as in the preview. The others are done already, or skipped."""
        read = self._run(self._etcd.txn(then=[Get(change.key) for change in batch]))
        found = {pair.key: pair for part in read.results if isinstance(part, KeyValues) for pair in part}
        rest = []
        for change in batch:
            present = found.get(change.key)
            if change.seen_revision == (present.mod_revision if present else 0):
                rest.append(change)
            elif change.is_done(present):
                self.reverted += 1
            else:
                self._skip(change, CHANGED)
        return rest

    def _with_living_leases(self, batch: list[Difference]) -> list[Difference]:
        """Return the changes that need no lease that is gone. The others are skipped."""
        leases = list({change.lease for change in batch} - {0})
        gone = self._run(_gone_leases(self._etcd, leases)) if leases else set()
        rest = []
        for change in batch:
            if change.lease not in gone:
                rest.append(change)
            elif self._restores_expired and change.kind == RESTORE:
                rest.append(change._replace(lease=0))
                self.made_permanent += 1
            else:
                self._skip(change, LEASE_GONE)
        return rest

    def _skip(self, change: Difference, reason: str) -> None:
        self.skipped.add(change._replace(kind=reason, value=b""))


async def _gone_leases(etcd: AsyncClient, leases: Sequence[int]) -> set[int]:
    """Return the leases that have ended. The leader is asked for each, because a list may be old."""
    found = await asyncio.gather(*map(etcd.leases.status, leases))
    return {lease for lease, status in zip(leases, found, strict=True) if status is None}
