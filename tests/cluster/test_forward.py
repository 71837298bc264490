"""Requests that a follower forwards to the leader over HTTP, with a simulated leader."""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final

import pytest

from kvorum import errors
from kvorum.base import limits
from kvorum.cluster import conf_changes, forward
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.forward import LeaderClient, UnknownOutcomeError
from kvorum.cluster.leader_transfer import ERR_TIMEOUT_LEADER_TRANSFER, LeaderTransfer
from kvorum.cluster.membership import Cluster
from kvorum.cluster.remote_lease_renewal import BATCH_PATH, LEASES_PATH, RENEW_SINGLY
from kvorum.errors import EtcdError
from kvorum.net.http1.client_connection import NotSentError, RequestError
from kvorum.proto.rpc_pb2 import (
    LeaseCheckpoint,
    LeaseCheckpointRequest,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
)
from kvorum.server.leases.keeper import LeaseClock, Leases
from kvorum.server.proposals import Done
from kvorum.state.lease.lessor import Lessor
from tests.cluster.kit import LOCAL, HandClock, Machine, member, settle
from tests.support.clients.peer_port import Answer, UnexpectedRequests
from tests.support.lanes import most_steps
from tests.support.tables import MemoryTable, MemoryTables

pytestmark = pytest.mark.interpreted  # compiled code accepts only a real MemberPosition

TIMEOUT_SECONDS: Final = 7.0
LEADER: Final = 2
PROTOBUF: Final = {"Content-Type": "application/protobuf"}


class Leader(UnexpectedRequests):
    """A leader's peer port: leases by ID; the test can hold back each request."""

    def __init__(self) -> None:
        self.ttls: dict[int, int] = {}
        self.takes_batches = True
        self.slow: set[int] = set()
        """Leases for which a batch contains RENEW_SINGLY."""
        self.down: set[str] = set()
        self.silent: set[str] = set()
        """URLs that drop all packets."""
        self.web_servers: dict[str, int] = {}
        """Wrong URLs, with the status of their answers."""
        self.followers: set[str] = set()
        """URLs that lead to another member."""
        self.posted: list[tuple[str, str, int]] = []
        """The URL, path and number of leases of each request."""
        self.held: asyncio.Event | None = None
        self.status = 200

    async def post(
        self,
        url: str,
        path: str,
        body: bytes = b"",
        *,
        headers: Sequence[tuple[str, str]] = (),
        timeout_seconds: float = 5.0,
        repeatable: bool = False,
    ) -> Answer:
        assert repeatable, "a lease may be renewed twice"
        if path == BATCH_PATH:
            asked = [one.ID for one in LeaseCheckpointRequest.FromString(body).checkpoints]
        else:
            asked = [LeaseKeepAliveRequest.FromString(body).ID]
        self.posted.append((url, path, len(asked)))
        if url in self.web_servers:
            return Answer(self.web_servers[url], b"<html>")
        if url in self.followers:
            return Answer(400, b"not a primary lessor\n")
        if self.held is not None:
            await self.held.wait()
        await (asyncio.Event().wait() if url in self.silent else asyncio.sleep(0))
        if url in self.down:
            raise OSError("connection refused")
        if self.status != 200:
            return Answer(self.status)
        if path == LEASES_PATH:
            ttl = self.ttls.get(asked[0])
            if ttl is None:
                return Answer(404, b"lease not found\n")
            return Answer(200, LeaseKeepAliveResponse(ID=asked[0], TTL=ttl).SerializeToString(), PROTOBUF)
        if path != BATCH_PATH:  # a question about the time to live
            return Answer(404, b"lease not found\n")
        if not self.takes_batches:
            return Answer(404)
        told = [RENEW_SINGLY if one in self.slow else self.ttls.get(one, 0) for one in asked]
        renewed = [LeaseCheckpoint(ID=one, remaining_TTL=ttl) for one, ttl in zip(asked, told, strict=True)]
        return Answer(200, LeaseCheckpointRequest(checkpoints=renewed).SerializeToString(), PROTOBUF)


