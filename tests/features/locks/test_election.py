"""The Election service, compared with etcd 3.7, and the cases in which Kvorum is stricter."""

import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final, final

import grpc
import pytest

from kvorum.api import gate
from kvorum.errors import ERR_REQUEST_TOO_MANY_REQUESTS
from kvorum.features.locks.local_client import put
from kvorum.proto.rpc_pb2 import MemberAddRequest, MemberAddResponse
from kvorum.proto.v3election_pb2 import CampaignRequest, LeaderKey, ProclaimRequest, ResignRequest
from tests.features.locks.test_lock import end, etcdctl, party, said, same
from tests.features.locks.turns import Answer, Party, key_of
from tests.state.auth.users import Users
from tests.support.client import Client
from tests.support.fixtures.members import Both
from tests.support.inside import running_inside
from tests.support.memory import limit_pool
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

NOT_LEADER = ("UNKNOWN", "election: not leader")
MISSING = ("UNKNOWN", '"leader" field must be provided')


@final
class Observer:
    """An Observe stream that a thread reads."""

    def __init__(self, observed: Iterator[Answer]) -> None:
        self.heard: Final[list[Answer]] = []
        self._observed: Final = observed
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        with suppress(grpc.RpcError):  # the stream ends with the client
            for answer in self._observed:
                self.heard.append(answer)

    def values(self) -> list[bytes]:
        return [answer[2] for answer in self.heard]

    def await_value(self, value: bytes) -> None:
        """Wait until a value is the last one heard."""
        wait_until(lambda: self.values()[-1:] == [value])


def test_calls_that_do_not_wait(both: Both) -> None:
    def script(p: Party) -> list[object]:
        p.grant(0x101, 0x102, 0x103)
        leases = p.leases()
        answers: list[object] = [
            p.leader(b"e"),
            p.campaign(b"e", 0x101, b"first").answer(),
            p.campaign(b"e", 0x101, b"first").answer(),
            p.keys(b"e"),
            p.campaign(b"e", 0x101, b"second").answer(),
            p.leader(b"e"),
            p.campaign(b"e", 0x999, b"unknown").answer(),
            p.campaign(b"", 0x101, b"").answer(),
            p.campaign(b"no lease", 0, b"x").answer(),
            p.leader(b"no lease"),
            p.leases() - leases,
            p.campaign(b"large", 0x101, b"x" * 1_600_000).answer(),
            p.leader(b"no such"),
        ]
        leader = p.leader_key(b"e", 0x101, 1)
        answers += [
            p.proclaim(leader, b"third"),
            p.leader(b"e"),
            p.proclaim(p.leader_key(b"e", 0x101, 1, rev=1), b"x"),
            p.proclaim(p.leader_key(b"e", 0x101, 1, key=b""), b"x"),
            p.proclaim(p.leader_key(b"e", 0x101, 1, key=b"absent"), b"x"),
            p.proclaim(p.leader_key(b"e", 0x101, 1, lease=0x999), b"x"),
            p.proclaim(p.leader_key(b"e", 0x101, 1, name=b"other"), b"by another name"),
            p.proclaim(p.leader_key(b"e", 0x101, 1, lease=0x102), b"under another lease"),
            p.keys(b"e"),
            p.proclaim(p.leader_key(b"e", 0x101, 1, lease=0), b"under none"),
            p.keys(b"e"),
            p.leases() - leases,
            p.proclaim(None, b"x"),
            p.proclaim(p.leader_key(b"", 0, 0, key=b"", rev=0), b"x"),
            p.resign(None),
            p.resign(p.leader_key(b"e", 0x101, 1, rev=1)),
            p.resign(p.leader_key(b"e", 0x101, 1, key=b"")),
            p.resign(p.leader_key(b"e", 0x101, 1, lease=0x999)),
            p.keys(b"e"),
            p.resign(leader),
            p.resign(p.leader_key(b"e", 0x101, 1, lease=0)),
            p.leases() - leases,
        ]
        for lease in (0x101, 0x102, 0x103):
            p.revoke(lease)
        return answers

    answers = same(both, script)
    assert isinstance(answers, list)
    assert answers[0] == ("UNKNOWN", "election: no leader")
    assert answers[1] == ("elected", b"e", b"e/101", 1, 0x101, 1, 2)
    assert answers[15] == NOT_LEADER
    assert MISSING in answers


