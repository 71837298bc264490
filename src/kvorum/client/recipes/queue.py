"""A queue of work for any number of processes."""

import asyncio
import json
import logging
import math
import traceback
from collections.abc import Awaitable, Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Final, final

from kvorum.client import limits
from kvorum.client.errors import (
    DeadlineExceededError,
    EtcdError,
    LeaseNotFoundError,
    UnavailableError,
    WaitTimeoutError,
)
from kvorum.client.expiry import Seconds, Ttl, seconds_of, write_expiring
from kvorum.client.interruptions.blocks import guarded_async
from kvorum.client.keys import Text, prefix
from kvorum.client.operations import Comparison, Get, Put, Txn, lease_of, version
from kvorum.client.recipes.idle import IdleWorker
from kvorum.client.recipes.items import Items
from kvorum.client.recipes.leases import checked_hold, lost, lost_at_once, revoke, revoke_now, stop_renewing
from kvorum.client.recipes.waiting import Wait, now, shown
from kvorum.client.renewals import clock
from kvorum.client.results import KeyValue, key_value
from kvorum.client.threads import forks
from kvorum.errors import DEADLINE_EXCEEDED
from kvorum.proto import rpc_pb2 as pb

if TYPE_CHECKING:
    from kvorum.client.asynchronous import AsyncClient

_LOGGER: Final = logging.getLogger(__name__)
_NO_EXCEPTION: Final = "no exception was recorded: the worker may have died, lost the item or been cancelled"