class Follower:
    """A follower in a cluster of three, with the parts that send requests to the leader."""

    def __init__(self) -> None:
        self.leader = LEADER
        self.election_seconds = 1.0
        self.applied_index = 0
        self.log_end = (1, 0)
        self.network = Leader()
        self.clock = HandClock()
        self.lease_clock = LeaseClock(self.clock)
        self.cluster = Cluster(1, LOCAL, MemoryTables())
        two = MemberInfo(2, ("http://10.0.0.2:1", "http://10.0.0.2:2"), "m2")
        self.cluster.assume([member(LOCAL), two, member(3)])
        self.to_leader = LeaderClient(
            self.cluster, self, self.network, self.clock, timeout_seconds=TIMEOUT_SECONDS
        )
        self.member_id = LOCAL
        self.lessor = Lessor(MemoryTable(), minimum_ttl=2)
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
            self.clock,
            iter(range(9)).__next__,
            TIMEOUT_SECONDS,
        )
        self.leases.connect(self.to_leader)
        assert self.leases.renewals.remote is not None
        self.remote = self.leases.renewals.remote

    def propose_as_leader(self, batch: Sequence[tuple[int, bytes, Done]]) -> None:
        raise AssertionError("it does not lead")

    @property
    def is_leader(self) -> bool:
        return self.leader == LOCAL

    def may_change_lease(self, lease_id: int) -> bool:
        return False

    def lease_logged_at(self, number: int, lease_id: int) -> int:
        return 0

    async def linearizable_read(self, *, is_health_check: bool = False) -> None:
        """Return at once, as if a majority had confirmed the leader."""

    async def forward(self, seconds: float) -> None:
        """Advance the clock in steps of a hundredth of a second, and run the waiting calls after each."""
        for _ in range(round(seconds * 100)):
            self.clock.forward(0.01)
            await settle()


def run(scenario: Callable[[Follower], Coroutine[Any, Any, None]]) -> None:
    async def with_follower() -> None:
        await scenario(Follower())

    asyncio.run(with_follower())


def paths(follower: Follower) -> list[tuple[str, int]]:
    return [(path, count) for _, path, count in follower.network.posted]


# --- renewals ---------------------------------------------------------------------------------------------


def test_one_renewal() -> None:
    async def scenario(follower: Follower) -> None:
        follower.network.ttls = {7: 30}
        assert await follower.leases.renewals.ask([7]) == [30]
        assert await follower.leases.renewals.ask([8]) == [0]
        assert paths(follower) == [(BATCH_PATH, 1), (BATCH_PATH, 1)], "it never waits for single requests"

    run(scenario)


def test_renewals_are_collected_while_a_request_is_being_sent() -> None:
    async def scenario(follower: Follower) -> None:
        network = follower.network
        network.ttls = {number: 100 + number for number in range(20)}
        network.held = asyncio.Event()
        first = asyncio.ensure_future(follower.leases.renewals.ask([1, 2, 3]))
        await settle()
        others = [asyncio.ensure_future(follower.leases.renewals.ask([n, 99])) for n in range(4, 14)]
        others.append(asyncio.ensure_future(follower.leases.renewals.ask([15, 15])))
        await settle()
        network.held.set()
        assert await first == [101, 102, 103]
        answered = await asyncio.gather(*others)
        assert answered == [*([100 + n, 0] for n in range(4, 14)), [115, 115]]
        assert paths(follower) == [(BATCH_PATH, 3), (BATCH_PATH, 21)]

    run(scenario)


def test_the_renewals_of_a_cancelled_call_are_not_sent() -> None:
    """No limit counts them, and other clients' leases expired behind them."""

    async def scenario(follower: Follower) -> None:
        follower.network.held = asyncio.Event()
        calls = []
        for lease_ids in ([1], [2, 3, 4], [5]):
            calls.append(asyncio.ensure_future(follower.leases.renewals.ask(lease_ids)))
            await settle()
        calls.pop(1).cancel()
        await settle()
        follower.network.held.set()
        await asyncio.gather(*calls)
        assert paths(follower) == [(BATCH_PATH, 1), (BATCH_PATH, 1)]

    run(scenario)


