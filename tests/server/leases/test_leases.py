"""Lease renewals that must wait for a leader, for a checkpoint's reset, or for a revocation."""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final

import pytest

from kvorum import errors
from kvorum.proto.rpc_pb2 import LeaseCheckpointRequest, LeaseRevokeRequest
from kvorum.server.leases.keeper import LeaseClock, Leases
from kvorum.server.proposals import Done
from kvorum.state import request_numbers
from kvorum.state.apply.applier import Result
from kvorum.state.lease.lessor import LEASE_REVOKE_RETRY_SECONDS, Lessor
from kvorum.storage.mvcc.scan import StoreReplacedError
from tests.support.tables import MemoryTable

pytestmark = pytest.mark.interpreted  # compiled code accepts only a real MemberPosition

TIMEOUT_SECONDS: Final = 7.0


class Member:
    """A member whose log entries are applied by the test, and whose clock the test advances."""

    def __init__(self) -> None:
        self.leader = 1
        self.applied_index = 0
        self.log_end = (1, 0)
        self.now = 0.0
        self.due: list[tuple[float, Callable[[], None]]] = []
        self.log: list[tuple[int, bytes, Done]] = []
        self.lessor = Lessor(MemoryTable(), minimum_ttl=2, checkpoint_interval=300)
        self.deposed = False
        """Whether another member leads, which this one only learns when it asks for confirmation."""
        self.is_leader = True
        self.election_seconds = 1.0
        self.backlog_seconds = 0
        """How long the committed entries take to apply."""
        self.granted_again: dict[int, int] = {}
        self.lease_clock = LeaseClock(self)
        self.leases = Leases(
            self.lessor,
            self,
            self.lease_clock,
            self.election_seconds,
            self.propose_as_leader,
            self.linearizable_read,
            self.may_change_lease,
            self.lease_logged_at,
            lambda: False,
            self,
            iter([0, 5, 6]).__next__,
            TIMEOUT_SECONDS,
        )
        self.lessor.promote(0.0, 0.0)

    def time(self) -> float:
        return self.now

    def call_later(self, delay: float, callback: Callable[[], None]) -> object:
        self.due.append((self.now + delay, callback))
        return None

    def propose_as_leader(self, batch: Sequence[tuple[int, bytes, Done]]) -> None:
        self.log += batch

    def may_change_lease(self, lease_id: int) -> bool:
        return self.backlog_seconds > 0

    def lease_logged_at(self, number: int, lease_id: int) -> int:
        return self.granted_again.get(lease_id, 0)

    async def linearizable_read(self, *, is_health_check: bool = False) -> None:
        await asyncio.sleep(0)
        for _ in range(0 if is_health_check else self.backlog_seconds):
            self.now += 1
            self.leases.propose_due(self.now)
        if self.deposed:
            raise errors.ERR_LEADER_CHANGED

    async def forward(self, seconds: float) -> None:
        end = self.now + seconds
        while self.due and min(at for at, _ in self.due) <= end:
            self.due.sort(key=lambda pair: pair[0])
            self.now, callback = self.due.pop(0)
            callback()
        self.now = end
        await settle()

    async def apply(self, error: errors.EtcdError | None = None) -> None:
        """Apply the entries in the log, or refuse them."""
        log, self.log = self.log, []
        for number, body, done in log:
            if error is None and number == request_numbers.LEASE_REVOKE:
                self.lessor.revoke(LeaseRevokeRequest.FromString(body).ID)
            elif error is None:
                assert number == request_numbers.LEASE_CHECKPOINT
                for checkpoint in LeaseCheckpointRequest.FromString(body).checkpoints:
                    self.lessor.checkpoint(checkpoint.ID, checkpoint.remaining_TTL, self.now)
            done(Result(1, b"", error))
        await settle()


async def settle() -> None:
    for _ in range(20):
        await asyncio.sleep(0)


def run(scenario: Callable[[Member], Coroutine[Any, Any, None]]) -> None:
    async def with_member() -> None:
        await scenario(Member())

    asyncio.run(with_member())


def test_renewals_that_need_not_wait() -> None:
    async def scenario(member: Member) -> None:
        assert member.leases.choose_id() == 5
        member.lessor.grant(7, 100, member.now)
        assert await member.leases.renewals.answer_as_leader([7, 8]) == [100, 0]
        assert await member.leases.renewals.ask([7]) == [100]
        assert not member.log

    run(scenario)


