"""Requests from other members that this member cannot pass to Raft yet.

A follower forwards the requests of its clients to the leader. While the leader hands over leadership, it
accepts none. etcd drops them, and the clients wait for the whole request timeout. Here they wait, in their
order, until they can be appended, or forwarded to the next leader. For Raft this is a slow network.

They also wait while this member has too many entries to apply. The follower cannot see that.
"""

from collections import deque
from collections.abc import Callable
from typing import Final, final

from kvorum.raft.codec import entries_size
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import Message
from kvorum.runtime.memory import Pool

_OBJECT_BYTES: Final = 128
"""Memory for a message or an entry, besides its data."""


@final
class ForwardedRequests:
    """The messages that wait. Those that have waited for ``seconds`` are dropped."""

    __slots__ = ("_is_full", "_pool", "_raft", "_seconds", "_waiting")

    def __init__(
        self, raft: RawNode, pool: Pool, seconds: float, is_full: Callable[[], bool] = lambda: False
    ) -> None:
        self._is_full: Final = is_full
        self._raft: Final = raft
        self._seconds: Final = seconds
        self._waiting: Final[deque[tuple[float, int, Message]]] = deque()
        self._pool: Final = pool

    def receive(self, message: Message, now: float) -> None:
        """Pass a message with requests to Raft, now or later; ``now`` is the loop's time."""
        if not self._waiting and self._step(message):
            return
        size = entries_size(message.entries) + _OBJECT_BYTES * (1 + len(message.entries))
        if self._pool.has_room(size):
            self._pool.used += size
            self._waiting.append((now + self._seconds, size, message))

    def retry(self, now: float) -> None:
        """Try again; called on every tick, and when there is a new leader."""
        while self._waiting:
            deadline, size, message = self._waiting[0]
            if now < deadline and not self._step(message):
                return
            self._waiting.popleft()
            self._pool.used -= size

    def _step(self, message: Message) -> bool:
        return not self._is_full() and self._raft.step(message)
