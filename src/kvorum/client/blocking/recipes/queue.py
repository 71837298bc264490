"""The blocking form of ``recipes/queue.py``. Written by ``scripts/blocking_client.py``."""

from typing import Any, final

from kvorum.client.expiry import Seconds, Ttl
from kvorum.client.interruptions.blocks import guarded
from kvorum.client.keys import Text
from kvorum.client.operations import Comparison
from kvorum.client.recipes.queue import AsyncJob, AsyncQueue
from kvorum.client.results import KeyValue
from kvorum.client.threads.portal import Blocking


@final
class Queue(Blocking[AsyncQueue]):
    """A queue of work for any number of processes.

        queue = client.queue("mails")
        queue.put("to: ada")

        with queue.job(attempts=5, retry_seconds=30) as job:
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

    A worker that was paused can lose its job without noticing it. ``Job`` says how to protect its
    writes.

    A new item wakes only one of the waiting workers. If that worker has died, the next one takes over after
    about 5 seconds. The members need a ``--max-txn-ops`` of at least 32.
    """

    def __repr__(self) -> str:
        return repr(self._inner).replace("Async", "", 1)

    def put(self, value: Text, *, priority: int = 0) -> None:
        """Add an item.

        Args:
            value: The item.
            priority: Items with a smaller number come first. It may be negative, and has 32 bits.

        Raises:
            EtcdError: No member responds. After an ``UnavailableError`` or ``DeadlineExceededError``, the
                item may have been added.
        """
        self._portal.run(self._inner.put(value, priority=priority))

    def put_json(self, value: Any, *, priority: int = 0) -> None:
        """Add an item as JSON. Raises TypeError or ValueError if JSON cannot express it."""
        self._portal.run(self._inner.put_json(value, priority=priority))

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
        attempts: int | None = None,
        retry_seconds: Seconds = 0,
        hold_seconds: Seconds | None = None,
    ) -> "Job":
        """Return a job, which takes an item with ``with``, at least once.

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

    def failed(self) -> list[KeyValue]:
        """Return the items that have used up their ``attempts``. To discard one, delete its ``key``."""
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

    def size(self) -> int:
        """Return the number of items, with those being processed or delayed, but without the ``failed``."""
        return self._portal.run(self._inner.size())


@final
@guarded
class Job(Blocking[AsyncJob]):
    """An item of a queue, which this worker has from the beginning of the block to its end.

    A worker that was paused, or cut off from the members, for ``ttl`` seconds has lost the item, and another
    worker begins with it. The first worker may continue for a moment. At the end of its block, it gets a
    ``LeaseNotFoundError``. ``held`` makes sure that only one worker writes a result:

        client.txn(when=[job.held], then=[Put("result", "..."), Delete(job.item.key)])

    During an outage, the end of the block waits until it can delete the item.

    The errors below are raised at the beginning of the block.

    Raises:
        WaitTimeoutError: The cluster has confirmed that no item was free at the end of ``wait_seconds``.
        EtcdError: The user may not use the keys, or no member responds at the end of ``wait_seconds``. No
            item is lost.
    """

    def __repr__(self) -> str:
        return repr(self._inner).replace("Async", "", 1)

    @property
    def item(self) -> KeyValue:
        """The item."""
        return self._inner.item

    @property
    def attempt(self) -> int:
        """The number of this attempt, from 1. Only jobs with ``attempts`` or ``retry_seconds`` count."""
        return self._inner.attempt

    @property
    def held(self) -> Comparison:
        """A condition for transactions: no other worker has got the item."""
        return self._inner.held

    @property
    def lost(self) -> bool:
        """Whether another worker may have the item."""
        return self._inner.lost

    def __enter__(self) -> "Job":
        self._portal.enter(self._inner)
        return self

    def __exit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        self._portal.leave(self._inner, error, *_[:1])
