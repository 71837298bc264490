"""A queue of work for any number of processes."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, final

from kvorum.client import limits
from kvorum.client.errors import DeadlineExceededError, LeaseNotFoundError
from kvorum.client.keys import Text, prefix
from kvorum.client.operations import Comparison, Delete, Put, Txn, lease_of
from kvorum.client.recipes.items import Items
from kvorum.client.recipes.leases import lost, revoke
from kvorum.client.recipes.waiting import end_of
from kvorum.client.results import KeyValue
from kvorum.errors import DEADLINE_EXCEEDED
from kvorum.proto import rpc_pb2 as pb

if TYPE_CHECKING:
    from kvorum.client.asynchronous import AsyncClient


@final
class AsyncQueue:
    """A queue of work for any number of processes.

        queue = client.queue("mails")
        await queue.put("to: ada")

        async with queue.job() as job:
            send(job.item.text)

    Items with a smaller ``priority`` come first. Among equals, an item comes after all those whose ``put``
    had returned before its own began.

    There are two ways to take an item:

    - ``job`` processes each item **at least once**. The item is deleted when the block has ended without an
      exception. If the block ends with one, or the worker dies, another worker gets the item.
    - ``get`` returns each item **at most once**. It deletes the item at once. If the worker dies then, the
      answer is lost, or the call is cancelled, the item is lost, too. So limit the wait with
      ``wait_seconds``, not with ``asyncio.timeout``.

    A worker that was paused can lose its job without noticing it. ``AsyncJob`` says how to protect its
    writes.

    Each new item wakes all waiting workers, and one of them gets it. Some hundreds of workers are no problem.
    The members need a ``--max-txn-ops`` of at least 32.
    """

    def __init__(self, client: "AsyncClient", name: Text) -> None:
        self._client: Final = client
        self._items: Final = Items(client, name)

    async def put(self, value: Text, *, priority: int = 0) -> None:
        """Add an item.

        Args:
            value: The item.
            priority: Items with a smaller number come first. It may be negative, and has 32 bits.

        Raises:
            EtcdError: No member answers. After an ``UnavailableError`` or ``DeadlineExceededError``, the item
                may have been added.
        """
        await self._items.put(value, priority)

    async def get(self, *, wait_seconds: float | None = None) -> KeyValue | None:
        """Take an item, at most once.

        Args:
            wait_seconds: How long to wait for an item. 0 only tries, and None waits without a limit.

        Returns:
            The item, or None if there was no item in time.

        Raises:
            EtcdError: No member answers. After an ``UnavailableError`` or ``DeadlineExceededError``, an item
                may be lost.
        """
        until = end_of(wait_seconds)
        while items := await self._items.free(until):
            taken = await self._items.take(items, lambda item: [Delete(item)])
            if taken is not None:
                return taken
        return None

    def job(self, *, ttl: int = 10, wait_seconds: float | None = None) -> "AsyncJob":
        """Return a job, which takes an item with ``async with``, at least once.

        Args:
            ttl: After how many seconds another worker gets the item if this one dies.
            wait_seconds: How long to wait for an item. None is no limit.
        """
        return AsyncJob(self._client, self._items, ttl, wait_seconds)

    async def size(self) -> int:
        """Return the number of items, with those that workers process."""
        return await self._client.count(prefix(self._items.prefix))


@final
class AsyncJob:
    """An item of a queue, which this worker has from the beginning of the block to its end.

    A worker that was paused, or cut off from the members, for ``ttl`` seconds has lost the item, and another
    worker begins with it. The first worker may continue for a moment. At the end of its block, it gets a
    ``LeaseNotFoundError``. ``held`` makes sure that only one worker writes a result:

        await client.txn(when=[job.held], then=[Put("result", "..."), Delete(job.item.key)])

    Raises, at the beginning of the block:
        DeadlineExceededError: There was no item in time.
        EtcdError: No member answers, or a member has failed during the call. No item is lost.
    """

    def __init__(self, client: "AsyncClient", items: Items, ttl: int, wait_seconds: float | None) -> None:
        self._client: Final = client
        self._items: Final = items
        self._lease: Final = client.lease(ttl)
        self._wait_seconds: Final = wait_seconds
        self._item: KeyValue | None = None
        self._in_use = False

    @property
    def item(self) -> KeyValue:
        """The item."""
        if self._item is None:
            raise RuntimeError("the job has no item")
        return self._item

    @property
    def held(self) -> Comparison:
        """A condition for transactions: no other worker has got the item."""
        return lease_of(self._items.claim(self.item.key)) == self._lease.id

    @property
    def lost(self) -> bool:
        """Whether another worker may have the item."""
        return self._lease.lost

    async def __aenter__(self) -> "AsyncJob":
        if self._in_use:
            raise RuntimeError("a job has one item at a time; create another one for each thread or task")
        until = end_of(self._wait_seconds)
        self._in_use = True
        item = None
        try:
            while item is None:
                items = await self._items.free(until)
                if not items:
                    raise DeadlineExceededError(DEADLINE_EXCEEDED, "the queue is empty")
                item = await self._claim(items)
        finally:
            if item is None:
                self._in_use = False
                await revoke(self._lease)
        self._item = item
        return self

    async def __aexit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        try:
            if error is None:
                await self._finish()
        finally:
            self._in_use = False
            await revoke(self._lease)

    async def _claim(self, items: Sequence[bytes]) -> KeyValue | None:
        """Try to get one of some items. The lease begins with the first attempt, not with the wait."""
        lease = self._lease
        for _ in range(limits.REPEATS):
            if not lease.remaining:
                await revoke(lease)
                await lease.grant()
            try:
                return await self._items.take(items, lambda item: [Put(self._items.claim(item), "", lease)])
            except LeaseNotFoundError:
                await revoke(lease)  # the next attempt gets another one
        raise lost()  # the endpoints may belong to different clusters

    async def _finish(self) -> None:
        """Delete the item. The members may get the request twice, because the second one changes nothing."""
        request = Txn([self.held], [Delete(self.item.key)]).message()
        answer = await self._client.call("KV/Txn", request, pb.TxnResponse, repeatable=True)
        if not answer.succeeded:
            raise lost()
