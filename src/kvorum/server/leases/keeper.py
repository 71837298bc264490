"""Lease operations outside the log: renewing leases, and proposing their expiry and checkpoints.

Only the leader does this work, because its lessor is the primary. A follower forwards renewals to the leader
(``cluster/remote_lease_renewal.py``) until its timeout. A renewal does not enter the log. But if the lease
has a checkpoint, that checkpoint is reset through the log first, so that no later leader counts from it.

A process that was suspended may believe that it is the leader while another member already leads. Any renewal
that it acknowledged would be lost. So before renewing, the leader has a majority confirm its leadership;
renewals that arrive together share one round of heartbeats. (etcd asks only if its clock has not ticked.) If
another member is elected right afterwards, the renewal still holds, because a new leader extends every TTL by
an election timeout. Source: etcd ``server/etcdserver/v3_server.go`` (LeaseRenew, LeaseTimeToLive),
``server.go`` (expired leases, ensureLeadership).
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial
from typing import Any, Final, TypeVar, final

from kvorum import errors
from kvorum.base import limits
from kvorum.base.pieces import Keep, Piece, PieceWriter, keep_in_memory
from kvorum.base.steps import Steps
from kvorum.cluster.remote_lease_renewal import (
    LEASE_NOT_FOUND_TTL,
    RENEW_SINGLY,
    LeaderLeases,
    NoBatchesError,
)
from kvorum.errors import EtcdError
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
from kvorum.runtime.timers import Timers, pause
from kvorum.server.fair_lock import FairLock
from kvorum.server.leases.renewal_budget import RenewalBudget
from kvorum.server.position import MemberPosition
from kvorum.server.propose import Done, Propose, ProposeAsLeader
from kvorum.state import request_numbers
from kvorum.state.apply.applier import Result
from kvorum.state.lease.lessor import Lessor
from kvorum.state.lease.types import NotPrimaryError as NotPrimaryError
from kvorum.state.lease.types import choose_id
from kvorum.storage.mvcc.scan import STEP_BYTES, STEP_KEYS, StoreReplacedError

LEASE_PAUSE_AFTER_SECONDS: Final = 0.5
"""How long a log entry may take before leases stop ageing. A renewal can wait so long: clients send it when
two thirds of at least two seconds are left."""
LEASE_PAUSE_BUDGET_SECONDS: Final = 30.0
"""The most that long entries in a row add to all leases. Revoking a lease of a million keys takes half."""
LEASE_PAUSE_SHARE: Final = 0.1
"""The share of the time by which that budget grows again."""
LEASE_LEADER_RETRY_SECONDS: Final = 0.25
"""The pause before a retry while there is no leader (etcd ``waitLeader``: once in an election timeout)."""
LEASE_REQUESTS_TO_LEADER: Final = 4
"""Single renewals that a follower forwards at the same time, each on a connection of its own, and as many
TimeToLive requests. Clients take turns (etcd: no bound)."""

T = TypeVar("T")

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
        """Note that a long entry begins."""
        now = self._entry_began = self._timers.time()
        refilled = self._budget_seconds + (now - self._refilled_at) * LEASE_PAUSE_SHARE
        self._budget_seconds, self._refilled_at = min(refilled, LEASE_PAUSE_BUDGET_SECONDS), now

    def resume(self) -> None:
        """Note that the long entry has ended."""
        if self._entry_began is not None:
            late = self._timers.time() - self._entry_began - LEASE_PAUSE_AFTER_SECONDS
            paused = min(max(late, 0.0), self._budget_seconds)
            self._behind_seconds += paused
            self._budget_seconds -= paused
            self._entry_began = None


@final
class Leases:
    """Renews and revokes leases on behalf of the lessor.

    The arguments from ``propose`` to ``lease_logged_at`` are methods of ``Proposer``, ``Reader`` and
    ``LeaseBacklog``.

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
        propose: Propose,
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
        self._propose: Final = propose
        self._propose_as_leader: Final = propose_as_leader
        self._linearizable_read: Final = linearizable_read
        self.may_change: Final = may_change_lease
        self._lease_logged_at: Final = lease_logged_at
        self.is_alone: Final = is_alone
        self._timers: Final = timers
        self._next_id: Final = next_id
        self._timeout_seconds: Final = timeout_seconds
        self.leader_leases: LeaderLeases | None = None
        """Access to the leases of another leader; None for a member without peers."""
        self.expired_total = 0
        """Leases that expired and were revoked while this member was the leader."""
        self.observe_expiry: Callable[[int, Done], Done] = lambda _lease_id, done: done
        """May wrap the callback of an expiry that is proposed."""
        self._single_renewals: Final = FairLock(LEASE_REQUESTS_TO_LEADER)
        self._queries: Final = FairLock(LEASE_REQUESTS_TO_LEADER)
        """Both limit the requests about one lease that wait for another leader. Clients take turns."""
        self._revoking: Final[set[int]] = set()
        """Leases whose revocation may be in the log, and is not applied yet."""
        self._failed: Final[deque[tuple[int, int, int]]] = deque()
        """Those whose revocation has failed or timed out: term, index of the log's end then, and lease."""
        self._postponed: dict[int, int] = {}
        """Expired leases whose revocation waits until an index is applied."""
        self._waiting_for_log: Final[dict[object, Sequence[int]]] = {}
        """The leases of the renewals that wait for entries."""
        self.batches: Final = RenewalBudget()
        """Renewals that wait together for a majority or for another leader."""
        self._singles: Final = RenewalBudget()
        """Renewals with a task of their own. They are counted apart, because those of expired leases can wait
        for many seconds, and must not make the batches of other streams smaller."""

    def choose_id(self) -> int:
        """Return an ID for a lease whose client did not choose one."""
        return choose_id(self._next_id, self.lessor.__contains__)

    # --- expiry and checkpoints ---------------------------------------------------------------------------

    def begin_term(self) -> None:
        """Start the expiry, because this member has become the leader."""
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
            batch.append((request_numbers.LEASE_CHECKPOINT, _checkpoints(due), _ignore))
        if batch:
            self._propose_as_leader(batch)

    def _revocations(self, expired: list[int]) -> list[tuple[int, bytes, Done]]:
        """Return the proposals for those expired leases that need one now."""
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

    def renew_if_alone(self, lease_ids: list[int]) -> list[int | None] | None:
        """Renew leases as ``renew_together`` if that needs no confirmation. Otherwise return None."""
        if self.lessor.primary and self._position.is_leader and self.is_alone() and not failpoint.enabled:
            return self.lessor.renew_many(lease_ids, self.clock.time(), self.may_change)
        return None

    async def try_to_renew(self, lease_ids: list[int]) -> list[int | None]:
        """Make one attempt as ``renew_if_leader``, at whichever member leads. ``renew_all`` retries."""
        remote = self.leader_leases
        if self.lessor.primary or remote is None or not remote.has_leader:
            return await self.renew_if_leader(lease_ids)
        return [None if ttl == RENEW_SINGLY else ttl for ttl in await remote.renew_many(lease_ids)]

    async def renew_if_leader(self, lease_ids: list[int]) -> list[int | None]:
        """Renew leases as ``renew_together``, but return None for each if this member is not the leader."""
        try:
            return await self.renew_together(lease_ids)
        except NotPrimaryError:
            return [None] * len(lease_ids)

    async def renew_together(self, lease_ids: list[int]) -> list[int | None]:
        """Restart the leases' TTLs after one confirmation by a majority.

        Returns:
            The TTL of each lease; 0 if it does not exist; None if the renewal must wait (use ``renew``).

        Raises:
            NotPrimaryError: this member is not the leader, or no majority confirmed it.
        """
        await self._require_confirmed_leader(applies=False)
        await self._reach_failpoint()
        return self.lessor.renew_many(lease_ids, self.clock.time(), self.may_change)

    async def _reach_failpoint(self) -> None:
        """Let fault tests delay a renewal. As in etcd, other requests continue, and may revoke the lease."""
        if failpoint.enabled:
            loop = asyncio.get_running_loop()
            await loop.run_in_executor(None, failpoint.hit, "beforeCheckpointInLeaseRenew")

    async def _require_confirmed_leader(self, *, applies: bool = True) -> None:
        """Check that this member is the confirmed leader and its lessor primary. Raises NotPrimaryError."""
        # The member may lose an election and win the next one during the wait.
        if not (
            self.lessor.primary and await self.confirm_leadership(applies=applies) and self.lessor.primary
        ):
            raise NotPrimaryError

    async def confirm_leadership(self, *, applies: bool = True) -> bool:
        """Return whether this member is the leader, as confirmed by a majority after this call.

        With ``applies``, it also waits until the entries that are committed now are applied.

        A confirmation that takes longer than an election timeout does not count: this process may have been
        suspended meanwhile, and another member elected. If the entries may have taken that time, the majority
        is asked once more. The only member of a cluster needs no confirmation, so a slow disk does not delay
        its answer.
        """
        if self.is_alone():
            return (not applies or await self._catch_up()) and self._position.is_leader
        for is_health_check in (False, True) if applies else (True,):
            started = self._timers.time()
            if not await self._catch_up(is_health_check=is_health_check):
                break
            if self._is_recent(started):
                return self._position.is_leader
        await self._checkpoint()  # not after a success, because the wait would make it too old
        return False

    def _is_recent(self, asked_at: float) -> bool:
        return self._timers.time() - asked_at <= self._election_seconds

    def is_confirmed_primary(self, asked_at: float) -> bool:
        """Return whether a linearizable read, which has just succeeded, confirms this member's lessor."""
        return self._is_recent(asked_at) and self._position.is_leader and self.lessor.primary

    async def renew(self, lease_id: int, client: object = None, *, is_single: bool = False) -> int:
        """Renew one lease, waiting as long as necessary for a leader, a log entry, or the lease's revocation.

        An expired lease that is not revoked yet can no longer be renewed, so the answer waits until it is
        revoked. ``client`` is the connection that asks. ``is_single``: the leader does not renew this lease
        in a batch.

        Raises:
            EtcdError: ERR_NO_LEADER, ERR_TIMEOUT, or the errors of a refused proposal.
        """
        deadline = self._timers.time() + self._timeout_seconds
        while True:
            try:
                return await self.renew_as_leader(lease_id)
            except NotPrimaryError:
                pass
            remote = self.leader_leases
            if remote is not None and remote.has_leader:
                (ttl,) = [RENEW_SINGLY] if is_single else await remote.renew_many([lease_id])
                await self._checkpoint()
                if ttl == RENEW_SINGLY:
                    renew = partial(remote.renew, lease_id)
                    ttl = await self._ask_leader(self._single_renewals, client, deadline, renew)
                if ttl is not None:
                    return ttl
            await self._wait_to_retry(deadline)

    async def _ask_leader(
        self,
        places: FairLock,
        client: object,
        deadline: float,
        ask: Callable[[], Coroutine[Any, Any, T | None]],
    ) -> T | None:
        """Ask another leader when it is the client's turn. Returns None if there is no answer in time."""
        async with places.held_for(client):
            return await ask() if self._timers.time() < deadline else None

    async def renew_all(self, lease_ids: Sequence[int], client: object = None) -> list[int]:
        """Renew several leases as ``renew`` does, together where possible."""
        if len(lease_ids) == 1:
            return [await self.renew(lease_ids[0], client)]
        with self.batches.spend(client, len(lease_ids)):
            ttls = await self._forward_together(set(lease_ids))
        single = [lease_id for lease_id in {*lease_ids} if ttls.get(lease_id, RENEW_SINGLY) == RENEW_SINGLY]
        while single:
            count = self._singles.batch_size(client)
            part, single = single[:count], single[count:]
            with self._singles.spend(client, len(part)):
                renewed = await asyncio.gather(
                    *(self.renew(lease_id, client, is_single=lease_id in ttls) for lease_id in part)
                )
            ttls.update(zip(part, renewed, strict=True))
        return [ttls[lease_id] for lease_id in lease_ids]

    async def _forward_together(self, left: set[int]) -> dict[int, int]:
        """Return another leader's answer for each lease. Some are missing if this member becomes the leader.

        Raises:
            EtcdError: ERR_NO_LEADER, ERR_TIMEOUT.
        """
        ttls: dict[int, int] = {}
        deadline = self._timers.time() + self._timeout_seconds
        remote = self.leader_leases
        while left and remote is not None and not self.lessor.primary:
            batch = list(left) if remote.has_leader else []
            renewals = zip(batch, await remote.renew_many(batch), strict=True)
            await self._checkpoint()
            ttls |= {lease_id: ttl for lease_id, ttl in renewals if ttl is not None}
            left.difference_update(ttls)
            if left:
                await self._wait_to_retry(deadline)
        return ttls

    async def renew_as_leader(self, lease_id: int) -> int:
        """Renew one lease as ``renew`` does, but only if this member is the leader.

        Raises:
            NotPrimaryError: this member is not, or no longer, the leader.
            EtcdError: the errors of a refused proposal.
        """
        while True:
            await self._require_confirmed_leader(applies=False)
            await self._reach_failpoint()
            if self.may_change(lease_id):
                with self._kept_alive([lease_id]):
                    await self._require_confirmed_leader()
            ttl = self.lessor.renew(lease_id, self.clock.time())
            if ttl is not None:
                return ttl
            if not self.lessor.primary:
                raise NotPrimaryError
            if self.lessor.needs_reset(lease_id):
                with self._kept_alive([lease_id]):
                    await self._reset_checkpoint(lease_id)
            else:
                await self._wait_until_revoked(lease_id)

    async def wait_for_changes(self, lease_ids: Sequence[int]) -> bool:
        """As leader, wait for entries that grant or revoke these leases. Returns whether there were any."""
        if not self.lessor.primary or not any(map(self.may_change, lease_ids)):
            return False
        with self._kept_alive(lease_ids):
            await self._catch_up()
        return True

    @contextmanager
    def _kept_alive(self, lease_ids: Sequence[int]) -> Iterator[None]:
        """Keep leases from expiring while their renewals wait for the log."""
        self._waiting_for_log[renewal := object()] = lease_ids
        try:
            yield
        finally:
            del self._waiting_for_log[renewal]

    async def _reset_checkpoint(self, lease_id: int) -> None:
        applied: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
        self._propose(
            request_numbers.LEASE_CHECKPOINT, _checkpoints([(lease_id, 0)]), partial(settle, applied)
        )
        error = (await applied).error
        if error is not None:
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

    def describe(self, lease_id: int, keys: bool) -> LeaseTimeToLiveResponse:
        """Return a lease's remaining TTL, and its keys if requested; the response has no header.

        The TTL is LEASE_NOT_FOUND_TTL if the lease does not exist. Only the primary lessor can answer.
        """
        if failpoint.enabled:
            failpoint.hit("beforeLookupWhenLeaseTimeToLive")
        lessor = self.lessor
        assert lessor.primary, "only the primary lessor can tell what is left of a lease"
        if lease_id not in lessor:
            return LeaseTimeToLiveResponse(ID=lease_id, TTL=LEASE_NOT_FOUND_TTL)
        left = lessor.time_to_live(lease_id, self.clock.time() + _CLOCK_STEP_SECONDS)
        attached = lessor.keys(lease_id) if keys else ()
        return LeaseTimeToLiveResponse(
            ID=lease_id, TTL=left.remaining, grantedTTL=left.granted, keys=attached
        )

    def has_long_response(self, lease_id: int) -> bool:
        """Return whether the keys of a lease should be described in steps."""
        attached = self.lessor.attached(lease_id)
        return len(attached) > STEP_KEYS or sum(map(len, attached)) > STEP_BYTES

    def describe_in_steps(self, lease_id: int, keep: Keep = keep_in_memory) -> Steps[list[Piece]]:
        """Return the response of ``describe`` with the keys, serialized, as a list of pieces.

        Raises:
            NotPrimaryError: this member's lessor is not the primary.
        """
        if not self.lessor.primary:
            raise NotPrimaryError
        described = self.describe(lease_id, keys=False).SerializeToString()
        return [described, *(yield from self.keys_in_steps(lease_id, keep))]

    def keys_in_steps(self, lease_id: int, keep: Keep = keep_in_memory) -> Steps[list[Piece]]:
        """Return the keys of a lease as a part of that response, serialized, in pieces.

        Raises:
            StoreReplacedError: a snapshot has replaced the leases; begin again.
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

    async def time_to_live(
        self, lease_id: int, keys: bool, client: object = None, asked_at: float | None = None
    ) -> LeaseTimeToLiveResponse:
        """Return ``describe``'s response from whichever member leads, once a majority has confirmed it.

        The response has no keys, because all members have them, and there may be very many. If they are
        wanted, this member's lessor has them up to date afterwards. ``client`` is the connection that asks.
        ``asked_at`` is when an attempt of the caller began, which counts towards the timeout.

        Raises:
            EtcdError: ERR_NO_LEADER, ERR_TIMEOUT.
        """
        deadline = (self._timers.time() if asked_at is None else asked_at) + self._timeout_seconds
        if deadline <= self._timers.time():
            raise errors.ERR_TIMEOUT if self._position.leader else errors.ERR_NO_LEADER
        while True:
            try:
                await self._require_confirmed_leader()
            except NotPrimaryError:
                pass
            else:
                return self.describe(lease_id, keys=False)
            remote = self.leader_leases
            if remote is not None and remote.has_leader:
                try:
                    response = await remote.time_to_live_in_batch(lease_id)
                    await checkpoint(lanes().requests, client)  # the woken calls take turns by client
                except NoBatchesError:
                    await checkpoint(lanes().requests, client)
                    look = partial(remote.time_to_live, lease_id)
                    response = await self._ask_leader(self._queries, client, deadline, look)
                if response is not None and (not keys or await self._catch_up()):
                    return response
            await self._wait_to_retry(deadline)

    async def _catch_up(self, *, is_health_check: bool = False) -> bool:
        """Wait until this member has applied what the leader had committed. Returns whether it has."""
        try:
            await self._linearizable_read(is_health_check=is_health_check)
        except EtcdError:
            return False
        return True

    async def _checkpoint(self) -> None:
        """Continue in a later turn of the loop if many calls were woken. One answer can wake thousands."""
        await checkpoint(lanes().requests, self)

    async def _wait_to_retry(self, deadline: float) -> None:
        """Wait before the next attempt.

        Raises:
            EtcdError: ERR_NO_LEADER, ERR_TIMEOUT: the deadline has passed.
        """
        leader = self._position.leader
        left = deadline - self._timers.time()
        if left <= 0:
            raise errors.ERR_TIMEOUT if leader else errors.ERR_NO_LEADER
        seconds = limits.LEASE_PRIMARY_RETRY_SECONDS if leader else LEASE_LEADER_RETRY_SECONDS
        await pause(self._timers, min(seconds, left))
        await self._checkpoint()


def _checkpoints(due: Sequence[tuple[int, int]]) -> bytes:
    """Encode the request that records the remaining seconds of leases; ``due`` holds (ID, seconds) pairs."""
    checkpoints = [LeaseCheckpoint(ID=lease_id, remaining_TTL=left) for lease_id, left in due]
    return LeaseCheckpointRequest(checkpoints=checkpoints).SerializeToString()


def _ignore(_result: Result) -> None:
    """Do nothing: the callback of a proposal whose result is not needed."""
