"""Writes the changes that a preview has shown, for ``kvorumctl revert`` and the console.

A transaction compares each key with its revision in the preview. So a key that has changed since is never
overwritten, and a transaction without a response can be sent again.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Final, NamedTuple, final

from kvorum.client import (
    AsyncClient,
    CompactedError,
    DeadlineExceededError,
    Delete,
    EtcdError,
    Get,
    KeyValue,
    KeyValues,
    LeaseNotFoundError,
    NoSpaceError,
    Operation,
    Put,
    RequestTooLargeError,
    UnavailableError,
    mod_revision,
)
from kvorum.diagnosis.txn_limits import HEADER_BYTES, OPERATION_BYTES
from kvorum.errors import ABORTED

RESTORE: Final = "restore"
"""The key is missing."""
RESET: Final = "reset"
"""The key has another value or lease."""
DELETE: Final = "delete"
"""The key shall not exist."""
LEASE_GONE: Final = "lease_gone"
"""The key had a lease that has ended. It stays as it is now."""
CHANGED: Final = "changed"
"""The key has changed after the preview. It stays as it is now."""
TOO_LARGE: Final = "too_large"
"""The key does not fit into a request together with its comparison. It stays as it is now."""
WRITES: Final = (RESTORE, RESET, DELETE)
KINDS: Final = (*WRITES, LEASE_GONE, CHANGED, TOO_LARGE)

_ATTEMPTS: Final = 5
"""How often a transaction is sent without a result. Together they outlast an election."""
_RETRY_SECONDS: Final = 0.5


@final
class Difference(NamedTuple):
    """One key that differs. ``value`` and ``lease`` are those that it shall have."""

    kind: str
    key: bytes
    value: bytes
    lease: int
    seen_revision: int
    """The key's ``mod_revision`` in the preview, or 0 if it did not exist."""
    seen_lease: int = 0
    source: bytes = b""
    """The old name of a renamed key, which the same transaction deletes."""
    source_revision: int = 0

    @property
    def seen(self) -> dict[bytes, int]:
        """The revision in the preview of each key that the change writes."""
        return {self.key: self.seen_revision} | ({self.source: self.source_revision} if self.source else {})

    @property
    def request_bytes(self) -> int:
        return len(self.value) + sum(2 * len(key) + OPERATION_BYTES for key in self.seen)

    def is_done(self, store: dict[bytes, KeyValue]) -> bool:
        present = store.get(self.key)
        if present is None or self.kind == DELETE:
            return present is None and self.kind == DELETE
        is_written = present.mod_revision != self.seen_revision and self.source not in store
        return is_written and (present.value, present.lease) == (self.value, self.lease)


def difference(wanted: KeyValue | None, present: KeyValue | None) -> Difference | None:
    """Return the change that makes a key as wanted, or None if it is so. None is a missing key."""
    if wanted is None:
        return present and Difference(DELETE, present.key, b"", 0, present.mod_revision, present.lease)
    if present is None:
        return Difference(RESTORE, wanted.key, wanted.value, wanted.lease, 0)
    if (wanted.value, wanted.lease) == (present.value, present.lease):
        return None
    return Difference(RESET, wanted.key, wanted.value, wanted.lease, present.mod_revision, present.lease)


def is_too_large(error: EtcdError) -> bool:
    return isinstance(error, RequestTooLargeError) or "larger than max" in error.message