def test_candidates_lead_in_order_of_their_create_revisions(both: Both) -> None:
    order = (0x204, 0x201, 0x203, 0x202)

    def script(p: Party) -> list[Answer]:
        p.grant(*order)
        calls = []
        for place, lease in enumerate(order):
            calls.append(p.campaign(b"turns", lease, b"of %x" % lease))
            p.await_queue(b"turns", *order[: place + 1])
        answers = []
        for place, (lease, call) in enumerate(zip(order, calls, strict=True)):
            answers += [call.answer(), p.leader(b"turns")]
            assert not any(later.done for later in calls[place + 1 :])
            if place % 2:
                p.revoke(lease)
            else:
                answers.append(p.resign(p.leader_key(b"turns", lease, place + 1)))
        return answers

    answers = same(both, script)
    assert isinstance(answers, list)
    elected = [answer[2] for answer in answers if answer[0] == "elected"]
    assert elected == [key_of(b"turns", lease) for lease in order]


def test_a_candidate_may_change_its_value_while_it_waits(both: Both) -> None:
    def script(p: Party) -> list[object]:
        p.grant(0x301, 0x302)
        answers: list[object] = [p.campaign(b"value", 0x301, b"leader").answer()]
        first = p.campaign(b"value", 0x302, b"before")
        p.await_queue(b"value", 0x301, 0x302)
        second = p.campaign(b"value", 0x302, b"after")
        wait_until(lambda: p.client.get(key_of(b"value", 0x302)) == b"after")
        answers.append(p.resign(p.leader_key(b"value", 0x301, 1)))
        answers += [first.answer(), second.answer(), p.leader(b"value")]
        p.revoke(0x301)
        p.revoke(0x302)
        return answers

    same(both, script)


def give_up_by_cancelling(p: Party, member: Member) -> None:
    call = p.campaign(b"gone", 0x402, b"x")
    p.await_queue(b"gone", 0x401, 0x402)
    call.cancel()


def give_up_by_leaving(p: Party, member: Member) -> None:
    with party(member) as other:
        call = other.campaign(b"gone", 0x402, b"x")
        p.await_queue(b"gone", 0x401, 0x402)
        assert not call.done


@pytest.mark.parametrize("give_up", [give_up_by_cancelling, give_up_by_leaving])
def test_a_cancelled_campaign_is_removed(both: Both, give_up: Callable[[Party, Member], None]) -> None:
    results = []
    for member in both:
        with party(member) as p:
            p.grant(0x401, 0x402, 0x403)
            answers: list[object] = [p.campaign(b"gone", 0x401, b"leader").answer()]
            give_up(p, member)
            p.await_queue(b"gone", 0x401)
            behind = p.campaign(b"gone", 0x403, b"behind")
            p.await_queue(b"gone", 0x401, 0x403)
            answers += [p.resign(p.leader_key(b"gone", 0x401, 1)), behind.answer()]
            for lease in (0x401, 0x402, 0x403):
                p.revoke(lease)
            results.append(answers)
    assert results[0] == results[1]


def test_a_repeated_campaign_that_is_cancelled_keeps_the_leadership(both: Both) -> None:
    """The deadlines end the calls at different steps. Thousands of keys in the queue make them long."""
    with party(both.kvorum) as p:
        p.grant(0x901)
        p.campaign(b"twice", 0x901, b"x").answer()
        for start in range(0, 10_000, 100):
            p.client.txn(success=[put(b"twice/later%d" % (start + number), b"", 0) for number in range(100)])
        for milliseconds in range(1, 20):
            p.campaign(b"twice", 0x901, b"x", seconds=milliseconds / 1000).answer()
            assert p.client.get(key_of(b"twice", 0x901)) is not None


def test_a_candidate_whose_lease_ended_does_not_lead(both: Both) -> None:
    """etcd 3.7 answers both calls: the one whose key was deleted, and the next one."""
    outcomes = []
    for member in both:
        with party(member) as p:
            p.grant(0x501, 0x502, 0x503)
            p.campaign(b"ended", 0x501, b"leader").answer()
            dying = p.campaign(b"ended", 0x502, b"dying")
            p.await_queue(b"ended", 0x501, 0x502)
            behind = p.campaign(b"ended", 0x503, b"behind")
            p.await_queue(b"ended", 0x501, 0x502, 0x503)
            p.revoke(0x502)
            p.resign(p.leader_key(b"ended", 0x501, 1))
            outcomes.append((dying.answer(), behind.answer()))
            p.revoke(0x501)
            p.revoke(0x503)
    theirs, ours = outcomes
    assert theirs[0][0] == "elected"
    assert ours[0] == NOT_LEADER
    assert theirs[1] == ours[1]
    assert ours[1][:3] == ("elected", b"ended", key_of(b"ended", 0x503))


