"""Transactions that read, compute and write, as if no other client existed."""

import inspect
import json
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import count
from typing import Any, Final, Self, SupportsIndex, final

from kvorum.client import limits
from kvorum.client.core import CoreClient, pause_after_conflict
from kvorum.client.errors import (
    CompactedError,
    ConditionFailedError,
    ConflictError,
    DeadlineExceededError,
    EtcdError,
    FutureRevisionError,
    UnavailableError,
)
from kvorum.client.expiry import Ttl, is_oversized, ttl_seconds, write_expiring
from kvorum.client.forgotten_prefix import check_prefix
from kvorum.client.interruptions.signals import is_from_handler
from kvorum.client.keys import KeyRange, Keys, Text, encode, encode_key, intended, key_range
from kvorum.client.mistakes import check_range, granted_id
from kvorum.client.operations import Comparison, Delete, Put, Txn
from kvorum.client.recipes.reads import Reads, includes, without
from kvorum.client.results import KeyValue
from kvorum.errors import ABORTED, ERR_TOO_MANY_OPS, FAILED_PRECONDITION

_CALLING: Final[ContextVar[AsyncTransaction | None]] = ContextVar("transaction", default=None)


@final
class AsyncTransaction:
    """The reads and writes of one call of the function of ``transact``.

    All reads show the store at one revision. When the function returns, the writes are executed together, but
    only if no key that was read has changed since. If one has, the function runs again with the new values.
    So the result is the same as if the transactions had run one after the other.

    A transaction that writes may read 128 keys and write 128, unless ``--max-txn-ops`` is higher. A range
    counts as its keys and one more. Each condition in ``when`` lowers both limits by one. A deleted range
    counts as one write, and one more for each key that is then put into it.
    """

    def __init__(self, client: CoreClient, attempts: int, when: Sequence[Comparison] = ()) -> None:
        self._when: Final = when
        self._client: Final = client
        self._attempts: Final = attempts
        self._attempt = 0
        """The number of the running attempt. 0 before and after the function."""
        self._reads: Final = Reads(client)
        self._writes: Final[dict[bytes, Put | Delete]] = {}
        self._deleted: Final[list[KeyRange]] = []
        """The deleted ranges. ``_writes`` has only those of their keys that were written afterwards."""
        self._outdated: EtcdError | None = None
        """The error of a read, which the function of ``transact`` may have caught."""
        self._calls: Final[list[Coroutine[Any, Any, object]]] = []
        """The calls that add writes, such as a queue's ``put``. They must end before the commit."""

    def __repr__(self) -> str:
        if not self._attempt:
            return f"<AsyncTransaction not running, revision={self.revision}>"
        counts = f"reads={len(self._reads)}, writes={len(self._writes) + len(self._deleted)}"
        return f"<AsyncTransaction attempt={self._attempt}, revision={self.revision}, {counts}>"

    @property
    def revision(self) -> int:
        """The revision that the transaction reads, and after its end the one that it has written."""
        return self._reads.revision

    async def get(self, key: Text) -> KeyValue | None:
        """Return a key with its value, or None if it does not exist.

        A key that this transaction has put has its new value, and the revisions 0.

        Raises:
            CompactedError: The function took so long that the revision which it reads is compacted.
            EtcdError: No member responds, or the user may not read the key.
        """
        self._check_running()
        name = encode_key(key)
        if self._is_written(name):
            return self._written(name)
        found = await self._read(key_range(name))
        return found[0] if found else None

    async def range(self, keys: Keys) -> list[KeyValue]:
        """Return the keys of a range, such as ``prefix("seats/")``, in order, and otherwise like ``get``.

        The result reflects the puts and deletions of this transaction. It is a conflict if another client
        creates, changes or deletes any key of the range before the commit.
        """
        check_range(keys)
        self._check_running()
        wanted = key_range(keys)
        found: dict[bytes, KeyValue | None] = {kv.key: kv for kv in await self._read(wanted)}
        if not found:
            check_prefix(self._client._session, keys)
        for key in (*found, *self._writes):
            if includes(wanted, key) and self._is_written(key):
                found[key] = self._written(key)
        return [kv for _, kv in sorted(found.items()) if kv is not None]

    def put(
        self, key: Text, value: Text, *, lease: SupportsIndex | None = None, ttl: Ttl | None = None
    ) -> None:
        """Set a key at the end of the transaction.

        Args:
            key: The key.
            value: The value.
            lease: The lease to attach the key to, or its ID, or 0 for no lease. It is required if the
                transaction has read that the key has a lease, unless there is a ``ttl``.
            ttl: Delete the key this many seconds after the commit, rounded up as in the client's ``put``.
                The transaction's keys with the same ``ttl`` share a lease.
        """
        self._check_running()
        name = encode_key(key)
        if ttl is not None:
            lease = _NewLease.instead_of(lease, ttl)
        read = self._reads.found.get(name)
        is_deleted = self._is_written(name) and self._written(name) is None
        if lease is None and read is not None and read.lease and not is_deleted:
            raise ValueError(
                "this put would take the key from its lease, so that it never expires. Pass"
                " lease=found.lease to keep the lease, or lease=0 to make the key permanent"
            )
        self._writes[name] = Put(name, encode(value), lease)

    async def get_json(self, key: Text, default: Any = None) -> Any:
        """Return the value of a key, parsed as JSON, or ``default`` if the key does not exist."""
        found = await self.get(key)
        return default if found is None else found.json()

    def put_json(
        self, key: Text, value: Any, *, lease: SupportsIndex | None = None, ttl: Ttl | None = None
    ) -> None:
        """Put a value as JSON, like ``put``. Raises TypeError or ValueError if JSON cannot express it."""
        self.put(key, json.dumps(value, allow_nan=False), lease=lease, ttl=ttl)

    def delete(self, key: Keys) -> None:
        """Delete a key or a range at the end of the transaction. Later puts into the range take effect."""
        self._check_running()
        deletion, wanted = Delete(key), key_range(key)
        if not wanted.end:
            self._writes[wanted.start] = deletion
            return
        self._deleted.append(wanted)
        for name in [name for name in self._writes if includes(wanted, name)]:
            del self._writes[name]

    def rollback(self) -> None:
        """Discard the puts and deletions that the function has made so far."""
        self._check_running()
        self._writes.clear()
        self._deleted.clear()

    # -- within --------------------------------------------------------------------------------------------

    def _is_written(self, key: bytes) -> bool:
        return key in self._writes or any(includes(keys, key) for keys in self._deleted)

    def _written(self, key: bytes) -> KeyValue | None:
        """Return a key as the transaction has written it."""
        if not isinstance(write := self._writes.get(key), Put):
            return None
        lease = write.lease if isinstance(write.lease, _NewLease) else granted_id(write.lease)
        return KeyValue(key, encode(write.value or b""), 0, 0, 0, lease)

    async def _read(self, keys: KeyRange) -> list[KeyValue]:
        try:
            return await self._reads.read(keys)
        except (CompactedError, FutureRevisionError, ConflictError) as error:
            self._outdated = error
            raise

    async def _commit(self) -> bool:
        """Execute the writes if nothing has changed that was read. Return whether that was so."""
        if not (self._writes or self._deleted):  # all reads were as of one revision
            if self._when and not await self._client.txn(self._when):
                raise self._condition_failed()
            return True
        leases = (write.lease for write in self._writes.values() if isinstance(write, Put))
        ttls = {lease.seconds for lease in leases if isinstance(lease, _NewLease)}
        return await write_expiring(self._client._session, ttls, self._write, self._client._timeout)

    async def _write(self, leases: Mapping[int, int]) -> bool:
        """Commit. The contents that were read are compared in the commit if they fit, or else before it."""
        writes = [
            Put(write.key, write.value, leases[write.lease.seconds])
            if isinstance(write, Put) and isinstance(write.lease, _NewLease)
            else write
            for write in self._writes.values()
        ]
        # The members refuse a transaction that puts a key and deletes a range with it.
        puts = [key for key, write in self._writes.items() if isinstance(write, Put)]
        writes += (Delete(intended(part)) for keys in self._deleted for part in without(keys, puts))
        reads = self._reads
        if sum(len(kv.value) for kv in reads.found.values()) <= limits.COMPARED_BYTES:
            try:
                return await self._send(Txn([*reads.same_revisions(), *reads.same_contents()], writes))
            except EtcdError as error:
                if not (reads.found and is_oversized(error)):
                    raise
        return await reads.match() and await self._send(Txn([*reads.same_revisions()], writes))

    async def _send(self, commit: Txn) -> bool:
        # Nesting tells a false condition, which ends the transaction, from a conflict, which repeats it.
        request = Txn(self._when, [commit]) if self._when else commit
        try:
            done = await self._client.txn(request.when, request.then)
        except (UnavailableError, DeadlineExceededError) as error:
            if not (isinstance(error, UnavailableError) and error.unprocessed):
                error.add_note("The transaction may have been committed, so it was not run again.")
            raise
        except EtcdError as error:
            if error.message == ERR_TOO_MANY_OPS.message:
                counts = f"{len(commit.when)} reads, with each key of a range, and {len(commit.then)} writes"
                error.add_note(f"The transaction has {counts}. --max-txn-ops limits both.")
            raise
        if self._when and not done:
            raise self._condition_failed()
        succeeded = bool(done.results[0] if self._when else done)
        if succeeded:
            self._reads.revision = done.revision
        return succeeded

    @contextmanager
    def _calling(self, attempt: int) -> Iterator[None]:
        """Let the function of ``transact`` use the transaction during the block.

        All reads were as of one revision, so an exception is as valid as a result, and ends the transaction.
        Only after a read of a revision that is gone, it is dropped and the function is called again.
        """
        if self._attempts < 1:
            raise ValueError(f"attempts must be at least 1, not {self._attempts}")
        self._attempt = attempt
        try:
            with _CALLING.set(self):
                yield
            if any(inspect.getcoroutinestate(call) != inspect.CORO_CLOSED for call in self._calls):
                self._calls.clear()
                raise RuntimeError("`await` is missing before a put with txn=txn, so nothing was written")
        except Exception as error:
            if self._outdated is None or is_from_handler(error):
                raise
        finally:
            self._attempt = 0

    async def _finish(self, attempt: int) -> bool:
        """Commit after the function of ``transact``. Return False if it has to be called again."""
        if self._outdated is None and await self._commit():
            return True
        if attempt >= self._attempts:
            raise self._outdated or self._conflict()
        await pause_after_conflict(attempt)
        return False

    def _conflict(self) -> ConflictError:
        error = ConflictError(ABORTED, "other clients have changed the keys in each attempt")
        error.add_note("A write of the body counts as another client's unless it uses the transaction.")
        return error

    def _condition_failed(self) -> ConditionFailedError:
        error = ConditionFailedError(FAILED_PRECONDITION, "a condition is false, so nothing was written")
        error.add_note(f"The conditions are {list(self._when)!r:.500}.")
        error.add_note("A `held` is false once its lock, leadership or job is lost.")
        return error

    @staticmethod
    def _is_calling(session: object) -> bool:
        """Return whether the caller is part of a function that a client's ``transact`` runs."""
        return (txn := _CALLING.get()) is not None and txn._attempt > 0 and txn._client._session is session

    def _check_running(self) -> None:
        if not self._attempt:
            raise RuntimeError("the transaction is not running: use it only in the function of transact")


