"""Reads of many keys, run in short steps so that they don't block the loop.

Clients take turns with the first steps of their reads. Most reads need only that one. A longer read needs a
slot. Slots are few because each one holds a part of a response. A read that waits for a slot holds no data:
it starts again from the beginning. A client can only use one slot of a kind, so that it can't block others.

There are two kinds of slots. A read begins in a short one, and leaves it after SHORT_READ_STEPS steps for a
long one. So a read of some thousand keys never waits until reads of a million keys have ended. Both kinds get
half of the steps. While the pool of partial responses is full, only the largest read of each kind continues.

A read whose response finds no room in the spool also waits without data. Such reads begin again one at a
time, because several could each take a part of the free space, and all fail again.
"""

import asyncio
import sys
from collections.abc import Callable
from typing import Final, Protocol, final

from kvorum.base import limits
from kvorum.base.round_robin import RoundRobin
from kvorum.base.steps import Steps
from kvorum.errors import ERR_REQUEST_TOO_MANY_REQUESTS, ERR_STOPPED, EtcdError
from kvorum.runtime.memory import MemoryBudget, Pool, long_bytes
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.timers import Timers
from kvorum.server.reads.spool import NoRoomYetError
from kvorum.storage.mvcc.scan import StoreReplacedError

SHORT_READ_STEPS: Final = 16
"""Steps after which such a read counts as long: about 8,000 keys."""


_ROOM_POLL_SECONDS: Final = 0.01
"""How often one of the reads without room looks for it. No event announces free disk space."""
_CLIENT_SHARES: Final = 4
"""A client may use one of this many shares of the room for long requests, because its reads can wait long."""


class LongRead(Protocol):
    """A read that runs in steps of about a millisecond."""

    @property
    def client(self) -> object: ...

    @property
    def request_bytes(self) -> int:
        """The size of the request, which is kept until the read is answered."""

    def step(self) -> bool:
        """Run one step. Returns True when the read is answered or cancelled."""

    def restart(self) -> None:
        """Discard the data read so far; the next step starts from the beginning."""

    def refuse(self, error: EtcdError) -> None: ...


@final
class _Awaited[T]:
    request_bytes: Final = 0  # the coroutine may count it

    def __init__(self, client: object, begin: Callable[[], Steps[T]], reads: LongReads) -> None:
        self._reads: Final = reads
        self.client: Final = client
        self.value: Final[asyncio.Future[T]] = asyncio.get_running_loop().create_future()
        self._begin: Final = begin
        self._steps: Steps[T] | None = None

    def step(self) -> bool:
        if not self.value.done():
            try:
                if self._steps is None:
                    self._steps = self._begin()
                next(self._steps)
            except StopIteration as end:
                self.value.set_result(end.value)
            except StoreReplacedError:
                self.restart()
            except NoRoomYetError as error:
                self._reads.wait_for_room(self, error.may_retry)
                return True
            except EtcdError as error:
                error.__context__ = None  # its traceback refers to this read
                self.value.set_exception(error.with_traceback(None))
            except Exception as error:
                self.value.set_exception(error)
        if self.value.done():
            self.restart()
        return self.value.done()

    def restart(self) -> None:
        steps, self._steps = self._steps, None
        if steps is not None:
            steps.close()

    def refuse(self, error: EtcdError) -> None:
        self.restart()
        if not self.value.done():
            self.value.set_exception(error)


@final
class _Slots:
    """Slots of one kind, which take turns, and the reads that wait for them.

    Args:
        max_steps: a read leaves its slot after this many steps.
        leave: called with such a read.
        pool: has the bytes that each read keeps.
    """

    def __init__(self, count: int, max_steps: int, leave: Callable[[LongRead], None], pool: Pool) -> None:
        self._pool: Final = pool
        self._count: Final = count
        self._max_steps: Final = max_steps
        self._leave: Final = leave
        self._running: Final[dict[object, tuple[LongRead, int]]] = {}
        """By client: the read in the client's slot, and the number of its steps."""
        self.waiting: Final[RoundRobin[LongRead]] = RoundRobin()

    def __bool__(self) -> bool:
        return bool(self._running)

    def add(self, read: LongRead) -> None:
        client = read.client
        if client not in self._running and len(self._running) < (1 if self._pool.is_full else self._count):
            self._running[client] = read, 0
        else:
            read.restart()
            self._pool.release(read)
            self.waiting.add(client, read)

    def run(self, step: Callable[[LongRead], bool]) -> None:
        """Run one step of the read whose turn it is. There must be one."""
        client = next(iter(self._running))
        if self._pool.is_full:
            client = max(self._running, key=lambda each: self._pool.owners.get(self._running[each][0], 0))
        read, steps = self._running.pop(client)
        if step(read):
            self._fill()
        elif steps + 1 < self._max_steps:
            self._running[client] = read, steps + 1  # behind the others
        else:
            self._fill()
            self._leave(read)

    def _fill(self) -> None:
        for client in self.waiting.queues:
            if client not in self._running:
                self._running[client] = self.waiting.pop_of(client), 0
                return

    def clear(self) -> list[LongRead]:
        reads = [read for read, _ in self._running.values()]
        self._running.clear()
        return reads + self.waiting.clear()