@pytest.mark.long
def test_cancelled_calls_take_no_turns_from_others() -> None:
    """One answer of the leader wakes thousands of calls, and only some of them continue in each turn."""

    async def scenario(follower: Follower) -> None:
        follower.network.held = asyncio.Event()
        count = 32 * most_steps("requests")
        calls = [asyncio.ensure_future(follower.leases.renewals.ask([1])) for _ in range(count)]
        await settle()
        follower.network.held.set()
        await calls[1]
        for call in calls[:-1]:
            call.cancel()
        for _ in range(10):
            await asyncio.sleep(0)
        assert calls[-1].done()

    run(scenario)


def test_batches_are_limited() -> None:
    async def scenario(follower: Follower) -> None:
        many = list(range(1, limits.MAX_LEASES_PER_REQUEST + 1))
        follower.network.ttls = dict.fromkeys(many, 5)
        both = await asyncio.gather(follower.leases.renewals.ask(many), follower.leases.renewals.ask([1, 2]))
        assert list(both) == [[5] * len(many), [5, 5]]
        assert paths(follower) == [(BATCH_PATH, len(many)), (BATCH_PATH, 2)]
        assert await follower.leases.renewals.ask([*many, 0]) == [*[5] * len(many), 0]
        assert paths(follower)[2:] == [(BATCH_PATH, len(many)), (BATCH_PATH, 1)]

    run(scenario)


def test_renewals_of_many_streams_need_one_round_trip() -> None:
    async def scenario(follower: Follower) -> None:
        await asyncio.gather(*(follower.leases.renewals.ask([lease]) for lease in range(1, 1201)))
        assert paths(follower) == [(BATCH_PATH, 1200)]

    run(scenario)


def test_leases_that_must_wait_are_renewed_singly() -> None:
    async def scenario(follower: Follower) -> None:
        follower.network.ttls = {1: 10, 2: 20, 3: 30}
        follower.network.slow = {2}
        assert await follower.leases.renewals.ask([1, 2, 3]) == [10, 20, 30]
        assert paths(follower) == [(BATCH_PATH, 3), (LEASES_PATH, 1)]

    run(scenario)


def test_a_leader_without_batches_gets_single_requests() -> None:
    async def scenario(follower: Follower) -> None:
        follower.network.ttls = {1: 10, 2: 20}
        follower.network.takes_batches = False
        assert await follower.leases.renewals.ask([1, 2, 3]) == [10, 20, 0]
        assert await follower.leases.renewals.ask([1, 2]) == [10, 20]
        assert paths(follower) == [(BATCH_PATH, 3), *[(LEASES_PATH, 1)] * 5], "it is asked for batches once"

    run(scenario)


@pytest.mark.long
def test_a_leader_that_etcd_has_left_gets_batches_again() -> None:
    """Members of etcd are replaced by Kvorum one by one, and keep their IDs."""

    async def scenario(follower: Follower) -> None:
        follower.network.ttls = {1: 10, 2: 20}
        follower.network.takes_batches = False
        assert await follower.leases.renewals.ask([1, 2]) == [10, 20]
        follower.network.takes_batches = True
        for _ in range(1001):
            assert await follower.leases.renewals.ask([1, 2]) == [10, 20]
        assert await follower.leases.renewals.ask([1, 2]) == [10, 20]
        assert paths(follower)[-2:] == [(BATCH_PATH, 2)] * 2

    run(scenario)


def test_clients_take_turns_at_a_leader_without_batches() -> None:
    async def scenario(follower: Follower) -> None:
        follower.network.ttls = {1: 10}
        follower.network.takes_batches = False
        many = list(range(1, 301))
        flood = asyncio.gather(
            follower.leases.renewals.ask(many, "first"),
            *(follower.leases.queries.ask([1], "first") for _ in many),
        )
        while len(follower.network.posted) < 10:
            await settle()
        assert await follower.leases.renewals.ask([1], "second") == [10]
        assert (await follower.leases.queries.ask([1], "second"))[0].TTL == -1
        assert len(follower.network.posted) < 100, "most requests of the first client still wait"
        await flood

    run(scenario)