def test_a_deposed_leader_renews_nothing() -> None:
    async def scenario(member: Member) -> None:
        member.lessor.grant(7, 10, member.now)
        await member.forward(5)
        member.deposed = True
        assert await member.leases.renewals.answer_as_leader([7, 8]) is None
        assert await member.leases.renewals.answer_one(7) is None
        assert member.lessor.time_to_live(7, member.now).remaining == 5

    run(scenario)


def test_a_lease_does_not_expire_while_its_renewal_waits_for_a_revocation_that_is_refused() -> None:
    async def scenario(member: Member) -> None:
        member.lessor.grant(7, 5, member.now)
        member.backlog_seconds = 8
        assert await member.leases.renewals.answer_as_leader([7]) == [None]
        assert await asyncio.wait_for(member.leases.renewals.ask([7]), 5) == [5]

    run(scenario)


def test_the_remaining_ttl_is_reported_after_many_entries_were_applied() -> None:
    async def scenario(member: Member) -> None:
        member.lessor.grant(7, 10, member.now)
        member.backlog_seconds = 3
        assert (await member.leases.queries.ask([7]))[0].grantedTTL == 10

    run(scenario)


def test_a_deposed_leader_does_not_report_the_remaining_ttl() -> None:
    async def scenario(member: Member) -> None:
        member.lessor.grant(7, 10, member.now)
        member.deposed = True
        looking = asyncio.ensure_future(member.leases.queries.ask([7]))
        await settle()
        await member.forward(1)
        assert not looking.done()
        member.deposed = False
        await member.forward(1)
        assert (await looking)[0].TTL > 0

    run(scenario)


def test_renewing_an_expired_lease_waits_for_its_revocation() -> None:
    async def scenario(member: Member) -> None:
        member.lessor.grant(7, 10, member.now)
        await member.forward(11)
        assert await member.leases.renewals.answer_as_leader([7]) == [None]
        renewal = asyncio.ensure_future(member.leases.renewals.ask([7]))
        await settle()
        assert not renewal.done()
        member.leases.propose_due(member.now)
        await member.apply()
        assert await renewal == [0]
        assert member.leases.expired_total == 1
        member.lessor.check_invariants()

    run(scenario)


def test_refused_revocations_and_grants_postpone_an_expiry_only_once() -> None:
    member = Member()
    member.lessor.grant(7, 10, member.now)
    for attempt, applied in enumerate((0, 4, 5)):
        assert not member.log
        member.applied_index, member.granted_again = applied, {7: applied + 5}
        member.leases.propose_due(11 + attempt * LEASE_REVOKE_RETRY_SECONDS)
    assert [number for number, _, _ in member.log] == [request_numbers.LEASE_REVOKE]


def test_a_revocation_is_repeated_only_after_an_error() -> None:
    async def scenario(member: Member) -> None:
        member.lessor.grant(7, 10, member.now)
        await member.forward(11)
        member.leases.propose_due(member.now)
        await member.forward(LEASE_REVOKE_RETRY_SECONDS)
        member.leases.propose_due(member.now)
        assert len(member.log) == 1, "the first one is still in the log"
        await member.apply(errors.ERR_TIMEOUT())
        await member.forward(LEASE_REVOKE_RETRY_SECONDS)
        member.leases.propose_due(member.now)
        await member.apply()
        assert 7 not in member.lessor

    run(scenario)


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_revocation_that_timed_out_is_not_repeated_while_it_is_in_the_log(is_lost: bool) -> None:
    """The copies would make a slow log still slower. A seed of the simulator had 238 of them."""

    async def scenario(member: Member) -> None:
        member.lessor.grant(7, 10, member.now)
        await member.forward(11)
        member.leases.propose_due(member.now)
        member.log_end = (1, 5)
        await member.apply(errors.ERR_TIMEOUT())
        await member.forward(LEASE_REVOKE_RETRY_SECONDS)
        member.leases.propose_due(member.now)
        assert not member.log
        member.log_end, member.applied_index = ((2, 3), 3) if is_lost else ((1, 9), 5)
        await member.forward(LEASE_REVOKE_RETRY_SECONDS)
        member.leases.propose_due(member.now)
        assert len(member.log) == 1

    run(scenario)


def test_a_call_that_waits_for_a_revocation_can_be_cancelled() -> None:
    async def scenario(member: Member) -> None:
        member.lessor.grant(7, 10, member.now)
        await member.forward(11)
        renewal = asyncio.ensure_future(member.leases.renewals.ask([7]))
        await settle()
        renewal.cancel()
        await settle()
        member.leases.propose_due(member.now)
        await member.apply(errors.ERR_TIMEOUT())
        assert member.leases.expired_total == 0
        member.lessor.check_invariants()

    run(scenario)


