"""A queue of work for any number of processes. ``queueing/`` has its parts."""

import asyncio
import json
import logging
import math
import random
import traceback
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial
from inspect import markcoroutinefunction
from operator import index
from typing import Any, Final, SupportsIndex, final

from kvorum.client import limits
from kvorum.client.awaiting import Writes, must_await
from kvorum.client.core import CoreClient
from kvorum.client.errors import (
    DeadlineExceededError,
    EtcdError,
    LeaseNotFoundError,
    UnavailableError,
    WaitTimeoutError,
)
from kvorum.client.expiry import Seconds, Ttl, seconds_of, ttl_seconds
from kvorum.client.interruptions.background import linger
from kvorum.client.interruptions.blocks import guarded_async
from kvorum.client.keys import Text, encode
from kvorum.client.operations import Comparison, Delete, Get, Put, Txn, exists, missing, mod_revision
from kvorum.client.recipes import workers
from kvorum.client.recipes.leases import checked_hold, lost, lost_at_once, stop_renewing
from kvorum.client.recipes.queueing import census, listing
from kvorum.client.recipes.queueing.census import QueueCounts
from kvorum.client.recipes.queueing.claim import Claim, Outcome
from kvorum.client.recipes.queueing.idle import IdleWorker, QueueStoppedError, Stop
from kvorum.client.recipes.queueing.listing import QueuedItem, State
from kvorum.client.recipes.queueing.search import Search
from kvorum.client.recipes.queueing.tickets import Ticket, Tickets, id_text, item_name, order_of, reads_of
from kvorum.client.recipes.transaction import AsyncTransaction
from kvorum.client.recipes.waiting import Wait, checked_wait, shown
from kvorum.client.results import KeyValue
from kvorum.client.threads import forks
from kvorum.client.transport.renewals import clock
from kvorum.errors import DEADLINE_EXCEEDED
from kvorum.proto import rpc_pb2 as pb
from kvorum.runtime.backoff import backoff

_LOGGER: Final = logging.getLogger(__name__)
_LOST: Final = "The job was lost before its block ended, so the item stays unless the block has deleted it."