def test_a_url_that_drops_packets_delays_only_one_request() -> None:
    """That request must not wait for the URL's timeout: the client of a short lease gives up sooner."""

    async def scenario(follower: Follower) -> None:
        network = follower.network
        network.ttls, network.silent = {7: 30}, {"http://10.0.0.2:1"}
        renewal = asyncio.ensure_future(follower.remote.ask_singly(7))
        await follower.forward(0.4)
        assert (renewal.result(), await follower.remote.ask_singly(7)) == (30, 30)
        assert [url[-1] for url, _, _ in network.posted] == ["1", "2", "2"]

    run(scenario)


@pytest.mark.parametrize("status", [200, 404, 502])
@pytest.mark.parametrize("wrong", ["http://10.0.0.2:1", "http://10.0.0.2:2"])
def test_a_web_server_at_one_url_does_not_answer_for_a_slow_leader(wrong: str, status: int) -> None:
    async def scenario(follower: Follower) -> None:
        network = follower.network
        network.ttls, network.web_servers, network.held = {7: 30}, {wrong: status}, asyncio.Event()
        renewal = asyncio.ensure_future(follower.remote.ask_singly(7))
        await follower.forward(0.4)
        network.held.set()
        assert (await renewal, await follower.remote.ask_singly(7)) == (30, 30)
        network.down = {"http://10.0.0.2:1", "http://10.0.0.2:2"}
        assert await follower.remote.ask_singly(7) is None, "the lease is not gone"

    run(scenario)


def test_a_url_that_has_worked_may_begin_to_answer_with_errors() -> None:
    async def scenario(follower: Follower) -> None:
        follower.network.ttls = {7: 30}
        assert await follower.remote.ask_singly(7) == 30
        follower.network.web_servers = {"http://10.0.0.2:1": 502}
        assert await follower.remote.ask_singly(7) == 30

    run(scenario)


def test_a_url_that_leads_to_a_follower_does_not_answer_for_the_leader() -> None:
    """A follower refuses with the same text as a leader that has just been elected."""

    async def scenario(follower: Follower) -> None:
        follower.network.ttls, follower.network.followers = {7: 30}, {"http://10.0.0.2:1"}
        assert await follower.remote.ask_singly(7) == 30
        assert await follower.leases.renewals.ask([7]) == [30]

    run(scenario)


def test_requests_begin_with_the_first_url_while_no_other_has_answered() -> None:
    """The next one may drop packets. A cancelled call and the previous leader say nothing about this URL."""

    async def scenario(follower: Follower) -> None:
        network = follower.network
        follower.leader, network.down = 3, {"http://10.0.0.3:2380"}
        assert await follower.remote.ask_singly(7) is None
        follower.leader, network.held = LEADER, asyncio.Event()
        for _ in range(2):
            renewal = asyncio.ensure_future(follower.remote.ask_singly(7))
            await settle()
            renewal.cancel()
            await settle()
            assert network.posted[-1][0] == "http://10.0.0.2:1"

    run(scenario)


def test_a_member_that_was_elected_again_meanwhile_asks_its_lessor_later() -> None:
    class ElectedAgain(Follower):
        async def linearizable_read(self, *, is_health_check: bool = False) -> None:
            self.lessor.demote()

    async def scenario() -> None:
        leader = ElectedAgain()
        leader.leader = LOCAL
        leader.lessor.promote(0.0, leader.lease_clock.time())
        asking = asyncio.ensure_future(leader.leases.queries.ask([7]))
        await leader.forward(TIMEOUT_SECONDS + 1)
        assert isinstance(asking.exception(), errors.ERR_TIMEOUT)

    asyncio.run(scenario())