@final
class AsyncQueue:
    """A queue of work for any number of processes.

        queue = client.queue("mails")
        await queue.put("to: ada")

        async with queue.job(attempts=5, retry_seconds=30) as job:
            send(job.item.text)

    Items with a smaller ``priority`` come first. Among equals, an item comes after all those whose ``put``
    had returned before its own began.

    There are two ways to take an item:

    - ``job`` processes each item **at least once**. The item is deleted when the block has ended without an
      exception. If the block ends with one, or the worker dies, another worker gets the item. With
      ``attempts`` or ``retry_seconds``, an item whose block has raised an exception comes after all items
      that have not failed, whatever their priority.
    - ``get`` returns each item **at most once**. It deletes the item with one write, which also works while
      the store is out of space. The item is lost if the worker dies then, or the response does not arrive. A
      call that is cancelled or interrupted puts its item back, but only ``job`` protects it from an
      interruption that comes just after the call has returned.

    A worker that was paused can lose its job without noticing it. ``AsyncJob`` says how to protect its
    writes.

    A new item wakes only one of the waiting workers. If that worker has died, the next one takes over after
    about 5 seconds. The members need a ``--max-txn-ops`` of at least 32.
    """

    def __init__(self, client: "AsyncClient", name: Text) -> None:
        self._client: Final = client
        self._items: Final = Items(client, name)

    def __repr__(self) -> str:
        return f"<AsyncQueue {self._items.name}>"

    async def put(self, value: Text, *, priority: int = 0) -> None:
        """Add an item.

        Args:
            value: The item.
            priority: Items with a smaller number come first. It may be negative, and has 32 bits.

        Raises:
            EtcdError: No member responds. After an ``UnavailableError`` or ``DeadlineExceededError``, the
                item may have been added.
        """
        await self._items.put(value, priority)

    async def put_json(self, value: Any, *, priority: int = 0) -> None:
        """Add an item as JSON. Raises TypeError or ValueError if JSON cannot express it."""
        await self.put(json.dumps(value, allow_nan=False), priority=priority)

    async def get(self, *, wait_seconds: Seconds | None = None) -> KeyValue | None:
        """Take an item, at most once.

        Args:
            wait_seconds: How long to wait for an item. 0 only tries, and None waits without a limit.

        Returns:
            The item, or None if there was no item in time.

        Raises:
            EtcdError: The user may not use the keys, or no member responds at the end of ``wait_seconds``.
            UnavailableError, DeadlineExceededError: The member has failed during the deletion, so an item
                may be lost. Other outages only prolong the wait.
        """
        wait = Wait(self._client, self._items.subject, wait_seconds)
        worker = IdleWorker(self._client, self._items, wait)
        item = None
        try:
            while item is None and (items := await worker.free_items()):
                try:
                    item = await self._delete(items, worker)
                except (UnavailableError, DeadlineExceededError) as error:
                    if not (isinstance(error, UnavailableError) and error.unprocessed):
                        error.add_note("An item may have been deleted. Use `job` if no item may be lost.")
                        raise
                    if wait.is_over:
                        raise
        finally:
            await worker.leave(wait.cleanup_seconds if item is None else 0)
        return None if item is None else item._replace(key=self._items.first_key(item.key))

    async def get_json(self, default: Any = None, *, wait_seconds: Seconds | None = None) -> Any:
        """Take an item like ``get``, and return it parsed as JSON, or ``default`` if there was none in time.

        Raises:
            ValueError: The item is not JSON. It is deleted nevertheless; ``job`` would keep it.
        """
        return (await self._get_parsed(default, wait_seconds))[1]

    async def _get_parsed(self, default: Any, wait_seconds: Seconds | None) -> tuple[KeyValue | None, Any]:
        item = await self.get(wait_seconds=wait_seconds)
        return item, default if item is None else item.json()

    def job(
        self,
        *,
        ttl: Ttl = 10,
        wait_seconds: Seconds | None = None,
        attempts: int | None = None,
        retry_seconds: Seconds = 0,
        hold_seconds: Seconds | None = None,
    ) -> "AsyncJob":
        """Return a job, which takes an item with ``async with``, at least once.

        Args:
            ttl: After how many seconds another worker gets the item if this one dies.
            wait_seconds: How long to wait for an item. None means no limit.
            attempts: After how many attempts an item is set aside: see ``failed``. Those of workers that
                died or were cancelled count, too. None means no limit.
            retry_seconds: How long no worker gets an item after its block has raised an ``Exception``. Later
                items pass it. The time is rounded up like a TTL, to at least 2 s by default. 0 is no delay.
            hold_seconds: After how long the item counts as ``lost`` although its block has not ended. Another
                worker gets it within ``ttl`` after that. None means no limit.
        """
        if attempts is not None and attempts < 1:
            raise ValueError(f"attempts must be at least 1, not {attempts}")
        delay = retry_seconds.total_seconds() if isinstance(retry_seconds, timedelta) else retry_seconds
        if not 0 <= delay < math.inf:
            raise ValueError(f"retry_seconds must be finite and not negative, not {retry_seconds}")
        return AsyncJob(
            self._client,
            self._items,
            ttl,
            wait_seconds,
            attempts=attempts,
            retry_seconds=math.ceil(delay),
            hold_seconds=hold_seconds,
        )

    async def failed(self) -> list[KeyValue]:
        """Return the items that have used up their ``attempts``. To discard one, delete its ``key``."""
        return await self._items.failed()

    async def last_error(self, item: KeyValue) -> str | None:
        """Return why the last attempt at an item of ``failed`` has failed, such as ``KeyError: 'guest'``.

        Returns:
            Up to 1,000 bytes of text, or None if the item was put back, or set aside by an older release.
        """
        return await self._items.last_error(item)

    async def retry(self, item: KeyValue) -> bool:
        """Put an item of ``failed`` back in its former place, with no attempts counted.

        Returns:
            False if it has been put back, changed or deleted since ``failed`` returned it.
        """
        return await self._items.retry(item)

    async def size(self) -> int:
        """Return the number of items, with those being processed or delayed, but without the ``failed``."""
        return await self._client.count(prefix(self._items.prefix))

    async def _delete(self, items: Sequence[bytes], worker: IdleWorker) -> KeyValue | None:
        """Delete the first of some items that is still free. After a cancellation, put it back."""
        deleting = asyncio.create_task(
            self._items.take(self._client, items, lambda item: [*self._items.deletion(item), *worker.leaving])
        )
        try:
            await asyncio.wait([deleting])
        except asyncio.CancelledError:
            putting = self._client._session.renewals.spawn(self._put_back(deleting))
            until = now() + limits.WAIT_OVERRUN_SECONDS
            while not putting.done() and now() < until:  # the program may close the client next
                with suppress(asyncio.CancelledError):  # anyio repeats its cancellation
                    await asyncio.wait([putting], timeout=until - now())
            raise
        return deleting.result()

    async def _unget(self, item: KeyValue | None) -> None:
        """Put back an item that an interrupted call could not return."""
        await self._put_back(asyncio.sleep(0, item))

    async def _put_back(self, deleting: Awaitable[KeyValue | None]) -> None:
        """Undo a deletion. The put is not retried, because a repetition could add the item twice."""
        try:
            if (item := await deleting) is not None:
                await self._client.put(item.key, item.value)
        except (EtcdError, asyncio.CancelledError) as error:  # the second: the client was closed
            _LOGGER.error("a cancelled get may have lost an item of %s: %r", self._items.subject, error)