def test_observe_sends_every_leader_and_value(both: Both) -> None:
    def script(p: Party) -> list[Answer]:
        p.grant(0x601, 0x602, 0x603)
        early = Observer(p.observe(b"o"))
        p.campaign(b"o", 0x601, b"1").answer()
        early.await_value(b"1")
        leader = p.leader_key(b"o", 0x601, 1)
        for value in (b"2", b"3", b"4"):
            p.proclaim(leader, value)
        early.await_value(b"4")
        late = Observer(p.observe(b"o"))
        late.await_value(b"4")
        waiting = p.campaign(b"o", 0x602, b"next")
        p.await_queue(b"o", 0x601, 0x602)
        p.resign(leader)
        waiting.answer()
        for observer in (early, late):
            observer.await_value(b"next")
        p.revoke(0x602)
        wait_until(lambda: p.queue(b"o") == [])
        p.client.put(b"o/", b"by hand")
        p.client.put(b"o/deeper/1", b"not the leader")
        for observer in (early, late):
            observer.await_value(b"by hand")
        p.client.delete(b"o/")
        for observer in (early, late):
            observer.await_value(b"not the leader")
        p.client.put(b"o", b"outside")
        p.client.put(b"o0", b"outside")
        p.client.put(b"o/deeper/1", b"the end")
        for observer in (early, late):
            observer.await_value(b"the end")
        p.client.delete(b"o", b"o1")
        for lease in (0x601, 0x603):
            p.revoke(lease)
        heard = [*early.heard, *late.heard]
        for _, _, _, _, mod_revision, _, _, revision, _ in heard[:4]:
            assert revision == mod_revision
        return [answer[:-2] for answer in heard]  # the header depends on the time of the read

    heard = same(both, script)
    assert isinstance(heard, list)
    assert [answer[2] for answer in heard][:5] == [b"1", b"2", b"3", b"4", b"next"]


def test_a_slow_observer_gets_the_last_value(both: Both) -> None:
    """24 MB of values are proclaimed while the client doesn't read, more than all buffers hold."""
    with party(both.kvorum) as p:
        p.grant(0x701)
        p.campaign(b"slow", 0x701, b"0|").answer()
        leader = p.leader_key(b"slow", 0x701, 1)
        observed = p.observe(b"slow")
        heard = [next(observed)[2].split(b"|")[0]]
        for number in range(1, 25):
            p.proclaim(leader, b"%d|" % number + bytes(1_000_000))
        p.proclaim(leader, b"the end|")
        while heard[-1] != b"the end":
            heard.append(next(observed)[2].split(b"|")[0])
        numbers = [int(value) for value in heard[:-1]]
        assert numbers == sorted(set(numbers))
        assert len(numbers) < 25, "nothing was held back, so nothing was tried"
        p.revoke(0x701)


def test_no_state_remains_of_closed_connections(tmp_path: Path) -> None:
    with running_inside(tmp_path / "kvorum.etcd") as inside, Client(inside.endpoint) as client:
        p = Party(client)

        def kept() -> int:
            return inside.call(lambda: inside.node.key_observers.size)

        p.grant(0x801, 0x802, 0x803)
        p.campaign(b"left", 0x801, b"x").answer()
        with Client(inside.endpoint) as going:
            other = Party(going)
            streams = [other.observe(b"left") for _ in range(20)]
            assert {next(stream)[2] for stream in streams} == {b"x"}
            calls = [other.campaign(b"left", 0x802, b"y"), other.lock(b"left", 0x803)]
            wait_until(lambda: kept() == len(streams) + len(calls))
        wait_until(lambda: kept() == 0)
        p.await_queue(b"left", 0x801)
        assert not any(call.done and call.answer()[0] == "elected" for call in calls)