@final
class ChangeWriter:
    """Divides changes into transactions, and writes them.

    Args:
        etcd: The client.
        most_operations: The operations of a transaction, from ``txn_limits``.
        most_bytes: Its size.
        skip: Gets each change that is not made, with the reason as its kind.
        restores_expired: Whether a missing key whose lease is gone is written without a lease.
    """

    def __init__(
        self,
        etcd: AsyncClient,
        most_operations: int,
        most_bytes: int,
        skip: Callable[[Difference], None],
        restores_expired: bool = False,
    ) -> None:
        self._etcd: Final = etcd
        self._skip: Final = skip
        self._restores_expired: Final = restores_expired
        self.most_operations: Final = most_operations
        self.most_bytes: Final = most_bytes - HEADER_BYTES
        self.written = 0
        """Number of keys in confirmed transactions."""
        self.revisions: Final[list[int]] = []
        """The revisions of these transactions."""
        self.found = 0
        """Number of keys that were already as they shall be."""
        self.found_at: Final[list[int]] = []
        """The revisions that have written them, with 0 for one that is unknown because it only deleted."""
        self.has_doubt = False
        """Whether a transaction had no result. It may have written the keys that were ``found``."""
        self.made_permanent = 0
        """Number of keys that are written without their lease."""

    def batches(self, changes: Iterable[Difference]) -> Iterator[list[Difference]]:
        """Yield as many changes at a time as fit into one transaction, and at least one."""
        batch: list[Difference] = []
        operations = size = 0
        for change in changes:
            needed, added = len(change.seen), change.request_bytes
            if batch and (operations + needed > self.most_operations or size + added > self.most_bytes):
                yield batch
                batch, operations, size = [], 0, 0
            batch.append(change)
            operations, size = operations + needed, size + added
        if batch:
            yield batch

    async def with_living_leases(self, batch: list[Difference]) -> list[Difference]:
        """Return the changes that need no lease that is gone. The others are skipped."""
        leases = list({change.lease for change in batch} - {0})
        # The leader is asked for each, because a list may be old.
        statuses = await asyncio.gather(*map(self._etcd.leases.status, leases))
        gone = {lease for lease, status in zip(leases, statuses, strict=True) if status is None}
        rest = []
        for change in batch:
            if change.lease not in gone:
                rest.append(change)
            elif self._restores_expired and change.kind == RESTORE:
                rest.append(change._replace(lease=0))
                self.made_permanent += 1
            else:
                self._leave(change, LEASE_GONE)
        return rest

    async def write(self, batch: list[Difference]) -> None:
        """Write the keys of a batch that are as in the preview. Raises EtcdError."""
        attempts = 0
        while batch:
            try:
                rest = await self._try(batch)
                problem = EtcdError(ABORTED, "a transaction fails, although its keys have not changed")
            except (UnavailableError, DeadlineExceededError) as error:
                self.has_doubt |= not (isinstance(error, UnavailableError) and error.unprocessed)
                rest, problem = batch, error
            if rest == batch:
                attempts += 1
                if attempts == _ATTEMPTS:
                    raise problem
                await asyncio.sleep(_RETRY_SECONDS)
            batch = rest

    async def _try(self, batch: list[Difference]) -> list[Difference]:
        """Send one transaction. Returns the changes that remain to be written."""
        unchanged = [mod_revision(key) == seen for change in batch for key, seen in change.seen.items()]
        writes: list[Operation] = [
            Delete(one.key) if one.kind == DELETE else Put(one.key, one.value, one.lease) for one in batch
        ]
        writes += [Delete(one.source) for one in batch if one.source]
        try:
            written = await self._etcd.txn(when=unchanged, then=writes)
        except LeaseNotFoundError:
            return await self.with_living_leases(batch)
        except NoSpaceError:  # etcd may apply the write that exceeds its quota
            store = await self._read(batch)
            if not all(change.is_done(store) for change in batch):
                raise
            self.revisions.extend({kv.mod_revision for kv in store.values()})
        except EtcdError as error:
            if not is_too_large(error) or len(batch) > 1:
                raise
            self._leave(batch[0], TOO_LARGE)
            return []
        else:
            if not written:
                return await self._still_unchanged(batch)
            self.revisions.append(written.revision)
        self.written += len(batch)
        return []

    async def _still_unchanged(self, batch: list[Difference]) -> list[Difference]:
        """Return the changes whose keys are as in the preview. The others are done already, or skipped."""
        store = await self._read(batch)
        revisions = {key: kv.mod_revision for key, kv in store.items()}
        done = [change for change in batch if change.is_done(store)]
        put_at = min((revisions[change.key] for change in done if change.kind != DELETE), default=0)
        if put_at and len(done) < len(batch):
            # If that was this transaction, others have changed the remaining keys only after it.
            with suppress(CompactedError):
                then = await self._read(batch, put_at)
                done = batch if all(change.is_done(then) for change in batch) else done
        self.found += len(done)
        self.found_at.extend([put_at] if done else [])
        finished, rest = {change.key for change in done}, []
        for change in (one for one in batch if one.key not in finished):
            if all(revisions.get(key, 0) == seen for key, seen in change.seen.items()):
                rest.append(change)
            else:
                self._leave(change, CHANGED)
        return rest

    async def _read(self, batch: list[Difference], revision: int = 0) -> dict[bytes, KeyValue]:
        reads = [
            Get(key, revision=revision, keys_only=one.kind == DELETE) for one in batch for key in one.seen
        ]
        results = (await self._etcd.txn(then=reads)).results
        return {kv.key: kv for result in results if isinstance(result, KeyValues) for kv in result}

    def _leave(self, change: Difference, reason: str) -> None:
        self._skip(change._replace(kind=reason, value=b""))