def test_a_new_leader_revives_a_lease_that_expired_on_the_old_one() -> None:
    async def scenario(member: Member) -> None:
        member.lessor.grant(7, 10, member.now)
        await member.forward(11)
        renewal = asyncio.ensure_future(member.leases.renewals.ask([7]))
        await settle()
        member.leader = 0
        member.lessor.demote()
        await member.forward(1)
        assert not renewal.done()
        member.leader = 1
        member.lessor.promote(1.0, member.now)
        await member.forward(1)
        assert await renewal == [10]

    run(scenario)


def test_a_checkpoint_is_reset_before_the_renewal() -> None:
    async def scenario(member: Member) -> None:
        member.lessor.grant(7, 1000, member.now)
        await member.forward(301)
        member.leases.propose_due(member.now)
        renewal = asyncio.ensure_future(member.leases.renewals.ask([7]))
        await settle()
        assert len(member.log) == 2, "the checkpoint, and what takes it back"
        await member.apply()
        assert await renewal == [1000]
        assert member.lessor.time_to_live(7, member.now).remaining == 1000
        await member.forward(301)
        member.leases.propose_due(member.now)
        refused = asyncio.ensure_future(member.leases.renewals.ask([7]))
        await settle()
        await member.apply(errors.ERR_TIMEOUT())
        with pytest.raises(errors.EtcdError, match="timed out"):
            await refused

    run(scenario)


def test_a_lease_does_not_expire_while_its_checkpoint_is_reset() -> None:
    async def scenario(member: Member) -> None:
        member.lessor.grant(7, 305, member.now)
        await member.forward(301)
        member.leases.propose_due(member.now)
        await member.apply()
        renewal = asyncio.ensure_future(member.leases.renewals.ask([7]))
        await settle()
        for _ in range(8):
            await member.forward(1)
            member.leases.propose_due(member.now)
        await member.apply()
        assert await renewal == [305]

    run(scenario)


@pytest.mark.parametrize(("leader", "error"), [(0, errors.ERR_NO_LEADER()), (2, errors.ERR_TIMEOUT())])
def test_waiting_for_a_leader_times_out(leader: int, error: errors.EtcdError) -> None:
    async def scenario(member: Member) -> None:
        member.lessor.demote()
        member.leader = leader
        renewal = asyncio.ensure_future(member.leases.renewals.ask([7]))
        await settle()
        await member.forward(TIMEOUT_SECONDS - 0.1)
        assert not renewal.done()
        await member.forward(0.2)
        with pytest.raises(errors.EtcdError) as failed:
            await renewal
        assert failed.value.message == error.message

    run(scenario)


def test_renewals_whose_confirmation_fails_continue_in_several_turns() -> None:
    async def refuse_many() -> None:
        member = Member()
        member.deposed = True
        renewals = [asyncio.create_task(member.leases.renewals.answer_as_leader([1])) for _ in range(1000)]
        await renewals[0]
        assert sum(renewal.done() for renewal in renewals) < 500
        assert await asyncio.gather(*renewals) == [None] * 1000

    asyncio.run(refuse_many())


@pytest.mark.parametrize(("entry_seconds", "lost_seconds"), [(0.4, 0.0), (10.0, 129.0)])
def test_long_entries_in_a_row_do_not_stop_the_lease_clock(entry_seconds: float, lost_seconds: float) -> None:
    """In 1,000 s, it loses at most its budget and a tenth of the time."""
    timers = Member()
    clock, times = timers.lease_clock, []
    for _ in range(round(1000 / entry_seconds)):
        clock.pause()
        for _ in range(4):
            timers.now += entry_seconds / 4
            times.append(round(clock.time(), 6))
        clock.resume()
        assert clock.time() == pytest.approx(times[-1])
    assert times == sorted(times)
    assert timers.now - clock.time() == pytest.approx(lost_seconds, abs=0.01)


def test_a_listing_of_keys_begins_again_after_a_snapshot() -> None:
    member = Member()
    member.lessor.grant(1, 60, 0.0)
    for number in range(1000):
        member.lessor.attach(b"%d" % number, 1)
    steps = member.leases.keys_in_steps(1)
    next(steps)
    member.lessor.restore(Lessor(MemoryTable(), minimum_ttl=2))
    with pytest.raises(StoreReplacedError):
        next(steps)


def test_an_interrupted_listing_of_keys_is_forgotten() -> None:
    """Otherwise every later put with a lease would update it. Only the compiled lessor can show this."""
    member = Member()
    member.lessor.grant(1, 60, 0.0)
    member.lessor.attach(b"key", 1)
    steps = member.leases.keys_in_steps(1)
    next(steps)
    steps.close()
    assert not member.lessor._listings
