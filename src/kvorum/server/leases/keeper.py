"""Lease operations outside the log: renewing leases, and proposing their expiry and checkpoints.

Only the leader does this work, because its lessor is the primary; ``requests.py`` brings the requests to it.
A renewal does not enter the log. But if the lease has a checkpoint, that checkpoint is reset through the log
first, so that no later leader counts from it. Source: etcd ``server/etcdserver/v3_server.go`` (LeaseRenew,
LeaseTimeToLive), ``server.go`` (expired leases, ensureLeadership).
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from functools import partial
from typing import Final, final

from kvorum.base.pieces import Keep, Piece, PieceWriter, keep_in_memory
from kvorum.base.steps import Steps
from kvorum.cluster.forward import LeaderClient
from kvorum.cluster.remote_lease_renewal import (
    LEASE_NOT_FOUND_TTL,
    NO_SENDER,
    QUERIES,
    RENEWALS,
    RemoteLessor,
    Sender,
)
from kvorum.errors import ERR_NOT_LEADER, EtcdError
from kvorum.proto.rpc_pb2 import (
    LeaseCheckpoint,
    LeaseCheckpointRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveResponse,
)
from kvorum.proto.wire import delimited
from kvorum.runtime import failpoint
from kvorum.runtime.callbacks import settle
from kvorum.runtime.tasks import checkpoint, lanes
from kvorum.runtime.timers import Timers
from kvorum.server.leases.requests import LeaseRequests
from kvorum.server.position import MemberPosition
from kvorum.server.proposals import Done, ProposeAsLeader
from kvorum.server.proposer import ignore_result
from kvorum.state import request_numbers
from kvorum.state.apply.applier import Result
from kvorum.state.lease.lessor import Lessor
from kvorum.state.lease.types import choose_id
from kvorum.storage.mvcc.scan import STEP_BYTES, STEP_KEYS, StoreReplacedError

LEASE_PAUSE_AFTER_SECONDS: Final = 0.5
"""How long a log entry may take before leases stop ageing. A renewal can wait so long: clients send it when
two thirds of at least two seconds are left."""
LEASE_PAUSE_BUDGET_SECONDS: Final = 30.0
"""The most that long entries in a row add to all leases. Revoking a lease of a million keys takes half."""
LEASE_PAUSE_SHARE: Final = 0.1
"""The share of the time by which that budget grows again."""


_KEYS_TAG: Final = b"\x2a"
"""LeaseTimeToLiveResponse: keys = 5."""

_CLOCK_STEP_SECONDS: Final = 0.001
"""Subtracted from the remaining TTL, because the loop's clock may not have advanced since the grant.

In etcd some time has always passed, so even the first answer is less than the whole TTL.
"""


@final
class LeaseClock:
    """The clock by which leases expire. It is paused while a log entry is applied in steps.

    A renewal waits for such an entry if it may change the lease (``backlog.py``), and so do the later
    renewals of its stream. Their leases must not expire meanwhile. But a client that sends such entries all
    the time must not keep all leases alive. So a pause begins only after ``LEASE_PAUSE_AFTER_SECONDS``, and
    pauses have a budget.
    """

    def __init__(self, timers: Timers) -> None:
        self._timers: Final = timers
        self._behind_seconds = 0.0
        """How far this clock is behind the loop's time, without the current pause."""
        self._entry_began: float | None = None
        self._budget_seconds = LEASE_PAUSE_BUDGET_SECONDS
        self._refilled_at = timers.time()

    def time(self) -> float:
        """Return the time, which never goes backwards."""
        now = self._timers.time()
        if self._entry_began is None:
            return now - self._behind_seconds
        pause_began = self._entry_began + LEASE_PAUSE_AFTER_SECONDS
        return max(min(now, pause_began), now - self._budget_seconds) - self._behind_seconds

    def pause(self) -> None:
        now = self._entry_began = self._timers.time()
        refilled = self._budget_seconds + (now - self._refilled_at) * LEASE_PAUSE_SHARE
        self._budget_seconds, self._refilled_at = min(refilled, LEASE_PAUSE_BUDGET_SECONDS), now

    def resume(self) -> None:
        began = self._entry_began
        if began is not None:
            late = self._timers.time() - began - LEASE_PAUSE_AFTER_SECONDS
            paused = min(max(late, 0.0), self._budget_seconds)
            self._behind_seconds += paused
            self._budget_seconds -= paused
            self._entry_began = None


