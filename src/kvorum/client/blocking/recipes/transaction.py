"""The blocking form of ``recipes/transaction.py``. Written by ``scripts/blocking_client.py``."""

from typing import Any, SupportsIndex, final

from kvorum.client.expiry import Ttl
from kvorum.client.keys import Keys, Text
from kvorum.client.recipes.transaction import AsyncTransaction
from kvorum.client.results import KeyValue
from kvorum.client.threads.portal import Blocking


@final
class Transaction(Blocking[AsyncTransaction]):
    """The reads and writes of one call of the function of ``transact``.

    All reads show the store at one revision. When the function returns, the writes are executed together, but
    only if no key that was read has changed since. If one has, the function runs again with the new values.
    So the result is the same as if the transactions had run one after the other.

    A transaction that writes may read 128 keys and write 128, unless ``--max-txn-ops`` is higher. A range
    counts as its keys and one more. Each condition in ``when`` lowers both limits by one. A deleted range
    counts as one write, and one more for each key that is then put into it.
    """

    @property
    def revision(self) -> int:
        """The revision that the transaction reads, and after its end the one that it has written."""
        return self._inner.revision

    def get(self, key: Text) -> KeyValue | None:
        """Return a key with its value, or None if it does not exist.

        A key that this transaction has put has its new value, and the revisions 0.

        Raises:
            CompactedError: The function took so long that the revision which it reads is compacted.
            EtcdError: No member responds, or the user may not read the key.
        """
        return self._portal.run(self._inner.get(key))

    def range(self, keys: Keys) -> list[KeyValue]:
        """Return the keys of a range, such as ``prefix("seats/")``, in order, and otherwise like ``get``.

        The result reflects the puts and deletions of this transaction. It is a conflict if another client
        creates, changes or deletes any key of the range before the commit.
        """
        return self._portal.run(self._inner.range(keys))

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
        self._inner.put(key, value, lease=lease, ttl=ttl)

    def get_json(self, key: Text, default: Any = None) -> Any:
        """Return the value of a key, parsed as JSON, or ``default`` if the key does not exist."""
        return self._portal.run(self._inner.get_json(key, default))

    def put_json(
        self, key: Text, value: Any, *, lease: SupportsIndex | None = None, ttl: Ttl | None = None
    ) -> None:
        """Put a value as JSON, like ``put``. Raises TypeError or ValueError if JSON cannot express it."""
        self._inner.put_json(key, value, lease=lease, ttl=ttl)

    def delete(self, key: Keys) -> None:
        """Delete a key or a range at the end of the transaction. Later puts into the range take effect."""
        self._inner.delete(key)

    def rollback(self) -> None:
        """Discard the puts and deletions that the function has made so far."""
        self._inner.rollback()
