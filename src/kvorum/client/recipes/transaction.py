"""Transactions that read, compute and write, as if no other client existed."""

import asyncio
import random
from operator import index
from typing import TYPE_CHECKING, Final, SupportsIndex, final

from kvorum.client import limits
from kvorum.client.errors import ConflictError
from kvorum.client.keys import Text, encode
from kvorum.client.operations import Delete, Put, mod_revision
from kvorum.client.results import KeyValue
from kvorum.errors import ABORTED
from kvorum.runtime.backoff import backoff

if TYPE_CHECKING:
    from kvorum.client.asynchronous import AsyncClient


@final
class AsyncTransaction:
    """A transaction, as a loop whose body is repeated until no other client has disturbed it.

        async for t in client.transaction():
            balance = await t.get("balance/ada")
            t.put("balance/ada", str(int(balance.text) - 5))

    All reads show the store at one revision. At the end of the body, the writes are executed together, but
    only if no key that was read has changed since. If one has, the body runs again with the new values. So
    the result is the same as if the transactions had run one after the other.

    Leaving the loop by ``break``, ``return`` or an exception writes nothing. Because the body can run several
    times, it should have no other effects. A process that is paused in the body does no harm: it begins
    again, or gets CompactedError if its revision was compacted meanwhile.

    The members allow 128 keys that are read and 128 writes, unless ``--max-txn-ops`` is higher.

    Raises, at the end of the body:
        ConflictError: Other clients have changed the keys in each of the attempts.
        UnavailableError, DeadlineExceededError: The connection has failed. The writes may have been executed.
    """

    def __init__(self, client: "AsyncClient", attempts: int) -> None:
        self._client: Final = client
        self._attempts: Final = attempts
        self._attempt = 0
        """The number of the running attempt. 0 before and after the loop."""
        self._revision = 0
        """The revision that this attempt reads, or 0 before its first read."""
        self._reads: Final[dict[bytes, KeyValue | None]] = {}
        self._writes: Final[dict[bytes, Put | Delete]] = {}

    @property
    def revision(self) -> int:
        """The revision that the transaction reads, and after the loop the one that it has written."""
        return self._revision

    def __aiter__(self) -> "AsyncTransaction":
        self._attempt = 0
        return self

    async def __anext__(self) -> "AsyncTransaction":
        if self._attempt and await self._commit():
            self._attempt = 0
            raise StopAsyncIteration
        if self._attempt == self._attempts:
            self._attempt = 0
            raise ConflictError(ABORTED, "other clients have changed the keys in each attempt")
        if self._attempt:
            longest = backoff(self._attempt, limits.FIRST_CONFLICT_SECONDS, limits.LONGEST_CONFLICT_SECONDS)
            await asyncio.sleep(random.uniform(0, longest))
        self._attempt += 1
        self._revision = 0
        self._reads.clear()
        self._writes.clear()
        return self

    async def get(self, key: Text) -> KeyValue | None:
        """Return a key with its value, or None if it does not exist.

        A key that this transaction has put has its new value, and the revisions 0.

        Raises:
            CompactedError: The body took so long that the revision which it reads is compacted.
            EtcdError: No member answers, or the user may not read the key.
        """
        self._check_running()
        name = encode(key)
        written = self._writes.get(name)
        if written is not None:
            return _written(written)
        while name not in self._reads:
            revision = self._revision
            found = await self._client.range(name, revision=revision)
            self._revision = self._revision or found.revision
            if self._revision == (revision or found.revision):  # a concurrent read may have chosen another
                self._reads[name] = found[0] if found else None
        return self._reads[name]

    def put(self, key: Text, value: Text, *, lease: SupportsIndex = 0) -> None:
        """Set a key at the end of the transaction."""
        self._check_running()
        self._writes[encode(key)] = Put(key, encode(value), lease)

    def delete(self, key: Text) -> None:
        """Delete a key at the end of the transaction."""
        self._check_running()
        self._writes[encode(key)] = Delete(key)

    # -- within --------------------------------------------------------------------------------------------

    async def _commit(self) -> bool:
        """Execute the writes if nothing has changed that was read. Return whether that was so."""
        if not self._writes:  # all reads were as of one revision
            return True
        unchanged = [
            mod_revision(key) == (0 if kv is None else kv.mod_revision) for key, kv in self._reads.items()
        ]
        done = await self._client.txn(when=unchanged, then=tuple(self._writes.values()))
        if done:
            self._revision = done.revision
        return done.succeeded

    def _check_running(self) -> None:
        if not self._attempt:
            raise RuntimeError("a transaction is used in the body of its loop")


def _written(write: Put | Delete) -> KeyValue | None:
    """Return a key as the transaction has written it."""
    if isinstance(write, Delete):
        return None
    return KeyValue(encode(write.key), encode(write.value or b""), 0, 0, 0, index(write.lease))