@final
class Leases:
    """Renews and revokes leases on behalf of the lessor.

    The arguments from ``propose_as_leader`` to ``lease_logged_at`` are methods of ``Proposer``, ``Reader``
    and ``LeaseBacklog``.

    Args:
        is_alone: returns whether the cluster has no other member.
        next_id: returns a number that no member has returned before.
        timeout_seconds: how long a call may wait for a leader.
    """

    def __init__(
        self,
        lessor: Lessor,
        position: MemberPosition,
        lease_clock: LeaseClock,
        election_seconds: float,
        propose_as_leader: ProposeAsLeader,
        linearizable_read: Callable[..., Awaitable[None]],
        may_change_lease: Callable[[int], bool],
        lease_logged_at: Callable[[int, int], int],
        is_alone: Callable[[], bool],
        timers: Timers,
        next_id: Callable[[], int],
        timeout_seconds: float,
    ) -> None:
        self.lessor: Final = lessor
        self._position: Final = position
        self.clock: Final = lease_clock
        self._election_seconds: Final = election_seconds
        self._propose_as_leader: Final = propose_as_leader
        self._linearizable_read: Final = linearizable_read
        self.may_change: Final = may_change_lease
        self._lease_logged_at: Final = lease_logged_at
        self.is_alone: Final = is_alone
        self._timers: Final = timers
        self._next_id: Final = next_id
        shared = position, timers, timeout_seconds, self._can_answer
        self.renewals: Final = LeaseRequests(*shared, self._confirm_renewal, self._renew, self._renew_one)
        """Their result is the TTL, or 0 if the lease does not exist."""
        self.queries: Final = LeaseRequests(*shared, self.confirm_leadership, self._query, self._query_one)
        self.expired_total = 0
        """Leases that expired and were revoked while this member was the leader."""
        self.observe_expiry: Callable[[int, Done], Done] = lambda _lease_id, done: done
        """May wrap the callback of an expiry that is proposed."""
        self._revoking: Final[set[int]] = set()
        """Leases whose revocation may be in the log, and is not applied yet."""
        self._failed: Final[deque[tuple[int, int, int]]] = deque()
        """Those whose revocation has failed or timed out: term, index of the log's end then, and lease."""
        self._postponed: dict[int, int] = {}
        """Expired leases whose revocation waits until an index is applied."""
        self._waiting_for_log: Final[dict[object, Sequence[int]]] = {}
        """The leases of the renewals that wait for entries."""

    def connect(self, to_leader: LeaderClient) -> None:
        """Forward requests from now on while another member leads."""
        self.renewals.remote = RemoteLessor(to_leader, self._as_sender, *RENEWALS)
        self.queries.remote = RemoteLessor(to_leader, self._as_sender, *QUERIES)

    def disconnect(self) -> None:
        """Stop forwarding, because the member stops."""
        self.renewals.remote = self.queries.remote = None
        self.interrupt()

    def interrupt(self) -> None:
        """Stop waiting for the former leader, which may never respond. The calls then ask the next one."""
        self.renewals.interrupt()
        self.queries.interrupt()

    def choose_id(self) -> int:
        return choose_id(self._next_id, self.lessor.__contains__)

    # --- expiry and checkpoints ---------------------------------------------------------------------------

    def begin_term(self) -> None:
        self.lessor.promote(self._election_seconds, self.clock.time())

    def propose_due(self, now: float) -> None:
        """Propose the revocations and checkpoints that are due; called on every tick.

        They are proposed only as leader. A deposed leader that was suspended would act on an old clock, and
        as a follower it would forward the revocation to the new leader, where the lease is still alive (etcd
        issue 15247). Each lease has at most one pending revocation. Otherwise, revocations would fill the
        queue of a slow log. A lease does not expire while its renewal waits for that log.
        """
        for lease_ids in self._waiting_for_log.values():
            for lease_id in lease_ids:
                self.lessor.prolong(lease_id, now)
        self.lessor.continue_election()
        self._allow_retries()
        expired = self.lessor.expired(now)
        batch = self._revocations(expired) if expired or self._postponed else []
        due = self.lessor.due_checkpoints(now, self._may_get_new_deadline)
        if due:
            batch.append((request_numbers.LEASE_CHECKPOINT, _checkpoints(due), ignore_result))
        if batch:
            self._propose_as_leader(batch)

    def _revocations(self, expired: list[int]) -> list[tuple[int, bytes, Done]]:
        self._postponed = {
            one: index for one, index in self._postponed.items() if self.lessor.has_expired(one)
        }
        expired = [one for one in expired if one not in self._revoking and not self._must_wait(one)]
        self._revoking.update(expired)
        return [
            (
                request_numbers.LEASE_REVOKE,
                LeaseRevokeRequest(ID=lease_id).SerializeToString(),
                self.observe_expiry(lease_id, partial(self._revoked, lease_id)),
            )
            for lease_id in expired
        ]

    def _must_wait(self, lease_id: int) -> bool:
        """Return whether an expiry must wait, because it might end a new lease with the same ID.

        The lessor returns the lease again after some seconds, unless it is gone. Each lease waits only
        once, because a client without permissions can add refused revocations and grants all the time.
        """
        index = self._postponed.get(lease_id) or self._lease_logged_at(request_numbers.LEASE_GRANT, lease_id)
        if index:
            self._postponed[lease_id] = index
        return index > self._position.applied_index

    def _may_get_new_deadline(self, lease_id: int) -> bool:
        numbers = request_numbers.LEASE_GRANT, request_numbers.LEASE_CHECKPOINT
        return any(self._lease_logged_at(number, lease_id) for number in numbers)

    def _revoked(self, lease_id: int, result: Result) -> None:
        if result.error is None:
            self._revoking.discard(lease_id)
            self.expired_total += 1
        else:
            self._failed.append((*self._position.log_end, lease_id))

    def _allow_retries(self) -> None:
        """Forget the failed revocations that are no longer pending. A timeout leaves the entry in the log."""
        while self._failed:
            term, index, lease_id = self._failed[0]
            if term == self._position.log_end[0] and index > self._position.applied_index:
                return
            self._failed.popleft()
            self._revoking.discard(lease_id)

    # --- renewing -----------------------------------------------------------------------------------------

    def _as_sender(self) -> Sender:
        return self._position.member_id, self._position.log_end[0]

    def _can_answer(self, lease_ids: list[int], sender: Sender) -> bool:
        """Return whether this leader is up to date, and a majority alone or with the sender of a batch."""
        return (
            self._is_primary()
            and (self.is_alone() if sender == NO_SENDER else self._position.leads_with(*sender))
            and not any(map(self.may_change, lease_ids))
        )

    def _is_primary(self) -> bool:
        return self.lessor.primary and self._position.is_leader

    async def confirm_leadership(self, *, applies: bool = True) -> bool:
        """Return whether this member is the leader, as confirmed by a majority after this call.

        With ``applies``, it also waits until the entries that are committed now are applied.

        The age of the confirmation does not matter, even if this process was suspended meanwhile, because the
        guarantees count from the client's request. The only member of a cluster needs no confirmation, so a
        slow disk does not delay its answer.
        """
        if not self.lessor.primary:
            return False
        if (self.is_alone() and not applies) or await self._catch_up(is_health_check=not applies):
            return self._is_primary()
        await checkpoint(lanes().priority, self)  # a refusal does not wait, and the caller may retry at once
        return False

    async def _confirm_renewal(self) -> bool:
        is_confirmed = await self.confirm_leadership(applies=False)
        if is_confirmed and failpoint.enabled:  # as in etcd, other requests may revoke the lease meanwhile
            await asyncio.to_thread(failpoint.hit, "beforeCheckpointInLeaseRenew")
        return is_confirmed

    def _renew(self, lease_ids: list[int]) -> list[int | None]:
        return self.lessor.renew_many(lease_ids, self.clock.time(), self.may_change)

    async def _renew_one(self, lease_id: int) -> int | None:
        """Renew a lease after the entries that it needs. An expired one waits until it is revoked."""
        while await self._confirm_renewal():
            if self.may_change(lease_id) and not await self._prolong([lease_id], self.confirm_leadership()):
                break
            ttl = self.lessor.renew(lease_id, self.clock.time())
            if ttl is not None or not self.lessor.primary:
                return ttl
            if self.lessor.needs_reset(lease_id):
                await self._prolong([lease_id], self._reset_checkpoint(lease_id))
            else:
                await self._wait_until_revoked(lease_id)
        return None

    async def wait_for_changes(self, lease_ids: Sequence[int]) -> bool:
        """As leader, wait for entries that grant or revoke these leases. Returns whether there were any."""
        if not self.lessor.primary or not any(map(self.may_change, lease_ids)):
            return False
        await self._prolong(lease_ids, self._catch_up())
        return True

    async def _prolong[T](self, lease_ids: Sequence[int], wait: Awaitable[T]) -> T:
        """Keep leases from expiring while their renewals wait for the log."""
        self._waiting_for_log[wait] = lease_ids
        try:
            return await wait
        finally:
            del self._waiting_for_log[wait]

    async def _reset_checkpoint(self, lease_id: int) -> None:
        """Propose the reset even while writes are refused. A former leader finds out in its next attempt."""
        applied: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
        reset = request_numbers.LEASE_CHECKPOINT, _checkpoints([(lease_id, 0)]), partial(settle, applied)
        self._propose_as_leader([reset])
        error = (await applied).error
        if error is not None and error != ERR_NOT_LEADER():
            raise error

    async def _wait_until_revoked(self, lease_id: int) -> None:
        ended: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        on_end = partial(settle, ended)
        self.lessor.when_ended(lease_id, on_end)
        try:
            await ended
        finally:
            self.lessor.cancel_when_ended(lease_id, on_end)

    # --- time to live -------------------------------------------------------------------------------------

    def _query(self, lease_ids: list[int]) -> list[LeaseTimeToLiveResponse | None]:
        return [self.describe(lease_id) for lease_id in lease_ids]

    async def _query_one(self, lease_id: int) -> LeaseTimeToLiveResponse | None:
        return self.describe(lease_id) if await self.confirm_leadership() else None

    def describe(self, lease_id: int) -> LeaseTimeToLiveResponse:
        """Return a lease's remaining TTL, without the header and the keys, which every member has.

        The TTL is LEASE_NOT_FOUND_TTL if the lease does not exist. Only the primary lessor can answer.
        It is never negative otherwise: a leader that was suspended may not know of the last renewals.
        """
        if failpoint.enabled:
            failpoint.hit("beforeLookupWhenLeaseTimeToLive")
        lessor = self.lessor
        assert lessor.primary, "only the primary lessor can tell what is left of a lease"
        if lease_id not in lessor:
            return LeaseTimeToLiveResponse(ID=lease_id, TTL=LEASE_NOT_FOUND_TTL)
        left = lessor.time_to_live(lease_id, self.clock.time() + _CLOCK_STEP_SECONDS)
        return LeaseTimeToLiveResponse(ID=lease_id, TTL=max(left.remaining, 0), grantedTTL=left.granted)

    def has_long_response(self, lease_id: int) -> bool:
        attached = self.lessor.attached(lease_id)
        return len(attached) > STEP_KEYS or sum(map(len, attached)) > STEP_BYTES

    def keys_in_steps(self, lease_id: int, keep: Keep = keep_in_memory) -> Steps[list[Piece]]:
        """Return the keys of a lease as a part of ``describe``'s response, serialized, in pieces.

        Raises StoreReplacedError.
        """
        generation = self.lessor.generation
        writer = PieceWriter(keep)
        with closing(self.lessor.key_pages(lease_id, STEP_KEYS)) as pages:
            for page in pages:
                writer.add(b"".join([delimited(_KEYS_TAG, key) for key in page]))
                yield
                if self.lessor.generation != generation:
                    raise StoreReplacedError
        return writer.finish()

    async def _catch_up(self, *, is_health_check: bool = False) -> bool:
        """Wait until this member has applied what the leader had committed. Returns whether it has."""
        try:
            await self._linearizable_read(is_health_check=is_health_check)
        except EtcdError:
            return False
        return True


def _checkpoints(due: Sequence[tuple[int, int]]) -> bytes:
    """Encode the request that records the remaining seconds of leases; ``due`` holds (ID, seconds) pairs."""
    checkpoints = [LeaseCheckpoint(ID=lease_id, remaining_TTL=left) for lease_id, left in due]
    return LeaseCheckpointRequest(checkpoints=checkpoints).SerializeToString()