@final
@guarded_async
class AsyncJob:
    """An item of a queue, which this worker has from the beginning of the block to its end.

    A worker that was paused, or cut off from the members, for ``ttl`` seconds has lost the item, and another
    worker begins with it. The first worker may continue for a moment. At the end of its block, it gets a
    ``LeaseNotFoundError``. ``held`` makes sure that only one worker writes a result:

        await client.txn(when=[job.held], then=[Put("result", "..."), Delete(job.item.key)])

    During an outage, the end of the block waits until it can delete the item.

    The errors below are raised at the beginning of the block.

    Raises:
        WaitTimeoutError: The cluster has confirmed that no item was free at the end of ``wait_seconds``.
        EtcdError: The user may not use the keys, or no member responds at the end of ``wait_seconds``. No
            item is lost.
    """

    def __init__(
        self,
        client: "AsyncClient",
        items: Items,
        ttl: Ttl,
        wait_seconds: Seconds | None,
        *,
        attempts: int | None = None,
        retry_seconds: int = 0,
        hold_seconds: Seconds | None = None,
    ) -> None:
        self._client: Final = client
        self._items: Final = items
        self._ttl: Final = ttl
        self._lease = client.lease(ttl)
        self._wait_seconds: Final = seconds_of(wait_seconds)
        self._hold_seconds: Final = checked_hold(hold_seconds)
        self._limit: asyncio.TimerHandle | None = None
        self._held_until = math.inf
        self._attempts: Final = math.inf if attempts is None else attempts
        self._retry_seconds: Final = retry_seconds
        self._counts: Final = attempts is not None or retry_seconds > 0
        self._item: KeyValue | None = None
        self._attempt = 0
        self._in_use = False

    def __repr__(self) -> str:
        has_item = self._in_use and self._item is not None
        state = f"item {shown(self.item.key)}{', lost' if self.lost else ''}" if has_item else "no item"
        return f"<AsyncJob of {self._items.name}, {state}>"

    @property
    def item(self) -> KeyValue:
        """The item."""
        if self._item is None:
            raise RuntimeError("the job has no item: use `with`, whose end also marks it as done")
        return self._item

    @property
    def attempt(self) -> int:
        """The number of this attempt, from 1. Only jobs with ``attempts`` or ``retry_seconds`` count."""
        if not self._counts:
            raise RuntimeError("the job does not count its attempts: give it `attempts` or `retry_seconds`")
        _ = self.item  # raises an error if there is none
        return self._attempt

    @property
    def held(self) -> Comparison:
        """A condition for transactions: no other worker has got the item."""
        if self._lease._inherited:
            raise forks.parents("the job")
        return self._client._held(lease_of(self._items.claim(self.item.key)) == self._lease.id)

    @property
    def lost(self) -> bool:
        """Whether another worker may have the item."""
        return self._lease.lost or clock() >= self._held_until

    async def __aenter__(self) -> "AsyncJob":
        if self._in_use:
            raise RuntimeError("a job has one item at a time; create another one for each thread or task")
        self._in_use = True
        try:
            if not await self._take(Wait(self._client, self._items.subject, self._wait_seconds)):
                raise WaitTimeoutError(DEADLINE_EXCEEDED, "the queue is empty")
        except BaseException:
            self._in_use = False
            raise
        if (seconds := self._hold_seconds) is not None:
            self._held_until = clock() + seconds  # the timer is late if the event loop is blocked
            subject = f"its item of {self._items.subject}"
            stop = partial(stop_renewing, self._client, self._lease, subject, seconds)
            self._limit = asyncio.get_running_loop().call_later(seconds, stop)
        return self

    async def __aexit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        exception = _[0] if _ else None
        wait = Wait(self._client, self._items.subject)
        try:
            if error is None and not self._lease._inherited and not await wait.outlast(self._finish):
                raise lost("The job's lease has ended, so another worker may have the item.")
            if error and issubclass(error, Exception) and self._counts and not self._lease._inherited:
                await self._fail(_describe(error, exception))
        finally:
            self._in_use = False
            if self._limit is not None and not self._lease._inherited:
                self._limit.cancel()
            await revoke(self._client, self._lease, wait.cleanup_seconds)

    async def _take(self, wait: Wait) -> bool:
        """Wait for an item, and claim it. Return False if there was none in time."""
        self._lease, self._held_until = self._client.lease(self._ttl), math.inf
        item = self._item = None
        worker = IdleWorker(self._client, self._items, wait)
        try:
            while item is None and (items := await worker.free_items()):
                item = await wait.outlast(lambda client: self._claim(client, items, worker, wait.in_outage))
        finally:
            if item is None:
                seconds = wait.cleanup_seconds
                await asyncio.shield(
                    asyncio.gather(worker.leave(seconds), revoke(self._client, self._lease, seconds))
                )
            else:
                await worker.leave(0)
        self._item = item
        return item is not None

    async def _claim(
        self, client: "AsyncClient", items: Sequence[bytes], worker: IdleWorker, again: bool
    ) -> KeyValue | None:
        """Try to get one of some items. The lease begins with the first attempt, not with the wait.

        After an attempt with an unknown outcome, the lease is replaced. That frees an item which the attempt
        has claimed, and makes the members refuse the request if it is still under way.
        """
        for _ in range(limits.RETRIES):
            if again or not self._lease.remaining:
                await revoke_now(client, self._lease)
                self._lease = client.lease(self._ttl)
                await self._lease.grant()
            try:
                item = await self._items.take(
                    client,
                    items,
                    lambda item: [Put(self._items.claim(item), "", self._lease), *worker.leaving],
                )
                if item is None:
                    return None
                item = await self._items.bring_back(client, item, self._lease.id)
            except LeaseNotFoundError:
                again = True
            else:
                if item is not None and self._counts:
                    item = await self._count(client, item)
                if item is None:
                    await revoke_now(client, self._lease)
                return item
        raise lost_at_once(self._items.subject)

    async def _count(self, client: "AsyncClient", item: KeyValue) -> KeyValue | None:
        """Count an attempt before it begins, since the worker may die. Return None if it must not begin."""
        once = Txn([version(item.key) == item.version], [Put(item.key, None, keep_value=True)])
        reads = [Get(item.key), Get(self._items.counter(item.key))]
        request = Txn(self._items.held(item.key, self._lease.id), [once, *reads]).message()
        done = await client.call("KV/Txn", request, pb.TxnResponse, repeatable=True)
        if not done.succeeded:
            return None
        item, *counter = (key_value(kv) for read in done.responses[1:] for kv in read.response_range.kvs)
        self._attempt = self._items.attempts(item, *counter)
        if self._attempt <= self._attempts:
            return item
        await self._set_aside(client, item, self._attempt - 1, _NO_EXCEPTION)
        return None

    async def _set_aside(self, client: "AsyncClient", item: KeyValue, attempts: int, reason: str) -> None:
        if await self._items.set_aside(client, item, self._lease.id, reason):
            _LOGGER.warning("%s is set aside after %d attempts", shown(item.key), attempts)

    async def _fail(self, reason: str) -> None:
        """Postpone the item, or set it aside. If that fails, the next worker finds it as after a crash."""
        client = Wait(self._client, self._items.subject, 0).client
        seconds = self._retry_seconds

        async def postpone(leases: Mapping[int, int]) -> bool:
            key = await self._items.postpone(
                client,
                item,
                self._lease.id,
                attempts=self._attempt,
                seconds=seconds,
                delay=leases.get(seconds, 0),
            )
            if key is not None:  # the program's error handler may delete or correct the item
                self._item = self.item._replace(key=key)
            return key is not None

        try:
            item = await client.get(self.item.key) or self.item  # the block may have changed it
            if self._attempt >= self._attempts:
                await self._set_aside(client, item, self._attempt, reason)
            else:
                await write_expiring(client._session, [seconds] if seconds else [], postpone, client._timeout)
        except EtcdError as error:  # it must not replace the exception of the block
            _LOGGER.warning("cannot delay or set aside %s: %s", shown(self.item.key), error)

    async def _finish(self, client: "AsyncClient") -> bool:
        """Delete the item if it is this worker's. The claim stays, so a repetition has the same result."""
        request = Txn([self.held], self._items.deletion(self.item.key)).message()
        return (await client.call("KV/Txn", request, pb.TxnResponse, repeatable=True)).succeeded


def _describe(error: type[BaseException], exception: object) -> str:
    """Return an exception as the end of a traceback shows it."""
    if not isinstance(exception, BaseException):
        return error.__name__
    if isinstance(exception, BaseExceptionGroup):
        return "; ".join(_describe(type(inner), inner) for inner in exception.exceptions)
    return "".join(traceback.format_exception_only(exception)).strip()