def test_renewals_move_to_the_next_leader() -> None:
    async def scenario(follower: Follower) -> None:
        network = follower.network
        network.ttls = {1: 10, 2: 20}
        network.down = {"http://10.0.0.2:1", "http://10.0.0.2:2"}
        renewals = asyncio.ensure_future(follower.leases.renewals.ask([1, 2]))
        await follower.forward(0.2)
        assert not renewals.done()
        assert {url for url, _, _ in network.posted} == network.down, "by all of its URLs"
        follower.leader = 0
        await follower.forward(1.0)
        assert not renewals.done()
        follower.leader = 3
        await follower.forward(1.0)
        assert renewals.done()
        assert await renewals == [10, 20]
        assert network.posted[-1][0] == "http://10.0.0.3:2380"

    run(scenario)


def test_renewals_are_done_here_if_this_member_becomes_the_leader() -> None:
    async def scenario(follower: Follower) -> None:
        follower.network.status = 400
        follower.lessor.grant(1, 10, 0.0)
        renewals = asyncio.ensure_future(follower.leases.renewals.ask([1, 2]))
        await follower.forward(0.2)
        follower.leader = LOCAL
        follower.lessor.promote(1.0, follower.clock.time())
        await follower.forward(1.0)
        assert renewals.done()
        assert await renewals == [10, 0]

    run(scenario)


@pytest.mark.parametrize(("leader", "error"), [(0, errors.ERR_NO_LEADER()), (LEADER, errors.ERR_TIMEOUT())])
@pytest.mark.parametrize("lease_ids", [[1], [1, 2]])
@pytest.mark.long
def test_renewals_time_out(leader: int, error: EtcdError, lease_ids: list[int]) -> None:
    async def scenario(follower: Follower) -> None:
        follower.leader = leader
        follower.network.status = 408
        renewals = asyncio.ensure_future(follower.leases.renewals.ask(lease_ids))
        looking = asyncio.ensure_future(follower.leases.queries.ask([1]))
        await follower.forward(TIMEOUT_SECONDS - 0.5)
        assert not renewals.done()
        await follower.forward(0.6)
        for waiting in (renewals, looking):
            with pytest.raises(EtcdError) as refused:
                await waiting
            assert refused.value == error

    run(scenario)


def test_renewals_do_not_wait_for_a_former_leader_that_hangs() -> None:
    async def scenario(follower: Follower) -> None:
        follower.network.ttls, follower.network.silent = {1: 10}, {"http://10.0.0.2:1", "http://10.0.0.2:2"}
        asked = asyncio.gather(*(follower.leases.renewals.ask([n, n]) for n in (1, 2)))
        await settle()
        follower.leader = 3
        follower.leases.interrupt()
        await follower.forward(0.2)
        assert asked.result() == [[10, 10], [0, 0]]

    run(scenario)


def test_an_answer_does_not_count_if_the_term_has_changed_meanwhile() -> None:
    async def scenario(follower: Follower) -> None:
        follower.network.ttls, follower.network.held = {7: 30}, asyncio.Event()
        asked = asyncio.ensure_future(follower.remote.ask([7]))
        await settle()
        follower.log_end = (2, 0)
        follower.network.held.set()
        assert (await asked, await follower.remote.ask([7])) == (None, [30])

    run(scenario)


# --- promotion --------------------------------------------------------------------------------------------

LISTED: Final = b'[{"id":7,"peerURLs":["http://a:1"],"name":"n"}]\n'


@pytest.mark.parametrize(
    ("status", "body"),
    [
        (200, b"no JSON"),
        (200, b"7"),
        (200, 100_000 * b"["),
        (408, b""),
        (500, b'{"message":"Internal Server Error"}'),
        (412, b"something else"),
    ],
)
def test_promotions_with_unknown_result(status: int, body: bytes) -> None:
    with pytest.raises(UnknownOutcomeError):
        forward.read_promotion(status, body)


def test_the_response_to_a_promotion_is_parsed() -> None:
    assert forward.read_promotion(200, LISTED) == [MemberInfo(7, ("http://a:1",), "n")]


