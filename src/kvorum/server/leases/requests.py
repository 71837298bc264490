"""The path of the requests that only the leader's lessor can answer: renewals and TimeToLive.

The leader answers once a majority has confirmed it after the request arrived, because a replaced leader would
acknowledge renewals that are lost (``docs/design/leases.md``). Requests wait in one queue, and go in batches
to whichever member leads. A lease that a batch leaves unanswered gets a request of its own, so that it delays
no others. Source: etcd ``server/etcdserver/v3_server.go`` (LeaseRenew, LeaseTimeToLive).
"""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from functools import partial
from typing import Final, final

from kvorum import errors
from kvorum.base import limits
from kvorum.cluster.remote_lease_renewal import NO_SENDER, RemoteLessor, Results, Sender
from kvorum.runtime import failpoint
from kvorum.runtime.callbacks import settle
from kvorum.runtime.memory import Pool
from kvorum.runtime.tasks import checkpoint, lanes
from kvorum.runtime.timers import Timers, pause
from kvorum.server.fair_lock import FairLock
from kvorum.server.position import MemberPosition

LEASE_LEADER_RETRY_SECONDS: Final = 0.25
"""The pause before a retry while there is no leader (etcd ``waitLeader``: once in an election timeout)."""
LEASE_REQUESTS_TO_LEADER: Final = 4
"""Single renewals that a follower forwards at the same time, each on a connection of its own, and as many
TimeToLive requests. Clients take turns (etcd: no bound)."""
MAX_WAITING_RENEWALS: Final = 2000
"""Renewals of all streams that wait together, and may continue in one turn of the loop. Beyond it, a stream
renews one lease at a time (etcd: always)."""
KEEPALIVES_PER_WRITE: Final = 300
"""Keepalive responses gathered for one write. At fifty bytes each they fit into one frame."""

type Answered[T] = Callable[[Results[T]], None]