@final
class _NewLease(int):
    """A lease that the commit will grant. It is 0, but a put with the ``lease`` of a read keeps the TTL."""

    seconds: int

    @classmethod
    def instead_of(cls, lease: SupportsIndex | None, ttl: Ttl) -> Self:
        if granted_id(lease):
            raise ValueError("ttl gives the key a new lease, so it cannot be combined with lease")
        new = cls()
        new.seconds = ttl_seconds(ttl)
        return new


async def create(client: CoreClient, key: Text, value: Text, lease: int, ttl: Ttl | None) -> bool:
    """Do the work of ``AsyncClient.create``. If the key exists, that costs one read, and no lease."""
    data, chosen = encode(value), lease if ttl is None else _NewLease.instead_of(lease, ttl)

    async def put_if_missing(txn: AsyncTransaction) -> bool:
        if await txn.get(key) is not None:
            return False
        txn.put(key, data, lease=chosen)
        return True

    return await transact(client, put_if_missing, (), limits.TRANSACTION_ATTEMPTS)


async def transact[T](
    client: CoreClient,
    function: Callable[[AsyncTransaction], Awaitable[T]],
    when: Sequence[Comparison],
    attempts: int,
) -> T:
    """Do the work of ``AsyncClient.transact``.

    Each attempt has a transaction of its own, so a task that outlives one cannot write into the next.
    """
    when = Txn(when).when  # an iterator would be empty in the second attempt
    for attempt in count(1):
        txn = AsyncTransaction(client, attempts, when)
        with txn._calling(attempt):
            called = function(txn)
            if not inspect.isawaitable(called):
                raise TypeError(
                    "AsyncClient.transact needs an `async def` function without `yield`; nothing was written"
                )
            result = _complete(await called)
        if await txn._finish(attempt):
            break
    return result


def transact_blocking[T](
    client: CoreClient,
    function: Callable[[AsyncTransaction], T],
    when: Sequence[Comparison],
    attempts: int,
    run: Callable[[Coroutine[Any, Any, bool]], bool],
) -> T:
    """Do the work of ``Client.transact``. The function runs in the caller's thread."""
    when = Txn(when).when  # an iterator would be empty in the second attempt
    for attempt in count(1):
        txn = AsyncTransaction(client, attempts, when)
        with txn._calling(attempt):
            result = _complete(function(txn))
        if run(txn._finish(attempt)):
            break
    return result


def _complete[T](result: T) -> T:
    """Return the result of a function. Raises TypeError if it is code that would run after the commit."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError(
            "the function of transact has returned a coroutine, so nothing was written. An `async def`"
            " function needs AsyncClient, and has to await the coroutines that it calls"
        )
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(
            "the function of transact has returned a generator, so nothing was written. Return a list instead"
        )
    return result