class Promoting:
    """A follower in a cluster of three with a learner, and the requests that it sends to its leader."""

    def __init__(self, outcomes: list[Exception | Answer]) -> None:
        self.leader = LEADER
        self.posted = 0
        self._outcomes = outcomes
        self.machine = Machine([2, 3])
        self.machine.apply_steps(conf_changes.adding(member(9, learner=True)))
        clock, cluster = self.machine.clock, self.machine.cluster
        to_leader = LeaderClient(cluster, self, self, clock, timeout_seconds=TIMEOUT_SECONDS)
        self.machine.reconfigure.to_leader = to_leader

    async def get(
        self, url: str, path: str, *, headers: Sequence[tuple[str, str]] = (), timeout_seconds: float = 5.0
    ) -> Answer:
        raise AssertionError("nothing is fetched here")

    async def post(
        self,
        url: str,
        path: str,
        body: bytes = b"",
        *,
        headers: Sequence[tuple[str, str]] = (),
        timeout_seconds: float = 5.0,
        repeatable: bool = False,
    ) -> Answer:
        assert not repeatable
        self.posted += 1
        if not self._outcomes:
            await asyncio.Event().wait()  # the leader hangs
        outcome = self._outcomes.pop(0)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    async def forward(self, seconds: float) -> None:
        for _ in range(round(seconds * 100)):
            await settle()
            self.machine.clock.forward(0.01)


@pytest.mark.parametrize("lost", [RequestError("EOF"), Answer(500)], ids=["no answer", "error"])
@pytest.mark.parametrize("is_applied", [True, False])
def test_a_promotion_is_sent_once(lost: Exception | Answer, is_applied: bool) -> None:
    """The leader receives the request, but its response does not say whether the learner was promoted."""

    async def scenario() -> None:
        follower = Promoting([lost])
        promotion = asyncio.ensure_future(follower.machine.reconfigure.promote_member(9))
        await follower.forward(1.0)
        assert not promotion.done()
        if is_applied:
            follower.machine.apply(conf_changes.promoting(9).encoded(1))
        await follower.forward(TIMEOUT_SECONDS)
        assert promotion.done()
        assert follower.posted == 1
        if is_applied:
            assert [one.is_learner for one in await promotion if one.id == 9] == [False]
        else:
            with pytest.raises(EtcdError) as late:
                await promotion
            assert late.value == errors.ERR_TIMEOUT()

    asyncio.run(scenario())


def test_a_promotion_at_a_leader_that_hangs_delays_other_changes_only_until_the_election() -> None:
    """The operator must be able to remove that leader. A healthy one drops a change that comes at once."""
    confirmed: list[str] = []

    async def confirm(change: str) -> None:
        confirmed.append(change)

    async def scenario() -> None:
        follower = Promoting([])
        reconfigure = follower.machine.reconfigure
        changes = [
            asyncio.ensure_future(change)
            for change in (
                reconfigure.promote_member(9, lambda: confirm("promotion")),
                reconfigure.update_member(3, ["http://b:1"], lambda: confirm("update")),
            )
        ]
        for leader, expected in ((LEADER, ["promotion"]), (3, ["promotion", "update"])):
            follower.leader = leader
            await follower.forward(2.0)
            reconfigure.tick(follower.machine.clock.time())
            await settle()
            assert confirmed == expected
        assert follower.posted == 1
        for change in changes:
            change.cancel()

    asyncio.run(scenario())


def test_a_promotion_that_was_not_sent_is_retried() -> None:
    async def scenario() -> None:
        refused = NotSentError("dial tcp 10.0.0.2:2380: connect: connection refused")
        follower = Promoting([refused, refused, Answer(200, LISTED)])
        promotion = asyncio.ensure_future(follower.machine.reconfigure.promote_member(9))
        await follower.forward(1.0)
        assert [one.id for one in await promotion] == [7]
        assert follower.posted == 3

    asyncio.run(scenario())