@final
class AsyncQueue:
    """A queue of work for any number of processes.

        queue = client.queue("mails")
        await queue.put("to: ada")

        async with queue.job() as job:
            send(job.item.text)

    A worker that takes items until it is stopped is one call: ``await queue.run(handler, concurrency=4)``.

    Items with a smaller ``priority`` come first. Among equals, an item comes after all those whose ``put``
    had returned before its own began. An item that has failed counts as put at the time of its failure.

    There are two ways to take an item:

    - ``job`` processes each item **at least once**. The item is deleted when the block has ended without an
      exception. If the block ends with one, or the worker dies, the item is retried, and finally set aside.
    - ``get`` returns each item **at most once**. It deletes the item with one write, which also works while
      the store is out of space. The item is lost if the worker dies then, or the response does not arrive. A
      call that is cancelled or interrupted puts its item back, but only ``job`` protects it from an
      interruption that comes just after the call has returned.

    A worker that was paused can lose its job without noticing it. ``AsyncJob`` says how to protect its
    writes.

    A new item wakes only one of the waiting workers. If that worker has died, the next one takes over after
    about 5 seconds. The members need a ``--max-txn-ops`` of at least 32.
    """

    def __init__(self, client: CoreClient, name: Text) -> None:
        self._client: Final = client
        self._tickets: Final = Tickets(client, name)
        self._search: Final = Search(self._tickets)
        self._stop: Final = Stop()
        self._taken: Final[dict[bytes, Ticket]] = {}
        """The tickets of the last results of ``get``, which an interruption may have to put back."""

    def __repr__(self) -> str:
        return f"<AsyncQueue {self._tickets.name}>"

    @must_await
    def put(
        self,
        value: Text,
        *,
        priority: int = 0,
        delay: Seconds = 0,
        id: Text | None = None,
        txn: AsyncTransaction | None = None,
    ) -> Coroutine[Any, Any, bool]:
        """Add an item.

        Args:
            value: The item.
            priority: Items with a smaller number come first. It may be negative, and has 32 bits.
            delay: How long no worker gets the item. It may take a second or two longer.
            id: Makes the put safe to repeat. Another put with this ID adds nothing while the item exists, and
                for 10 minutes after it is done. Discarding a failed item frees its ID.
            txn: The transaction of ``transact``, to add the item only if that is committed. Its function must
                pass it, because it may run several times.

        Returns:
            False if nothing was added, because the queue knows the ID.

        Raises:
            EtcdError: No member responds. After an ``UnavailableError`` or ``DeadlineExceededError``, the
                item may have been added.
        """
        data, seconds, item_id = encode(value), _delay(delay, "delay"), b"" if id is None else _id(id)
        if not _is(priority, SupportsIndex) or not -(2**31) <= index(priority) < 2**31:
            raise ValueError(f"the priority must be an integer of 32 bits, not {priority!r}")
        session = self._client._session
        if txn is None and AsyncTransaction._is_calling(session):
            raise ValueError(
                "without txn=txn, the item would be added even if the transaction fails or is repeated. Pass"
                " txn=txn, or put the item after transact"
            )
        if txn is not None and not (_is(txn, AsyncTransaction) and txn._client._session is session):
            raise ValueError(
                "txn is no transaction of this client. Use etcd.queue(...) in etcd.transact(...)"
            )
        putting = self._put(data, index(priority), seconds, item_id, txn)
        if txn is not None:
            txn._calls.append(putting)
        return putting

    async def _put(
        self, data: bytes, priority: int, seconds: float, item_id: bytes, txn: AsyncTransaction | None
    ) -> bool:
        client, tickets, item = self._client, self._tickets, item_name(item_id)
        known, key, failed = (tickets.key(kind, item) for kind in ("ids", "data", "failed"))
        if txn is None:
            found = await client.range(known)
            marker, revision = next(iter(found), None), found.revision
        else:  # no other producer reads this key, unless it has the same ID
            marker, revision = await txn.get(known), txn.revision
        # A failed item that a program has discarded leaves its ticket, and its ID is free again.
        read = client.get if txn is None else txn.get
        if marker is not None and (marker.lease or not await read(failed) or await read(key)):
            return False
        due = await self._search.clock.due(client, seconds)
        writes = tickets.creation(Ticket(item, order_of(priority, revision), id=item_id), due)
        if txn is None and marker is None:
            return await tickets.add(client, item, data, [missing(known)] if item_id else [], writes)
        if txn is None:
            return await tickets.add(
                client, item, data, [missing(key), exists(failed)], [Delete(failed), *writes]
            )
        if marker is not None:
            txn.delete(failed)
        txn.put(key, data)
        for write in writes:
            txn.put(write.key, write.value or "")
        return True

    @markcoroutinefunction
    def put_json(
        self,
        value: Any,
        *,
        priority: int = 0,
        delay: Seconds = 0,
        id: Text | None = None,
        txn: AsyncTransaction | None = None,
    ) -> Coroutine[Any, Any, bool]:
        """Add an item as JSON, like ``put``. Raises TypeError or ValueError if JSON cannot express it."""
        return self.put(json.dumps(value, allow_nan=False), priority=priority, delay=delay, id=id, txn=txn)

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
            QueueStoppedError: ``stop`` was called.
        """
        wait = self._tickets.wait(self._client, wait_seconds)
        worker = IdleWorker(self._client, self._search, wait)
        item = None
        try:
            while item is None:
                async with self._stop.waiting():
                    free = await worker.free_items()
                if not free:
                    break
                async with self._stop.waiting(limits.CALL_SECONDS):
                    taken = await wait.outlast(partial(self._delete, free, worker))
                if isinstance(taken, EtcdError):
                    raise taken
                item = taken
        finally:
            await worker.leave(wait.cleanup_seconds if item is None else 0)
        return item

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
        attempts: int = limits.QUEUE_ATTEMPTS,
        retry_seconds: Seconds | None = None,
        hold_seconds: Seconds | None = None,
    ) -> AsyncJob:
        """Return a job, which takes an item with ``async with``, at least once.

        Args:
            ttl: After how many seconds another worker gets the item if this one dies.
            wait_seconds: How long to wait for an item. None means no limit.
            attempts: After how many attempts an item is set aside: see ``failed``. Those of workers that
                died count, too, but not those that were stopped.
            retry_seconds: How long no worker gets an item after its block has raised an ``Exception``. By
                default, that is a second at first, and doubles with each attempt up to an hour.
            hold_seconds: After how long the item counts as ``lost`` although its block has not ended. Another
                worker gets it within ``ttl`` after that. None means no limit.
        """
        if not _is(attempts, int) or attempts < 1:
            raise ValueError(f"attempts must be at least 1, as in attempts=20, not {attempts!r}")
        retry = None if retry_seconds is None else _delay(retry_seconds, "retry_seconds")
        if retry == 0 and retry_seconds:
            raise ValueError(
                f"retry_seconds must not be negative, as in retry_seconds=30, not {retry_seconds!r}"
            )
        return AsyncJob(
            self, ttl, wait_seconds, attempts=attempts, retry_seconds=retry, hold_seconds=hold_seconds
        )

    async def run(
        self,
        handler: Callable[[AsyncJob], Awaitable[object]],
        *,
        concurrency: int = 1,
        hold_seconds: Seconds | None = None,
        grace_seconds: Seconds | None = limits.QUEUE_GRACE_SECONDS,
        attempts: int = limits.QUEUE_ATTEMPTS,
        retry_seconds: Seconds | None = None,
        ttl: Ttl = 10,
    ) -> None:
        """Call a function for each item, at least once, until ``stop``. It installs no signal handler.

        An item is done when the handler returns. If it raises an exception, that is logged, and the item is
        retried as after the block of ``job``. A cancellation of this call, or an exception from a signal
        handler, gives all items back at once.

        At a limit, an async handler is cancelled. A blocking one runs in a daemon thread, which Python cannot
        interrupt, so it may continue while another thread gets its item. Guard its writes with ``job.held``.

        Args:
            handler: Gets each job.
            concurrency: How many jobs run at the same time.
            hold_seconds: After how long a job fails with ``TimeoutError``. None means no limit.
            grace_seconds: How long jobs may continue after ``stop``. Their items are then given back, without
                using up an attempt. None means no limit.
            attempts: As for ``job``.
            retry_seconds: As for ``job``.
            ttl: As for ``job``.

        Raises:
            EtcdError: The first use of the queue is refused, or the client was closed. Outages and later
                refusals only delay the work.
        """
        workers.check_handler(handler, is_blocking=False)
        if not _is(concurrency, int) or concurrency < 1:
            raise ValueError(f"concurrency must be at least 1, as in concurrency=4, not {concurrency!r}")
        grace = seconds_of(grace_seconds, "grace_seconds")
        new_job = partial(
            self.job, ttl=ttl, attempts=attempts, retry_seconds=retry_seconds, hold_seconds=hold_seconds
        )
        await workers.run(self, new_job, handler, concurrency, math.inf if grace is None else grace)

    def stop(self) -> None:
        """Let this object take no more items. A signal handler or any thread may call this.

        Jobs that have an item continue, and ``run`` then returns. Waiting and later calls of ``job`` and
        ``get`` raise ``QueueStoppedError``. Other objects for the same queue are not affected.
        """
        self._stop.set()

    @property
    def stopped(self) -> bool:
        """Whether ``stop`` was called. A long job can then save its progress, and ``release`` its item."""
        return self._stop.is_set

    async def items(self, state: State, *, limit: int = 100, after: str | None = None) -> list[QueuedItem]:
        """Return a page of the items that are ``waiting``, ``delayed``, ``running`` or ``failed``.

        An item that changes its state between two pages can be missed or repeated.

        Args:
            state: Which items, as in ``counts``.
            limit: The most items in the page. Only the last page has fewer.
            after: The ``position`` of the last item of the previous page.
        """
        if not _is(limit, int) or limit < 1:
            raise ValueError(f"limit must be at least 1, as in limit=100, not {limit!r}")
        return await listing.items(self._client, self._search, state, limit, after or "")

    @must_await
    async def cancel(self, id: Text) -> bool:
        """Remove the waiting, delayed or failed item with an ID, which is then free for a new item.

        This reads the keys of the items before it, so it takes longer in a long queue.

        Returns:
            False if there is no such item, or a worker has it.
        """
        return await listing.cancel(self._client, self._tickets, item_name(_id(id)))

    async def failed(self) -> list[KeyValue]:
        """Return the items that are set aside. To discard one, delete its ``key``."""
        return await census.failed(self._client, self._search)

    async def last_error(self, item: KeyValue) -> str | None:
        """Return why the last attempt at an item of ``failed`` has failed, such as ``KeyError: 'guest'``.

        Returns:
            Up to 1,000 bytes of text, or None if the item was put back, or set aside by an older release.
        """
        if self._search.old.kind(item.key) == b"aside":
            return await self._search.old.last_error(self._client, item)
        ticket = await self._failed_ticket(item)
        return None if ticket is None else ticket.error

    async def retry(self, item: KeyValue) -> bool:
        """Put an item of ``failed`` back in its former place, with no attempts counted.

        Returns:
            False if it has been put back, changed or deleted since ``failed`` returned it.
        """
        if self._search.old.kind(item.key) == b"aside":
            return await self._search.old.retry(self._client, item)
        if (ticket := await self._failed_ticket(item)) is None:
            return False
        when = [ticket.unchanged, mod_revision(item.key) == item.mod_revision]
        then = [Delete(ticket.key), self._tickets.ready(Ticket(ticket.item, ticket.order))]
        return bool(await self._client.txn(when, then))

    async def counts(self) -> QueueCounts:
        """Return how many items are ``waiting``, ``delayed``, ``running`` and ``failed``."""
        return await census.counts(self._client, self._search)

    async def size(self) -> int:
        """Return the number of items, with those being processed or delayed, but without the ``failed``."""
        counts = await self.counts()
        return counts.waiting + counts.delayed + counts.running

    async def _failed_ticket(self, item: KeyValue) -> Ticket | None:
        tickets = self._tickets
        if not (name := tickets.item_of(item.key)):
            raise ValueError(f"{shown(item.key)} is not a failed item of {tickets.subject}")
        return next(iter(tickets.parse(await self._client.range(tickets.key("failed", name)))), None)

    async def _delete(
        self, free: Sequence[Ticket], worker: IdleWorker, _: CoreClient
    ) -> KeyValue | EtcdError | None:
        """Delete the first of some items that is still free. After a cancellation, put it back.

        If the outcome is unknown, the error is returned instead of raised, so that the step is not repeated.
        """
        deleting = asyncio.create_task(self._delete_first(free, worker))
        try:
            await asyncio.wait([deleting])
        except asyncio.CancelledError:
            putting = self._client._session.renewals.spawn(self._put_back(deleting))
            await linger(putting, limits.WAIT_OVERRUN_SECONDS)
            raise
        try:
            return deleting.result()
        except (UnavailableError, DeadlineExceededError) as error:
            if isinstance(error, UnavailableError) and error.unprocessed:
                raise
            error.add_note("An item may have been deleted. Use `job` if no item may be lost.")
            return error

    async def _delete_first(self, free: Sequence[Ticket], worker: IdleWorker) -> KeyValue | None:
        client, tickets = self._client, self._tickets

        async def delete(id_lease: int) -> tuple[Ticket, KeyValue | None] | None:
            request = Txn((), worker.leaving).message()
            tickets.offer(
                request, free, lambda one, to: to.MergeFrom(Txn((), tickets.ending(one, id_lease)).message())
            )
            return tickets.chosen(free, await client.call("KV/Txn", request, pb.TxnResponse))

        if free[0].item:
            chosen = await tickets.end(client, free, delete)
            ticket, item = chosen or (free[0], None)
        else:
            when, then = self._search.old.taking(free[0])
            done = await client.txn(when, [Get(free[0].key), *then, *worker.leaving])
            ticket, item = free[0], reads_of(done)[0][0] if done else None
        if item is not None:
            self._taken[item.key] = ticket
            if len(self._taken) > limits.QUEUE_PAGE_ITEMS:
                del self._taken[next(iter(self._taken))]
        return item

    async def _unget(self, item: KeyValue | None) -> None:
        """Put back an item that an interrupted call could not return."""
        await self._put_back(asyncio.sleep(0, item))

    async def _put_back(self, deleting: Awaitable[KeyValue | None]) -> None:
        """Undo a deletion. The put is not retried, because a repetition could add the item twice."""
        tickets = self._tickets
        try:
            if (item := await deleting) is not None:
                name = tickets.item_of(item.key) or item_name()
                ticket = self._taken.get(item.key) or Ticket(name, order_of(0, item.create_revision))
                writes = tickets.creation(ticket._replace(item=name))
                await tickets.add(self._client, name, item.value, [], writes)
        except (EtcdError, asyncio.CancelledError) as error:  # the second: the client was closed
            _LOGGER.error("a cancelled get may have lost an item of %s: %r", tickets.subject, error)


@final
@guarded_async
class AsyncJob:
    """An item of a queue, which this worker has from the beginning of the block to its end.

    A worker that was paused, or cut off from the members, for ``ttl`` seconds has lost the item, and another
    worker begins with it. The first worker may continue for a moment. At the end of its block, it gets a
    ``LeaseNotFoundError``. ``held`` makes sure that only one worker writes a result:

        await client.txn([job.held, exists(job.item.key)], [Put("result", "..."), Delete(job.item.key)])

    The second condition makes that safe to repeat after a timeout.

    An ``Exception`` in the block uses up an attempt. ``SystemExit``, ``KeyboardInterrupt`` and a cancellation
    give the item back like ``release``. Only after 20 such stops do they count as failures, because the item
    itself then probably causes them, as with a time limit that it always exceeds.

    During an outage, the end of the block waits until it can delete the item, but only for ``ttl`` seconds
    once the queue is stopped. If the block has called a write of the client without awaiting it, its
    end raises ``RuntimeError``, and the item is retried.

    The errors below are raised at the beginning of the block.

    Raises:
        WaitTimeoutError: The cluster has confirmed that no item was free at the end of ``wait_seconds``.
        EtcdError: The user may not use the keys, or no member responds at the end of ``wait_seconds``. No
            item is lost.
        QueueStoppedError: The queue's ``stop`` was called.
    """

    def __init__(
        self,
        queue: AsyncQueue,
        ttl: Ttl,
        wait_seconds: Seconds | None,
        *,
        attempts: int,
        retry_seconds: float | None,
        hold_seconds: Seconds | None,
    ) -> None:
        self._queue: Final = queue
        self._client: Final = queue._client
        self._tickets: Final = queue._tickets
        self._ttl: Final = ttl_seconds(ttl)
        self._wait_seconds: Final = checked_wait(wait_seconds)
        self._hold_seconds: Final = checked_hold(hold_seconds)
        self._attempts: Final = attempts
        self._retry_seconds: Final = retry_seconds
        self._claim = Claim(self._client, self._tickets, self._ttl)
        self._limit: asyncio.TimerHandle | None = None
        self._held_until = math.inf
        self._item: KeyValue | None = None
        self._attempt = 0
        self._id: str | None = None
        self._in_use = False
        self._waits_for_cleanup = True
        self._knows_loss = False
        """Whether the program has seen ``lost``, so that it may have ended its work early."""
        self._writes: Writes | None = None
        self._given_up: Outcome | None = None
        """What ``release`` or ``reject`` has chosen."""

    def __repr__(self) -> str:
        item = self._item if self._in_use else None
        state = "no item" if item is None else f"item {shown(item.key)}{', lost' if self._is_lost() else ''}"
        return f"<AsyncJob of {self._tickets.name}, {state}>"

    @property
    def item(self) -> KeyValue:
        """The item. Its key is the same in each attempt, and can hold the progress of the work."""
        if self._item is None:
            raise RuntimeError("the job has no item: use `with`, whose end also marks it as done")
        return self._item

    @property
    def id(self) -> str | None:
        """The ID with which the item was put. Releases before 0.5.0 did not store it."""
        _ = self.item  # raises an error if there is none
        return self._id

    @property
    def attempt(self) -> int:
        """The number of this attempt, from 1."""
        _ = self.item  # raises an error if there is none
        return self._attempt

    @property
    def held(self) -> Comparison:
        """A condition for transactions: no other worker has got the item."""
        if self._claim.lease._inherited:
            raise forks.parents("the job")
        _ = self.item
        return self._client._held(self._claim.held)

    @property
    def lost(self) -> bool:
        """Whether another worker may have the item. Once you have seen that, the item stays in the queue."""
        self._knows_loss = self._knows_loss or self._is_lost()
        return self._knows_loss

    def _is_lost(self) -> bool:
        return self._claim.lease.lost or clock() >= self._held_until

    @markcoroutinefunction
    def release(self, *, delay: Seconds = 0) -> Coroutine[Any, Any, None]:
        """Give the item back, without using up an attempt. The end of the block then does nothing.

        Args:
            delay: How long no worker gets the item. From its fourth release or stop on, that is at least a
                second, so that an item which is always given back lets the others pass.

        Raises:
            NoSpaceError: The store is full. The client keeps trying; if it ends first, the attempt counts.
            LeaseNotFoundError: The job was lost, and another worker has dealt with the item.
        """
        return self._give_up(partial(self._released, _delay(delay, "delay")))

    @markcoroutinefunction
    def reject(self, reason: str) -> Coroutine[Any, Any, None]:
        """Set the item aside without further attempts. The end of the block then does nothing.

        Args:
            reason: What the queue's ``last_error`` will return.

        Raises:
            LeaseNotFoundError: The job was lost, and another worker has dealt with the item.
        """
        if not _is(reason, str):
            raise ValueError(f'the reason is a text, as in reject("no such user"), not {reason!r}')
        return self._give_up(partial(self._rejected, reason))

    async def __aenter__(self) -> AsyncJob:
        if self._in_use:
            raise RuntimeError("a job has one item at a time; create another one for each thread or task")
        self._in_use = True
        try:
            if not await self._take(self._tickets.wait(self._client, self._wait_seconds)):
                raise WaitTimeoutError(DEADLINE_EXCEEDED, "the queue is empty")
        except BaseException:
            self._in_use = False
            raise
        self._claim.guard()
        self._writes = Writes()
        if (seconds := self._hold_seconds) is not None:
            self._held_until = clock() + seconds  # the timer is late if the event loop is blocked
            subject = f"its item of {self._tickets.subject}"
            stop = partial(stop_renewing, self._client, self._claim.lease, subject, seconds)
            self._limit = asyncio.get_running_loop().call_later(seconds, stop)
        return self

    async def __aexit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        claim, wait = self._claim, self._tickets.wait(self._client)
        outcome: Outcome = partial(self._failed, _LOST)
        writes, self._writes = self._writes, None
        if writes is not None:
            writes.end()
        try:
            if self._given_up is not None:
                outcome = self._given_up
            elif error is not None:
                reason = _describe(error, _[0] if _ else None)
                is_failure = issubclass(error, Exception)
                outcome = partial(self._failed, reason) if is_failure else partial(self._stopped, reason)
            elif writes is not None and (name := await writes.forgotten()):
                reason = f"the job is not done, because `await` is missing before {name}"
                outcome = partial(self._failed, reason)
                raise RuntimeError(reason)
            elif not claim.lease._inherited:
                # An unconfirmed lease may be alive. The deletion compares the claim, so the store decides.
                claim.is_finished = not self._knows_loss and clock() < self._held_until
                if not (claim.is_finished and await self._unless_stopped(wait, claim.finish)):
                    raise lost(_LOST)
        finally:
            self._in_use = False
            if self._limit is not None and not claim.lease._inherited:
                self._limit.cancel()
            is_urgent = self._waits_for_cleanup or claim.may_have_item or self._queue.stopped
            await claim.close(outcome, wait.cleanup_seconds if is_urgent else 0)

    async def _unless_stopped(self, wait: Wait, step: Callable[[CoreClient], Awaitable[bool]]) -> bool:
        """Retry a step, but let a stopped worker exit when its lease would have expired."""
        try:
            async with self._queue._stop.waiting(self._claim.lease.ttl):
                return await wait.outlast(step)
        except QueueStoppedError:
            raise lost("The queue was stopped, and the cluster has not confirmed the job's end.") from None

    async def _take(self, wait: Wait) -> bool:
        """Wait for an item, and claim it. Return False if there was none in time."""
        self._claim, self._held_until = Claim(self._client, self._tickets, self._ttl), math.inf
        item = self._item = self._given_up = None
        self._knows_loss = False
        worker = IdleWorker(self._client, self._queue._search, wait)
        try:
            async with self._queue._stop.waiting():
                while item is None and (free := await worker.free_items()):
                    item = await wait.outlast(partial(self._take_first, free, worker))
        finally:
            if item is None:
                seconds = wait.cleanup_seconds
                closing = asyncio.gather(worker.leave(seconds), self._claim.close(self._untouched, seconds))
                await linger(closing, 2 * limits.WAIT_OVERRUN_SECONDS)
            else:
                await worker.leave(0)
        self._item = item
        return item is not None

    async def _take_first(
        self, free: Sequence[Ticket], worker: IdleWorker, client: CoreClient
    ) -> KeyValue | None:
        """Try to get one of some items. The lease begins with the first attempt, not with the wait."""
        if not free[0].item:
            for ticket in free[: self._tickets.hints.width]:
                await self._queue._search.old.convert(client, ticket)
            return None
        for _ in range(limits.RETRIES):
            if self._claim.lease.lost:
                await self._replace_claim(client)
            claim = self._claim
            if not claim.lease.id:
                await claim.lease.grant()
            try:
                taken = await claim.take(client, free, self._attempts, worker.leaving)
            except LeaseNotFoundError:
                await self._replace_claim(client)
                continue
            if taken is None:
                return None
            ticket, item = taken
            if item is not None and not claim.lease.lost:
                self._attempt, self._id = ticket.attempts, id_text(ticket.id)
                return item
            if item is None:
                await claim.finish(client)
            await self._replace_claim(client)
            return None
        raise lost_at_once(self._tickets.subject)

    async def _replace_claim(self, client: CoreClient) -> None:
        if self._claim.may_have_item:
            await self._claim.give_up(client, self._untouched)
        await self._claim.close(self._untouched, 0)
        self._claim = Claim(self._client, self._tickets, self._ttl)

    def _give_up(self, outcome: Outcome) -> Coroutine[Any, Any, None]:
        """Choose the outcome at once, so that the end of the block applies it if ``await`` is missing."""
        if self._claim.lease._inherited:
            raise forks.parents("the job")
        if not self._in_use or self._item is None or self._given_up is not None:
            raise RuntimeError("the job has no item: call `release` or `reject` once, in its `with` block")
        self._given_up, self._held_until = outcome, 0.0
        return self._move_on(self._claim, outcome)

    async def _move_on(self, claim: Claim, outcome: Outcome) -> None:
        wait = self._tickets.wait(self._client)
        wait.has_worked = False  # a refusal must not hold up a stop; the end of the block tries again
        if not await self._unless_stopped(wait, lambda one: claim.give_up(one, outcome)):
            raise lost("The job's lease has ended, so another worker may have the item.")

    # -- where the ticket goes if the item is not done -----------------------------------------------------

    async def _untouched(self, _client: CoreClient, ticket: Ticket, _revision: int) -> Put:
        return self._tickets.ready(ticket._replace(attempts=ticket.attempts - 1))

    async def _released(self, seconds: float, client: CoreClient, ticket: Ticket, revision: int) -> Put:
        ticket = ticket._replace(attempts=ticket.attempts - 1, stops=ticket.stops + 1)
        if ticket.stops > limits.QUEUE_STOPS_IN_PLACE:
            seconds = max(seconds, limits.QUEUE_FIRST_RETRY_SECONDS)
        due = await self._queue._search.clock.due(client, seconds)
        return self._tickets.ready(ticket.behind(revision) if due else ticket, due)

    async def _stopped(self, reason: str, client: CoreClient, ticket: Ticket, revision: int) -> Put:
        if ticket.stops >= limits.QUEUE_FREE_STOPS:
            return await self._failed(reason, client, ticket, revision)
        return await self._released(0, client, ticket, revision)

    async def _failed(self, reason: str, client: CoreClient, ticket: Ticket, revision: int) -> Put:
        if ticket.attempts >= ticket.limit:
            return await self._rejected(reason, client, ticket, revision)
        if (seconds := self._retry_seconds) is None:
            first, longest = limits.QUEUE_FIRST_RETRY_SECONDS, limits.QUEUE_LONGEST_RETRY_SECONDS
            seconds = backoff(ticket.attempts - 1, first, longest) * random.uniform(0.75, 1)
        return self._tickets.ready(
            ticket.behind(revision), await self._queue._search.clock.due(client, seconds)
        )

    async def _rejected(self, reason: str, _client: CoreClient, ticket: Ticket, _revision: int) -> Put:
        key = shown(self._tickets.key("data", ticket.item))
        _LOGGER.warning("%s is set aside after %d attempts", key, ticket.attempts)
        return self._tickets.failed(ticket, reason)


def _is(argument: object, *types: type) -> bool:
    """Check the type of an argument, since a program may have no type checker."""
    return isinstance(argument, types)


def _delay(duration: Seconds, name: str) -> float:
    """Return a delay in seconds. One that was computed from a time may just have passed."""
    seconds = seconds_of(duration, name)
    if seconds is None or not -(2**40) < seconds < 2**40:
        raise ValueError(f"{name} must be finite, as in {name}=30, not {duration!r}")
    return max(seconds, 0)


def _id(item_id: Text) -> bytes:
    if not (_is(item_id, str, bytes) and item_id):
        raise ValueError(f'id is a str or bytes that is not empty, as in id="order-17", not {item_id!r}')
    return item_id if isinstance(item_id, bytes) else item_id.encode(errors="surrogateescape")


def _describe(error: type[BaseException], exception: object) -> str:
    """Return an exception as the end of a traceback shows it."""
    if not isinstance(exception, BaseException):
        return error.__name__
    if isinstance(exception, BaseExceptionGroup):
        return "; ".join(_describe(type(inner), inner) for inner in exception.exceptions)
    return "".join(traceback.format_exception_only(exception)).strip()
