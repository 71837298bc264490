"""The blocking form of ``recipes/transaction.py``. Written by ``scripts/blocking_client.py``."""

from typing import SupportsIndex, final

from kvorum.client.keys import Text
from kvorum.client.portal import Blocking
from kvorum.client.recipes.transaction import AsyncTransaction
from kvorum.client.results import KeyValue


@final
class Transaction(Blocking[AsyncTransaction]):
    """A transaction, as a loop whose body is repeated until no other client has disturbed it.

        for t in client.transaction():
            balance = t.get("balance/ada")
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

    @property
    def revision(self) -> int:
        """The revision that the transaction reads, and after the loop the one that it has written."""
        return self._inner.revision

    def __iter__(self) -> "Transaction":
        self._inner.__aiter__()
        return self

    def __next__(self) -> "Transaction":
        return Transaction.wrap(self._portal, self._portal.next(self._inner.__anext__()))

    def get(self, key: Text) -> KeyValue | None:
        """Return a key with its value, or None if it does not exist.

        A key that this transaction has put has its new value, and the revisions 0.

        Raises:
            CompactedError: The body took so long that the revision which it reads is compacted.
            EtcdError: No member answers, or the user may not read the key.
        """
        return self._portal.run(self._inner.get(key))

    def put(self, key: Text, value: Text, *, lease: SupportsIndex = 0) -> None:
        """Set a key at the end of the transaction."""
        self._portal.call(lambda: self._inner.put(key, value, lease=lease))

    def delete(self, key: Text) -> None:
        """Delete a key at the end of the transaction."""
        self._portal.call(lambda: self._inner.delete(key))