@pytest.mark.parametrize(
    "error", [errors.ERR_MEMBER_NOT_FOUND(), errors.ERR_MEMBER_NOT_LEARNER(), errors.ERR_LEARNER_NOT_READY()]
)
def test_refusals_reach_the_follower_unchanged(error: EtcdError) -> None:
    refusal = forward.promotion_refusal(error)
    assert refusal is not None
    with pytest.raises(EtcdError) as read:
        forward.read_promotion(refusal[0], refusal[1].encode() + b"\n")
    assert read.value == error
    assert forward.promotion_refusal(errors.ERR_UNHEALTHY()) is None


# --- leadership transfer ----------------------------------------------------------------------------------


class Handing:
    """The leader of a cluster of three, whose Raft transfers leadership if the test allows it."""

    def __init__(self) -> None:
        self.leader = LOCAL
        self.machine = Machine([2, 3])
        self.machine.apply_steps(conf_changes.adding(member(4, learner=True)))
        self.asked: list[int] = []
        self.leader_transfer = LeaderTransfer(
            self,
            self.machine.cluster,
            self.machine.connections,
            self,
            self.machine.clock,
            self.machine.log,
            schedule_round=lambda: None,
            timeout_seconds=TIMEOUT_SECONDS,
        )

    def transfer_leadership(self, transferee: int) -> None:
        self.asked.append(transferee)


def test_move_leader() -> None:
    async def scenario() -> None:
        handing = Handing()
        for target in (4, 5):
            with pytest.raises(EtcdError) as refused:
                await handing.leader_transfer.move_leader(target)
            assert refused.value == errors.ERR_BAD_LEADER_TRANSFEREE()
        await handing.leader_transfer.move_leader(LOCAL)
        moving = asyncio.ensure_future(handing.leader_transfer.move_leader(3))
        await settle()
        assert handing.asked == [LOCAL, 3]
        handing.leader = 3
        handing.machine.clock.forward(0.1)
        await moving
        with pytest.raises(EtcdError) as refused:
            await handing.leader_transfer.move_leader(2)
        assert refused.value == errors.ERR_NOT_LEADER()

    asyncio.run(scenario())


def test_a_transfer_that_takes_too_long() -> None:
    async def scenario() -> None:
        handing = Handing()
        moving = asyncio.ensure_future(handing.leader_transfer.move_leader(2))
        for _ in range(80):
            await settle()
            handing.machine.clock.forward(0.1)
        with pytest.raises(EtcdError) as refused:
            await moving
        assert refused.value == ERR_TIMEOUT_LEADER_TRANSFER()

    asyncio.run(scenario())


def test_transfer_before_the_member_stops() -> None:
    async def scenario() -> None:
        handing = Handing()
        await handing.leader_transfer.before_stop()  # no member is connected
        assert not handing.asked
        handing.machine.connections.since = {2: 7.0, 3: 5.0, 4: 1.0}
        stopping = asyncio.ensure_future(handing.leader_transfer.before_stop())
        await settle()
        assert handing.asked == [3], "a voter, and the one that has been connected for longest"
        handing.leader = 3
        handing.machine.clock.forward(0.1)
        await settle()
        assert not stopping.done(), "it passes on requests of members that do not know the new leader yet"
        handing.machine.clock.forward(0.1)
        await stopping
        await handing.leader_transfer.before_stop()  # it does not lead
        assert handing.asked == [3]

    asyncio.run(scenario())


def test_a_transfer_to_a_member_that_stops_goes_to_the_next() -> None:
    """When a whole cluster stops, no member may wait for one that has stopped."""

    async def scenario() -> None:
        handing = Handing()
        handing.machine.connections.since = {2: 7.0, 3: 5.0}
        stopping = asyncio.ensure_future(handing.leader_transfer.before_stop())
        for gone in (3, 2):
            await settle()
            assert handing.asked[-1] == gone
            del handing.machine.connections.since[gone]
            handing.machine.clock.forward(0.1)
        await stopping
        assert handing.asked == [3, 2]

    asyncio.run(scenario())
