"""A bounded queue that takes turns between users, and between the connections of each user.

A password check takes some 60 ms of processor time by design. A client that sends many wrong passwords could
therefore delay all other logins. With this queue, a flood for one user delays other users by one check at a
time. It delays other connections of the same user by one check per flooding connection. When the queue is
full, a new item of a user with fewer items replaces an item of the user with the most. So a flood for one
user cannot keep other users out of the queue.
"""

from collections.abc import Hashable
from typing import Final, Generic, TypeVar, final

from kvorum.base.round_robin import RoundRobin

K = TypeVar("K", bound=Hashable)
T = TypeVar("T")


@final
class FairQueue(Generic[T]):
    """Distinct items by user and connection.

    Invariants (``check_invariants``): every user and every connection in the queue has an item; ``_held``
    counts the items of each connection, ``_counts`` those of each user; their sum is ``len``, which is within
    the limit.
    """

    __slots__ = ("_counts", "_held", "_max_items", "_max_per_connection", "_size", "_users")

    def __init__(self, max_items: int, max_per_connection: int) -> None:
        self._max_items: Final = max_items
        self._max_per_connection: Final = max_per_connection
        self._users: Final[dict[str, RoundRobin[T]]] = {}
        self._held: Final[dict[Hashable, int]] = {}
        self._counts: Final[dict[str, int]] = {}
        self._size = 0

    def __len__(self) -> int:
        return self._size

    def put(self, user: str, connection: Hashable, item: T) -> T | None:
        """Add an item. Return the item that was dropped for it, or None.

        If the queue is full, the new item or another one is dropped (``_evict``). The new item is also
        dropped if its connection already has too many items in the queue.
        """
        if self._held.get(connection, 0) >= self._max_per_connection:
            return item
        out: T | None = None
        if self._size >= self._max_items:
            out = self._evict(user, connection)
            if out is None:
                return item
        self._users.setdefault(user, RoundRobin()).add(connection, item)
        self._count(user, connection, 1)
        return out

    def _evict(self, user: str, connection: Hashable) -> T | None:
        """Evict an item to make space for a new item of ``user``. Return the evicted item.

        The evicted item belongs to the user with the most items. It is the newest item of that user's
        connection with the most items.

        Returns None, and evicts nothing, if the user with the most items would then have fewer items than
        ``user``. If ``user`` itself has the most items, the same rule compares its connections instead.
        """
        most = max(self._counts, key=self._counts.__getitem__)
        connections = self._users[most].queues
        longest = max(connections, key=lambda each: len(connections[each]))
        if most == user:
            waiting = len(connections[connection]) if connection in connections else 0
            if len(connections[longest]) < waiting + 2:
                return None
        elif self._counts[most] < self._counts.get(user, 0) + 2:
            return None
        out = next(reversed(connections[longest]))
        self.discard(most, longest, out)
        return out

    def discard(self, user: str, connection: Hashable, item: T) -> None:
        """Remove an item if it still waits."""
        connections = self._users.get(user)
        if connections is None or not connections.remove(connection, item):
            return
        if not connections.queues:
            del self._users[user]
        self._count(user, connection, -1)

    def _count(self, user: str, connection: Hashable, change: int) -> None:
        self._size += change
        _add(self._held, connection, change)
        _add(self._counts, user, change)

    def take(self) -> T | None:
        """Remove and return the next item; None if the queue is empty."""
        if not self._users:
            return None
        user = next(iter(self._users))
        connections = self._users.pop(user)
        connection, item = connections.pop()
        if connections.queues:
            self._users[user] = connections  # after the other users
        self._count(user, connection, -1)
        return item

    def check_invariants(self) -> None:
        """Assert the invariants of the class docstring."""
        held: dict[Hashable, int] = {}
        for connections in self._users.values():
            assert connections.queues, "a user without a connection"
            for connection, items in connections.queues.items():
                assert items, "a connection without an item"
                held[connection] = held.get(connection, 0) + len(items)
        assert held == self._held, "connections are miscounted"
        by_user = {user: sum(map(len, each.queues.values())) for user, each in self._users.items()}
        assert by_user == self._counts, "users are miscounted"
        assert sum(held.values()) == self._size <= self._max_items, "items are miscounted"


def _add(counts: dict[K, int], key: K, change: int) -> None:
    """Change a count; remove it when it becomes 0."""
    count = counts.get(key, 0) + change
    if count:
        counts[key] = count
    else:
        del counts[key]
