"""The memory budget: one table divides ``--memory-budget-bytes`` among the pools of a member.

A pool counts one kind of buffer. It always gets its share, so a flood of one kind leaves room for the others,
and for Raft. The pools that ordinary bursts fill may also borrow what the others do not use. Applying an
entry never asks a pool: all members must get the same result. The index of keys, the leases and the v2 tree
are data, and are outside the budget. etcd has no such bounds.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final, NamedTuple, Protocol, final

from kvorum.base import limits
from kvorum.base.subclasses import mypyc_attr
from kvorum.errors import ERR_REQUEST_TOO_MANY_REQUESTS
from kvorum.telemetry.closed_connections import count_closed

REFUSE: Final = "refuse"
"""New work fails with "too many requests"."""
PAUSE: Final = "pause"
"""The work waits, and continues when there is room."""
CLOSE: Final = "close"
"""The member closes connections or streams that hold the memory."""
DROP: Final = "drop"
"""The member drops data that Raft or the archive can do without."""


class PoolShare(NamedTuple):
    percent: int
    max_bytes: int
    """A larger pool would only make the queues longer."""
    policy: str
    holds_requests: bool = False
    """Whether the pool has room for four of the largest requests, however small the budget is."""


SHARES: Final = {
    "grpc_requests": PoolShare(12, 256 << 20, CLOSE, True),  # incomplete, or not read by their handlers
    "http_requests": PoolShare(4, 256 << 20, CLOSE, True),  # the same for HTTP routes
    "calls": PoolShare(8, 288 << 20, CLOSE),  # open calls and streams, without their messages
    "waiting_calls": PoolShare(2, 256 << 20, REFUSE),  # locks, elections, logins and the like
    "responses": PoolShare(18, 2048 << 20, CLOSE),  # not read by their clients
    "partial_responses": PoolShare(6, 1024 << 20, PAUSE),  # of ranges that are read in steps
    "proposals": PoolShare(8, 256 << 20, REFUSE, True),  # writes that wait for their results
    "forwarded": PoolShare(2, 256 << 20, DROP, True),  # writes from followers that Raft cannot take yet
    "reads": PoolShare(4, 256 << 20, REFUSE, True),  # linearizable reads that wait for the leader
    "long_requests": PoolShare(2, 256 << 20, REFUSE, True),  # of ranges, locks and elections that run
    "long_keys": PoolShare(1, 64 << 20, REFUSE, True),  # of watches, and of locks and elections that wait
    "watchers": PoolShare(6, 1024 << 20, REFUSE),
    "watch_queues": PoolShare(3, 256 << 20, PAUSE),  # a shared event counts for each stream
    "watch_events": PoolShare(7, 2048 << 20, CLOSE),  # the long events in these queues, each once
    "election_values": PoolShare(1, 256 << 20, CLOSE, True),  # queued for observers
    "unapplied": PoolShare(4, 512 << 20, REFUSE, True),  # committed entries behind a slow one
    "raft_log": PoolShare(8, 512 << 20, DROP),  # applied entries, kept for slow followers
    "archive": PoolShare(4, 256 << 20, DROP, True),  # applied entries that the archive lacks
}

_BORROWERS: Final = ("calls", "waiting_calls", "responses", "proposals", "reads", "watchers", "watch_events")
_PROGRAM_BYTES: Final = 90 << 20
"""An idle member with TLS and an archive, and the child processes of two jobs."""
_NOTHING: Final = 0, 0


@mypyc_attr(allow_interpreted_subclasses=True)
class Pool:
    """Bytes in use, and their limit. Hot paths change ``used`` directly, which costs no call."""

    def __init__(self, limit: int = sys.maxsize) -> None:
        self.limit = limit
        self.used = 0
        self.loan: Callable[[], int] = lambda: 0
        """Returns how far the pool may exceed its limit at present."""
        self.owners: Final[dict[object, int]] = {}
        """The bytes of each owner that has some, as counted by ``add``."""
        self.closed_total = 0
        self.on_closed: Callable[[], None] = lambda: None

    def count_closed(self) -> None:
        self.closed_total += 1
        count_closed("memory")
        self.on_closed()

    def ceiling(self) -> int:
        """Return the limit plus what the pool may borrow at present."""
        return self.limit + self.loan()

    @property
    def is_full(self) -> bool:
        return self.used > self.limit and self.used > self.ceiling()

    def has_room(self, size: int) -> bool:
        return not size or self.used + size <= self.limit or self.used + size <= self.ceiling()

    def add(self, size: int, owner: object = None) -> None:
        """Count bytes, whether they fit or not. A negative size releases them."""
        self.used += size
        if held := self.owners.pop(owner, 0) + size:
            self.owners[owner] = held

    def release(self, owner: object) -> None:
        self.used -= self.owners.pop(owner, 0)

    @contextmanager
    def reserve(self, size: int, owner: object = None) -> Iterator[None]:
        """Count bytes until the block ends. Raises ERR_REQUEST_TOO_MANY_REQUESTS if they do not fit."""
        if not self.has_room(size):
            raise ERR_REQUEST_TOO_MANY_REQUESTS
        self.add(size, owner)
        try:
            yield
        finally:
            self.add(-size, owner)


class SharedPool(Pool):
    """A pool of messages in pieces. A list or a piece that several messages share counts once.

    For example, the watch responses to one range share a list. Those to overlapping ranges share long pieces.
    The caller keeps a list alive and unchanged while it is counted, so that its ``id`` stays unique.
    """

    def __init__(self, limit: int = sys.maxsize) -> None:
        super().__init__(limit)
        self._references: Final[dict[int, int]] = {}

    def share(self, pieces: list[bytes]) -> None:
        """Count the pieces of a message that enters a queue."""
        if self._count(pieces, 1) == 1:
            self.used += sum(len(piece) for piece in pieces if self._count(piece, 1) == 1)

    def unshare(self, pieces: list[bytes]) -> None:
        """Subtract the pieces of a message that leaves its queue."""
        if not self._count(pieces, -1):
            self.used -= sum(len(piece) for piece in pieces if not self._count(piece, -1))

    def _count(self, thing: object, change: int) -> int:
        name = id(thing)
        count = self._references.get(name, 0) + change
        if count:
            self._references[name] = count
        else:
            del self._references[name]
        return count


class BufferedConnection(Protocol):
    def abort(self) -> None:
        """Cut the connection, which frees its buffers and unshares its messages."""


@final
class ConnectionPool(SharedPool):
    """A pool that closes the connections with the largest buffers when it is full.

    It frees a quarter of its limit. Otherwise, the search would run again for almost every further request.
    One connection may fill the pool up to ``lone_limit``, while the others use no more than that quarter. So
    a single response can be larger than the pool. Such a pool first closes the large holders that have not
    read for the longest time, because the largest may be the only healthy one.
    """

    def __init__(self, limit: int, lone_limit: int = 0) -> None:
        super().__init__(limit)
        self._lone_limit: Final = lone_limit
        self._own_bytes = 0
        self._held: Final[dict[BufferedConnection | None, tuple[int, int]]] = {}
        self._largest: BufferedConnection | None = None

    def note(self, connection: BufferedConnection, own: int, shared: int = 0) -> None:
        """Record how many bytes are buffered for a connection alone, and how many it shares."""
        own_before, shared_before = self._held.get(connection, _NOTHING)
        if own + shared < own_before + shared_before:
            del self._held[connection]  # so the connections are in the order of their last progress
        more = own - own_before
        self._own_bytes += more
        self.used += more
        if own or shared:
            self._held[connection] = own, shared
            if self.used > self.limit and self.is_full and not self._is_lone():
                self._relieve()
        elif connection is self._largest:
            self._largest = None

    def forget(self, connection: BufferedConnection) -> None:
        self.note(connection, 0)

    def _size(self, connection: BufferedConnection | None) -> int:
        own, shared = self._held.get(connection, _NOTHING)
        return own + min(shared, self.used - self._own_bytes)

    def _is_lone(self) -> bool:
        return self.used <= min(self._lone_limit, self._size(self._largest) + self.limit // 4)

    def _relieve(self) -> None:
        by_size = sorted(filter(None, self._held), key=self._size)
        victims = by_size[::-1]
        if self._size(victims[0]) <= self._lone_limit:
            small = self.limit // 4 // len(by_size)
            victims = sorted(filter(None, self._held), key=lambda each: self._size(each) <= small)
        target = self.ceiling() - self.limit // 4
        for connection in victims:
            while by_size and by_size[-1] not in self._held:
                by_size.pop()
            self._largest = by_size[-1] if by_size else None
            if self.used <= target or self._is_lone():
                return
            self.count_closed()
            self.forget(connection)
            connection.abort()


@final
class MemoryBudget:
    """The pools of one member or proxy. Without a total, each pool has its largest size."""

    def __init__(self, total: int = sys.maxsize, max_request_bytes: int = limits.MAX_REQUEST_BYTES) -> None:
        def limit(name: str) -> int:
            share = SHARES[name]
            least = 4 * (max_request_bytes + limits.GRPC_OVERHEAD_BYTES) if share.holds_requests else 0
            return min(max(total * share.percent // 100, least), share.max_bytes)

        self.total: Final = total
        self.grpc_requests: Final = ConnectionPool(limit("grpc_requests"))
        self.http_requests: Final = Pool(limit("http_requests"))
        self.calls: Final = ConnectionPool(limit("calls"))
        self.waiting_calls: Final = Pool(limit("waiting_calls"))
        self.responses: Final = ConnectionPool(limit("responses"), SHARES["responses"].max_bytes)
        self.partial_responses: Final = Pool(limit("partial_responses"))
        self.proposals: Final = Pool(limit("proposals"))
        self.forwarded: Final = Pool(limit("forwarded"))
        self.reads: Final = Pool(limit("reads"))
        self.long_requests: Final = Pool(limit("long_requests"))
        self.long_keys: Final = Pool(limit("long_keys"))
        self.watchers: Final = Pool(limit("watchers"))
        self.watch_queues: Final = Pool(limit("watch_queues"))
        self.watch_events: Final = SharedPool(limit("watch_events"))
        self.election_values: Final = Pool(limit("election_values"))
        self.unapplied: Final = Pool(limit("unapplied"))
        self.raft_log: Final = Pool(limit("raft_log"))
        self.archive: Final = Pool(limit("archive"))
        self.pools: Final[dict[str, Pool]] = {name: getattr(self, name) for name in SHARES}
        for name in _BORROWERS:
            pool = self.pools[name]
            pool.loan = partial(self._loan, pool, SHARES[name].max_bytes - pool.limit)

    def _loan(self, borrower: Pool, most: int) -> int:
        """Return the unused part of the budget that a pool may borrow.

        All loans together are at most half of the budget, because the lenders may still fill their shares.
        """
        unused, unlent = self.total - borrower.limit, self.total // 2
        for pool in self.pools.values():
            if pool is self.raft_log:  # it is measured only for the metrics
                unused -= pool.limit
            elif pool is not borrower:
                unused -= pool.used
                if pool.used > pool.limit:
                    unlent -= pool.used - pool.limit
        return max(0, min(most, unused, unlent))


def default_budget(memory_bytes: int) -> int:
    """Return the budget for a process that may use so much memory.

    That is half of it, unless buffers of 1.5 times the budget would leave too little for the program itself.
    """
    fitting = (memory_bytes - _PROGRAM_BYTES) * 2 // 3
    return min(memory_bytes // 2, max(fitting, memory_bytes // 4))


def long_bytes(size: int) -> int:
    """Return the size of a long request or key, else 0. The number of calls bounds the short ones."""
    return size if size > limits.SHORT_REQUEST_BYTES else 0
