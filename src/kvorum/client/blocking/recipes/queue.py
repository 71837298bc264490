"""The blocking form of ``recipes/queue.py``. Written by ``scripts/blocking_client.py``."""

from collections.abc import Callable
from typing import Any, final

from kvorum.client import limits
from kvorum.client.blocking.recipes.transaction import Transaction
from kvorum.client.expiry import Seconds, Ttl
from kvorum.client.interruptions.blocks import guarded
from kvorum.client.keys import Text
from kvorum.client.operations import Comparison
from kvorum.client.recipes import workers
from kvorum.client.recipes.queue import AsyncJob, AsyncQueue
from kvorum.client.recipes.queueing.census import QueueCounts
from kvorum.client.recipes.queueing.listing import QueuedItem, State
from kvorum.client.results import KeyValue
from kvorum.client.threads.portal import Blocking, BlockingContext


@final
class Queue(Blocking[AsyncQueue]):
    """A queue of work for any number of processes.

        queue = client.queue("mails")
        queue.put("to: ada")

        with queue.job() as job:
            send(job.item.text)

    A worker that takes items until it is stopped is one call: ``queue.run(handler, concurrency=4)``.

    Items with a smaller ``priority`` come first. Among equals, an item comes after all those whose ``put``
    had returned before its own began. An item that has failed counts as put at the time of its failure.

    There are two ways to take an item:

    - ``job`` processes each item **at least once**. The item is deleted when the block has ended without an
      exception. If the block ends with one, or the worker dies, the item is retried, and finally set aside.
    - ``get`` returns each item **at most once**. It deletes the item with one write, which also works while
      the store is out of space. The item is lost if the worker dies then, or the response does not arrive. A
      call that is cancelled or interrupted puts its item back, but only ``job`` protects it from an
      interruption that comes just after the call has returned.

    A worker that was paused can lose its job without noticing it. ``Job`` says how to protect its
    writes.

    A new item wakes only one of the waiting workers. If that worker has died, the next one takes over after
    about 5 seconds. The members need a ``--max-txn-ops`` of at least 32.
    """

    def put(
        self,
        value: Text,
        *,
        priority: int = 0,
        delay: Seconds = 0,
        id: Text | None = None,
        txn: Transaction | None = None,
    ) -> bool:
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
        return self._portal.run(
            self._inner.put(
                value, priority=priority, delay=delay, id=id, txn=None if txn is None else txn._inner
            )
        )

    def put_json(
        self,
        value: Any,
        *,
        priority: int = 0,
        delay: Seconds = 0,
        id: Text | None = None,
        txn: Transaction | None = None,
    ) -> bool:
        """Add an item as JSON, like ``put``. Raises TypeError or ValueError if JSON cannot express it."""
        return self._portal.run(
            self._inner.put_json(
                value, priority=priority, delay=delay, id=id, txn=None if txn is None else txn._inner
            )
        )

    def get(self, *, wait_seconds: Seconds | None = None) -> KeyValue | None:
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
        return self._portal.run(self._inner.get(wait_seconds=wait_seconds), self._inner._unget)

    def get_json(self, default: Any = None, *, wait_seconds: Seconds | None = None) -> Any:
        """Take an item like ``get``, and return it parsed as JSON, or ``default`` if there was none in time.

        Raises:
            ValueError: The item is not JSON. It is deleted nevertheless; ``job`` would keep it.
        """
        getting = self._inner._get_parsed(default, wait_seconds)
        return self._portal.run(getting, lambda taken: self._inner._unget(taken[0]))[1]

    def job(
        self,
        *,
        ttl: Ttl = 10,
        wait_seconds: Seconds | None = None,
        attempts: int = limits.QUEUE_ATTEMPTS,
        retry_seconds: Seconds | None = None,
        hold_seconds: Seconds | None = None,
    ) -> Job:
        """Return a job, which takes an item with ``with``, at least once.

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
        return Job.wrap(
            self._portal,
            self._inner.job(
                ttl=ttl,
                wait_seconds=wait_seconds,
                attempts=attempts,
                retry_seconds=retry_seconds,
                hold_seconds=hold_seconds,
            ),
        )

    def run(
        self,
        handler: Callable[[Job], object],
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
        workers.check_handler(handler, is_blocking=True)
        workers.run_in_threads(
            self._portal,
            lambda in_thread: self._inner.run(
                in_thread,
                concurrency=concurrency,
                hold_seconds=hold_seconds,
                grace_seconds=grace_seconds,
                attempts=attempts,
                retry_seconds=retry_seconds,
                ttl=ttl,
            ),
            lambda job: handler(Job.wrap(self._portal, job)),
        )

    def stop(self) -> None:
        """Let this object take no more items. A signal handler or any thread may call this.

        Jobs that have an item continue, and ``run`` then returns. Waiting and later calls of ``job`` and
        ``get`` raise ``QueueStoppedError``. Other objects for the same queue are not affected.
        """
        return self._inner.stop()

    @property
    def stopped(self) -> bool:
        """Whether ``stop`` was called. A long job can then save its progress, and ``release`` its item."""
        return self._inner.stopped

    def items(self, state: State, *, limit: int = 100, after: str | None = None) -> list[QueuedItem]:
        """Return a page of the items that are ``waiting``, ``delayed``, ``running`` or ``failed``.

        An item that changes its state between two pages can be missed or repeated.

        Args:
            state: Which items, as in ``counts``.
            limit: The most items in the page. Only the last page has fewer.
            after: The ``position`` of the last item of the previous page.
        """
        return self._portal.run(self._inner.items(state, limit=limit, after=after))

    def cancel(self, id: Text) -> bool:
        """Remove the waiting, delayed or failed item with an ID, which is then free for a new item.

        This reads the keys of the items before it, so it takes longer in a long queue.

        Returns:
            False if there is no such item, or a worker has it.
        """
        return self._portal.run(self._inner.cancel(id))

    def failed(self) -> list[KeyValue]:
        """Return the items that are set aside. To discard one, delete its ``key``."""
        return self._portal.run(self._inner.failed())

    def last_error(self, item: KeyValue) -> str | None:
        """Return why the last attempt at an item of ``failed`` has failed, such as ``KeyError: 'guest'``.

        Returns:
            Up to 1,000 bytes of text, or None if the item was put back, or set aside by an older release.
        """
        return self._portal.run(self._inner.last_error(item))

    def retry(self, item: KeyValue) -> bool:
        """Put an item of ``failed`` back in its former place, with no attempts counted.

        Returns:
            False if it has been put back, changed or deleted since ``failed`` returned it.
        """
        return self._portal.run(self._inner.retry(item))

    def counts(self) -> QueueCounts:
        """Return how many items are ``waiting``, ``delayed``, ``running`` and ``failed``."""
        return self._portal.run(self._inner.counts())

    def size(self) -> int:
        """Return the number of items, with those being processed or delayed, but without the ``failed``."""
        return self._portal.run(self._inner.size())


@final
@guarded
class Job(BlockingContext[AsyncJob]):
    """An item of a queue, which this worker has from the beginning of the block to its end.

    A worker that was paused, or cut off from the members, for ``ttl`` seconds has lost the item, and another
    worker begins with it. The first worker may continue for a moment. At the end of its block, it gets a
    ``LeaseNotFoundError``. ``held`` makes sure that only one worker writes a result:

        client.txn([job.held, exists(job.item.key)], [Put("result", "..."), Delete(job.item.key)])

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

    @property
    def item(self) -> KeyValue:
        """The item. Its key is the same in each attempt, and can hold the progress of the work."""
        return self._inner.item

    @property
    def id(self) -> str | None:
        """The ID with which the item was put. Releases before 0.5.0 did not store it."""
        return self._inner.id

    @property
    def attempt(self) -> int:
        """The number of this attempt, from 1."""
        return self._inner.attempt

    @property
    def held(self) -> Comparison:
        """A condition for transactions: no other worker has got the item."""
        return self._inner.held

    @property
    def lost(self) -> bool:
        """Whether another worker may have the item. Once you have seen that, the item stays in the queue."""
        return self._inner.lost

    def release(self, *, delay: Seconds = 0) -> None:
        """Give the item back, without using up an attempt. The end of the block then does nothing.

        Args:
            delay: How long no worker gets the item. From its fourth release or stop on, that is at least a
                second, so that an item which is always given back lets the others pass.

        Raises:
            NoSpaceError: The store is full. The client keeps trying; if it ends first, the attempt counts.
            LeaseNotFoundError: The job was lost, and another worker has dealt with the item.
        """
        self._portal.finish(self._inner.release(delay=delay))

    def reject(self, reason: str) -> None:
        """Set the item aside without further attempts. The end of the block then does nothing.

        Args:
            reason: What the queue's ``last_error`` will return.

        Raises:
            LeaseNotFoundError: The job was lost, and another worker has dealt with the item.
        """
        self._portal.finish(self._inner.reject(reason))

    def __exit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        self._portal.leave(self._inner, error, *_[:1])