# --- etcdctl ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("words", [("elect",), ("elect", "name"), ("elect", "-l", "name", "value")])
def test_etcdctl_elect_with_invalid_arguments(both: Both, words: Sequence[str]) -> None:
    theirs, ours = (end(etcdctl(member, *words)) for member in both)
    assert theirs == ours
    assert ours[0] != 0


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_etcdctl_elect(both: Both, number: signal.Signals) -> None:
    """One client leads, one waits and a third observes. After a signal to the first, the second leads."""
    told = []
    for member in both:
        with party(member) as p, ExitStack() as stack:
            listener = stack.enter_context(etcdctl(member, "elect", "-l", "ctl"))
            first = stack.enter_context(etcdctl(member, "elect", "ctl", "value one"))
            lines = said(first, 2)
            assert said(listener, 2) == lines
            second = stack.enter_context(etcdctl(member, "elect", "ctl", "value two"))
            wait_until(lambda p=p: len(p.queue(b"ctl")) == 2)  # type: ignore[misc]
            queue = [key.decode() for key in p.queue(b"ctl")]
            assert lines == [queue[0], "value one"]
            assert end(first, number) == (0, [], "")
            assert said(second, 2) == [queue[1], "value two"]
            assert said(listener, 2) == [queue[1], "value two"]
            told.append([end(listener, number), end(second, number)])
            assert p.queue(b"ctl") == []
    assert told[0] == told[1]


MILLION: Final = bytes(1_000_000)
NAMED: Final = LeaderKey(name=MILLION, key=b"k/1", rev=1, lease=1)


@pytest.mark.parametrize(
    ("limit", "request_"),
    [
        # Resign and Proclaim use the leader's key and not its name, but they keep the whole request.
        ("long_keys", ResignRequest(leader=NAMED)),
        ("long_keys", ProclaimRequest(leader=NAMED)),
        # A request without a lease gets a new one first. Without a leader that takes long.
        ("long_requests", CampaignRequest(name=b"k", value=MILLION)),
        ("long_requests", ProclaimRequest(leader=LeaderKey(key=b"k/1", rev=1), value=MILLION)),
        ("long_requests", ResignRequest(leader=LeaderKey(key=MILLION, rev=1))),
        # While its transaction waits, a call has several copies of the value.
        ("long_requests", CampaignRequest(name=b"k", value=bytes(300_000), lease=1)),
    ],
)
def test_waiting_calls_have_a_bound_for_long_requests(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    limit: str,
    request_: CampaignRequest | ProclaimRequest | ResignRequest,
) -> None:
    limit_pool(monkeypatch, limit, 1_500_000)
    flags = ["--strict-reconfig-check=false"]
    with running_inside(tmp_path, flags) as inside, Client(inside.endpoint) as client:
        client.member_add("http://127.0.0.1:1")  # without this member there is no majority
        method = type(request_).__name__.removesuffix("Request")
        stub = client.channel.unary_unary(f"/v3electionpb.Election/{method}")
        calls = [stub.future(request_.SerializeToString()) for _ in range(2)]
        wait_until(lambda: any(call.done() for call in calls), "one is refused")
        assert sorted(call.done() for call in calls) == [False, True]
        for call in calls:
            call.cancel()


@pytest.mark.interpreted
def test_refused_campaigns_have_a_bound_for_long_values(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Beside members of etcd 3.6, they are refused after a read, which takes long without a leader."""
    monkeypatch.setattr(gate, "LENIENT_VERSIONS", {"3.7.0"})
    limit_pool(monkeypatch, "reads", 1_500_000)
    flags = ["--strict-reconfig-check=false", "--bcrypt-cost=4"]
    with running_inside(tmp_path, flags) as inside, Client(inside.endpoint) as client:
        users = Users(inside.endpoint)
        users.add("root", "root")
        users.add("user")
        users.enable()
        user, root = users.log_in("user"), users.log_in("root")
        # Without this member there is no majority.
        addition = MemberAddRequest(peerURLs=["http://127.0.0.1:1"])
        root.call("etcdserverpb.Cluster/MemberAdd", addition, MemberAddResponse)
        campaign = client.channel.unary_unary("/v3electionpb.Election/Campaign")
        request = CampaignRequest(name=b"k", value=MILLION, lease=1).SerializeToString()
        calls = [campaign.future(request, metadata=user.metadata) for _ in range(2)]
        refused = wait_until(lambda: next((call for call in calls if call.done()), None))
        assert refused.details() == ERR_REQUEST_TOO_MANY_REQUESTS.message
        for call in calls:
            call.cancel()
        users.close()