@final
class RenewalBudget(Pool):
    """Counts the renewals that wait, and makes batches smaller as their number grows.

    The first renewal of a batch does not count, so each stream can always renew one lease.
    """

    def batch_size(self, client: object) -> int:
        """Return how many leases a stream of the connection ``client`` may renew together.

        The client's own renewals count twice, so that half of the limit is left for other clients.
        """
        room = MAX_WAITING_RENEWALS - self.used - self.owners.get(client, 0)
        return max(1, min(room // 4, KEEPALIVES_PER_WRITE))

    def spend(self, client: object, renewals: int) -> AbstractContextManager[None]:
        return self.reserve(renewals - 1, client)


@final
class LeaseRequests[T]:
    """The requests of one kind. At most one batch is under way, and later requests form the next one.

    Args:
        can_answer: returns whether this member leads, and needs neither heartbeats nor log entries.
        confirm: waits for a majority, and returns whether it has confirmed this member as the leader.
        answer: returns the results of a confirmed leader, with None for each lease that has to wait.
        answer_one: waits for such a lease. It returns None unless this member is the confirmed leader.
    """

    def __init__(
        self,
        position: MemberPosition,
        timers: Timers,
        timeout_seconds: float,
        can_answer: Callable[[list[int], Sender], bool],
        confirm: Callable[[], Awaitable[bool]],
        answer: Callable[[list[int]], list[T | None]],
        answer_one: Callable[[int], Awaitable[T | None]],
    ) -> None:
        self.position, self.timers, self.timeout_seconds = position, timers, timeout_seconds
        self.can_answer, self.confirm, self.answer, self.answer_one = can_answer, confirm, answer, answer_one
        self.remote: RemoteLessor[T] | None = None
        self.budget = RenewalBudget()
        self._singles = RenewalBudget()  # they can wait for seconds, and must not make batches smaller
        self._places = FairLock(LEASE_REQUESTS_TO_LEADER)
        self._queue: OrderedDict[Answered[T], list[int]] = OrderedDict()
        self._batch: list[tuple[Answered[T], list[int]]] = []
        """The requests under way. Later ones must not join them: their confirmation may have begun."""
        self._task: asyncio.Task[None] | None = None
        """Sends the batches. It exists while a request is queued or under way, and answers all at its end."""

    def answer_now(self, lease_ids: list[int], sender: Sender = NO_SENDER) -> Results[T]:
        """Return the results if this member is the leader and need not wait for a majority."""
        if failpoint.enabled and failpoint.status("beforeCheckpointInLeaseRenew") is not None:
            return None  # ``confirm`` passes that failpoint
        return self.answer(lease_ids) if self.can_answer(lease_ids, sender) else None

    async def answer_as_leader(self, lease_ids: list[int]) -> Results[T]:
        return self.answer(lease_ids) if await self.confirm() else None

    def add(self, lease_ids: list[int], answered: Answered[T]) -> None:
        """Add leases to the next batch. ``answered`` is called later, and must not raise."""
        self._queue[answered] = lease_ids
        if self._task is None:
            self._task = asyncio.get_running_loop().create_task(self._send())

    def remove(self, answered: Answered[T]) -> None:
        """Undo ``add`` unless the batch is under way, so that cancelled calls do not delay others."""
        self._queue.pop(answered, None)

    def interrupt(self) -> None:
        """Fail the batch that is under way, and the requests that wait behind it."""
        if self._batch and self._task is not None:
            self._task.cancel()

    async def _send(self) -> None:
        try:
            while self._queue:
                lease_ids = self._take_batch()
                if self.position.is_leader or self.remote is None:
                    results = await self.answer_as_leader(lease_ids)
                else:
                    results = await self.remote.ask(lease_ids)
                batch, self._batch, start = self._batch, [], 0
                for answered, part in batch:
                    answered(results and results[start : start + len(part)])
                    start += len(part)
        finally:
            failed = [*self._batch, *self._queue.items()]
            self._batch, self._task = [], None
            self._queue.clear()
            for answered, _ in failed:
                answered(None)

    def _take_batch(self) -> list[int]:
        lease_ids: list[int] = []
        while self._queue:
            part = next(iter(self._queue.values()))
            if lease_ids and len(lease_ids) + len(part) > limits.MAX_LEASES_PER_REQUEST:
                break
            lease_ids += part
            self._batch.append(self._queue.popitem(last=False))
        return lease_ids

    async def ask(self, lease_ids: list[int], client: object = None, began: float | None = None) -> list[T]:
        """Return the result for each lease, with as many attempts as it takes.

        ``client`` is the connection that asks. The timeout counts from ``began``, or else from now.
        Raises ERR_NO_LEADER, ERR_TIMEOUT, or the errors of a refused proposal.
        """
        deadline = (self.timers.time() if began is None else began) + self.timeout_seconds
        found: dict[int, T] = {}
        while left := [one for one in dict.fromkeys(lease_ids) if one not in found]:
            del left[limits.MAX_LEASES_PER_REQUEST :]
            with self.budget.spend(client, len(left)):
                while (results := await self._ask_in_batch(left, client, deadline)) is None:
                    await self._wait_to_retry(client, deadline)
            found |= _answered(left, results)
            while left := [one for one in left if one not in found]:
                part = left[: self._singles.batch_size(client)]
                with self._singles.spend(client, len(part)):
                    results = await asyncio.gather(*(self._ask_singly(one, client) for one in part))
                found |= _answered(part, results)
                if None in results:
                    await self._wait_to_retry(client, deadline)
                    break
        return [found[one] for one in lease_ids]

    async def _ask_in_batch(self, lease_ids: list[int], client: object, deadline: float) -> Results[T]:
        if self.timers.time() >= deadline:
            raise errors.ERR_TIMEOUT if self.position.leader else errors.ERR_NO_LEADER
        results: asyncio.Future[Results[T]] = asyncio.get_running_loop().create_future()
        answered = partial(settle, results)
        self.add(lease_ids, answered)
        try:
            await results
        finally:
            self.remove(answered)
        await checkpoint(lanes().priority, client)  # one batch can wake thousands of calls
        return results.result()

    async def _ask_singly(self, lease_id: int, client: object) -> T | None:
        if self.position.is_leader or self.remote is None:
            return await self.answer_one(lease_id)
        deadline = self.timers.time() + self.timeout_seconds
        async with self._places.held_for(client):
            return await self.remote.ask_singly(lease_id) if self.timers.time() < deadline else None

    async def _wait_to_retry(self, client: object, deadline: float) -> None:
        seconds = limits.LEASE_PRIMARY_RETRY_SECONDS if self.position.leader else LEASE_LEADER_RETRY_SECONDS
        if (left := deadline - self.timers.time()) > 0:
            await pause(self.timers, min(seconds, left))
        await checkpoint(lanes().priority, client)


def _answered[T](lease_ids: list[int], results: list[T | None]) -> dict[int, T]:
    return {one: result for one, result in zip(lease_ids, results, strict=True) if result is not None}