@final
class LongReads:
    """Runs all long reads: the first step in the lane of requests, the others in that of long work."""

    def __init__(self, timers: Timers, memory: MemoryBudget, taken_bytes: Callable[[], int]) -> None:
        """``taken_bytes`` returns a counter that each step raises by the memory which its read keeps."""
        self._lanes: Final = scheduler_of(timers)
        self._requests: Final = memory.long_requests
        self._partial: Final = memory.partial_responses
        self._taken_bytes: Final = taken_bytes
        self._new: Final[RoundRobin[LongRead]] = RoundRobin()
        self._long: Final = _Slots(limits.MAX_LONG_READS, sys.maxsize, _never, self._partial)
        self._short: Final = _Slots(
            4 * limits.MAX_LONG_READS, SHORT_READ_STEPS, self._long.add, self._partial
        )
        self._next: tuple[_Slots, _Slots] = self._short, self._long
        """The slots that get the next step, and those that get it if these are empty."""
        self._timers: Final = timers
        self._without_room: Final[dict[LongRead, Callable[[], bool]]] = {}
        self._retried: LongRead | None = None
        self._is_polling = False
        self._stopped = False

    def start(self, read: LongRead) -> None:
        """Start a read. Its first step runs at once, unless this loop turn has already run many steps.

        A read with a long request is refused if all reads, or those of its client, have too many of them.
        """
        if self._stopped:
            read.refuse(ERR_STOPPED())
            return
        if size := long_bytes(read.request_bytes):
            pool = self._requests
            held = pool.owners.get(read.client, 0)
            if not pool.has_room(size) or (held and held + size > pool.limit // _CLIENT_SHARES):
                read.refuse(ERR_REQUEST_TOO_MANY_REQUESTS())
                return
            pool.add(size, read.client)
        if self._lanes.requests.admits(read.client) and read.client not in self._new.queues:
            self._begin(read)
        else:
            self._new.add(read.client, read)
            self._lanes.requests.later(self, self._begin_next)

    def cancel(self, read: LongRead) -> None:
        """Drop a read that waits for its turn. One that has a slot ends at its next step."""
        queues = self._new, self._short.waiting, self._long.waiting
        if self._without_room.pop(read, None) or any(queue.remove(read.client, read) for queue in queues):
            self._forget_read(read)

    def wait_for_room(self, read: LongRead, may_retry: Callable[[], bool]) -> None:
        """Begin a read again once ``may_retry()``. Call this from its step, which must then return True."""
        read.restart()
        self._requests.add(long_bytes(read.request_bytes), read.client)  # the end of the step subtracts it
        self._without_room[read] = may_retry
        if not self._is_polling:
            self._is_polling = True
            self._timers.call_later(_ROOM_POLL_SECONDS, self._retry_next)

    def _retry_next(self) -> None:
        self._is_polling = bool(self._without_room)
        if not self._is_polling:
            return
        self._timers.call_later(_ROOM_POLL_SECONDS, self._retry_next)
        if self._retried is None:
            read = next(iter(self._without_room))
            may_retry = self._without_room.pop(read)
            if may_retry():
                self._retried = read
                self._begin(read)
            else:
                self._without_room[read] = may_retry  # behind the others, which may need less

    def _forget_read(self, read: LongRead) -> None:
        if read is self._retried:
            self._retried = None
        self._requests.add(-long_bytes(read.request_bytes), read.client)
        self._partial.release(read)

    async def finish[T](self, client: object, begin: Callable[[], Steps[T]]) -> T:
        """Run the steps that ``begin`` returns, and return their result. ``begin`` may be called again.

        Raises:
            EtcdError: ERR_STOPPED; and any error that the steps raise.
        """
        read = _Awaited(client, begin, self)
        self.start(read)
        try:
            return await read.value
        except asyncio.CancelledError:
            self.cancel(read)
            raise
        finally:
            del read  # a cycle: an error's traceback refers to this frame

    def stop(self) -> None:
        """Fail all reads with "server stopped", because the store is about to be closed."""
        self._stopped = True
        for read in (*self._new.clear(), *self._short.clear(), *self._long.clear(), *self._without_room):
            read.refuse(ERR_STOPPED())
        self._without_room.clear()

    def _begin_next(self) -> bool:
        if self._new.queues:
            self._begin(self._new.pop()[1])
        return bool(self._new.queues)

    def _begin(self, read: LongRead) -> None:
        if not self._step(read):
            self._short.add(read)
            self._lanes.long.later(self, self._run_slot)

    def _run_slot(self) -> bool:
        first, second = self._next
        if first or second:
            self._next = second, first
            (first or second).run(self._step)
        return bool(first or second)

    def _step(self, read: LongRead) -> bool:
        before = self._taken_bytes()
        done = read.step()
        if done:
            self._forget_read(read)
        else:
            self._partial.add(self._taken_bytes() - before, read)
        return done


def _never(_read: LongRead) -> None:
    raise AssertionError("a read in a long slot keeps it until its end")
