"""The Lock service, compared with etcd 3.7, and its guarantees."""

import asyncio
import random
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import grpc
import pytest

from kvorum import errors
from kvorum.base import limits
from kvorum.features.locks.local_client import LocalClient, put
from kvorum.features.locks.queues import QueueEntry, Queues
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http2.frames import CANCEL
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto import v3election_pb2 as epb
from kvorum.server.proposals import Done
from tests.conftest import StartMember
from tests.features.locks.turns import SECONDS, Answer, Party, Pending, key_of
from tests.support import process
from tests.support.client import Client
from tests.support.fixtures.members import Both
from tests.support.inside import running_inside
from tests.support.process import Member, clean_environment, distro_binary
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

EXPIRED = ("UNKNOWN", "mutex: session is expired")


@contextmanager
def party(member: Member) -> Iterator[Party]:
    with Client(member.endpoint) as client:
        yield Party(client)


def same(both: Both, script: Callable[[Party], object]) -> object:
    """Run a script with both servers, compare the results, and return them."""
    results = []
    for member in both:
        with party(member) as p:
            results.append(script(p))
    assert results[0] == results[1]
    return results[1]


def test_calls_that_do_not_wait(both: Both) -> None:
    def script(p: Party) -> list[object]:
        p.grant(0x101, 0x102)
        leases = p.leases()
        answers: list[object] = [
            p.lock(b"once", 0x101).answer(),
            p.lock(b"once", 0x101).answer(),
            p.lock(b"other", 0x102).answer(),
            p.lock(b"once", 0x999).answer(),
            p.lock(b"once", -1).answer(),
            p.lock(b"", 0x101).answer(),
            p.lock(b"\xff\x00/", 0x101).answer(),
            p.lock(b"no lease", 0).answer(),
            p.leases() - leases,
            p.keys(b"once"),
            p.keys(b"no lease"),
            p.lock(b"x" * 1_600_000, 0x101).answer(),
            p.unlock(b""),
            p.unlock(b"absent"),
            p.unlock(key_of(b"once", 0x101)),
            p.keys(b"once"),
            p.unlock(key_of(b"once", 0x101)),
        ]
        p.revoke(0x101)
        p.revoke(0x102)
        return answers

    answers = same(both, script)
    assert isinstance(answers, list)
    assert answers[:2] == [("locked", b"once/101", 1, 2)] * 2
    assert answers[3] == ("UNKNOWN", "etcdserver: requested lease not found")
    assert answers[8] == 1


def test_waiting_clients_get_the_lock_in_order_of_their_create_revisions(both: Both) -> None:
    order = (0x205, 0x201, 0x204, 0x202, 0x203)

    def script(p: Party) -> list[Answer]:
        p.grant(*order)
        calls = []
        for place, lease in enumerate(order):
            calls.append(p.lock(b"queue", lease))
            p.await_queue(b"queue", *order[: place + 1])
        answers = []
        for place, (lease, call) in enumerate(zip(order, calls, strict=True)):
            answers.append(call.answer())
            assert not any(later.done for later in calls[place + 1 :])
            answers.append(p.unlock(key_of(b"queue", lease)))
            p.revoke(lease)
        return answers

    answers = same(both, script)
    assert isinstance(answers, list)
    assert [answer[1] for answer in answers[::2]] == [key_of(b"queue", lease) for lease in order]


def test_two_calls_may_wait_with_one_lease(both: Both) -> None:
    def script(p: Party) -> list[object]:
        p.grant(0x301, 0x302)
        answers: list[object] = [p.lock(b"twice", 0x301).answer()]
        waiting = [p.lock(b"twice", 0x302) for _ in range(2)]
        p.await_queue(b"twice", 0x301, 0x302)
        p.revoke(0x301)
        answers += [call.answer() for call in waiting]
        p.revoke(0x302)
        return answers

    same(both, script)


def test_a_lease_that_is_revoked_during_the_wait(both: Both) -> None:
    """When its turn comes, its key is gone. The call is refused, and the next client gets the lock."""

    def script(p: Party) -> list[object]:
        p.grant(0x401, 0x402, 0x403)
        answers: list[object] = [p.lock(b"revoked", 0x401).answer()]
        dying = p.lock(b"revoked", 0x402)
        p.await_queue(b"revoked", 0x401, 0x402)
        behind = p.lock(b"revoked", 0x403)
        p.await_queue(b"revoked", 0x401, 0x402, 0x403)
        p.revoke(0x402)
        p.await_queue(b"revoked", 0x401, 0x403)
        assert not behind.done
        answers.append(p.unlock(key_of(b"revoked", 0x401)))
        answers += [dying.answer(), behind.answer()]
        p.revoke(0x401)
        p.revoke(0x403)
        return answers

    answers = same(both, script)
    assert isinstance(answers, list)
    assert answers[2] == EXPIRED
    assert answers[3][:2] == ("locked", key_of(b"revoked", 0x403))


def test_a_lease_that_expires_during_the_wait(both: Both) -> None:
    """Nothing renews the lease. Jepsen found this bug in etcd (issue 11456)."""
    with ExitStack() as stack:
        parties = [stack.enter_context(party(member)) for member in both]
        calls = []
        for p in parties:
            p.grant(0x501)
            p.lock(b"expiring", 0x501).answer()
            p.grant(0x502, ttl=1)
            calls.append(p.lock(b"expiring", 0x502))
            p.await_queue(b"expiring", 0x501, 0x502)
        for p, call in zip(parties, calls, strict=True):
            p.await_queue(b"expiring", 0x501)
            p.unlock(key_of(b"expiring", 0x501))
            assert call.answer() == EXPIRED
            p.revoke(0x501)


def give_up_by_cancelling(p: Party, member: Member) -> None:
    call = p.lock(b"gone", 0x602)
    p.await_queue(b"gone", 0x601, 0x602)
    call.cancel()


def give_up_by_leaving(p: Party, member: Member) -> None:
    with party(member) as other:
        call = other.lock(b"gone", 0x602)
        p.await_queue(b"gone", 0x601, 0x602)
        assert not call.done


def give_up_by_deadline(p: Party, member: Member) -> None:
    call = p.lock(b"gone", 0x602, seconds=0.5)
    p.await_queue(b"gone", 0x601, 0x602)
    call.answer()


@pytest.mark.parametrize("give_up", [give_up_by_cancelling, give_up_by_leaving, give_up_by_deadline])
def test_a_cancelled_call_leaves_the_queue(both: Both, give_up: Callable[[Party, Member], None]) -> None:
    def script(p: Party, member: Member) -> list[object]:
        p.grant(0x601, 0x602, 0x603)
        answers: list[object] = [p.lock(b"gone", 0x601).answer()]
        give_up(p, member)
        p.await_queue(b"gone", 0x601)
        behind = p.lock(b"gone", 0x603)
        p.await_queue(b"gone", 0x601, 0x603)
        answers += [p.unlock(key_of(b"gone", 0x601)), behind.answer()]
        for lease in (0x601, 0x602, 0x603):
            p.revoke(lease)
        return answers

    results = []
    for member in both:
        with party(member) as p:
            results.append(script(p, member))
    assert results[0] == results[1]


def test_a_repeated_call_that_is_cancelled_keeps_the_lock(both: Both) -> None:
    """The deadlines end the calls at different steps. Thousands of keys in the queue make them long."""
    with party(both.kvorum) as p:
        p.grant(0x801)
        p.lock(b"repeated", 0x801).answer()
        for start in range(0, 10_000, 100):
            p.client.txn(
                success=[put(b"repeated/later%d" % (start + number), b"", 0) for number in range(100)]
            )
        for milliseconds in range(1, 20):
            p.lock(b"repeated", 0x801, seconds=milliseconds / 1000).answer()
            assert p.client.get(key_of(b"repeated", 0x801)) is not None


@pytest.mark.parametrize("service", ["lock", "campaign"])
def test_the_last_of_two_calls_with_the_same_lease_deletes_the_key(both: Both, service: str) -> None:
    """If the first deleted it, the second could get the lock just before that, and then the next client."""
    name, holder = b"late-" + service.encode(), 0x8400 + 0x10 * len(service)
    with party(both.kvorum) as p:

        def ask(lease: int) -> Pending:
            return p.lock(name, lease) if service == "lock" else p.campaign(name, lease, b"v")

        p.grant(holder, holder + 1)
        ask(holder).answer()
        first = ask(holder + 1)
        p.await_queue(name, holder, holder + 1)
        created = p.keys(name)
        second = ask(holder + 1)
        for _ in range(5):  # these follow the second call on its connection, and then in the log
            p.client.put(b"other", b"")
        first.cancel()
        p.await_queue(name, holder, holder + 1)
        assert p.keys(name) == created
        second.cancel()
        p.await_queue(name, holder)


@pytest.mark.parametrize("service", ["lock", "campaign"])
def test_a_client_that_cancels_its_call_and_calls_again_keeps_the_lock(both: Both, service: str) -> None:
    """The first call may end before its key is created. Its key is then deleted after the second call."""
    with party(both.kvorum) as p:
        for number in range(20):
            name, lease = b"again-%s-%d" % (service.encode(), number), 0x8300 + number
            p.grant(lease)
            calls = []
            for _ in range(2):
                calls.append(p.lock(name, lease) if service == "lock" else p.campaign(name, lease, b"v"))
                if len(calls) == 1:
                    time.sleep(number / 10_000)
                    calls[0].cancel()
            assert calls[1].answer()[0] in ("locked", "elected")
            p.client.put(b"k", b"behind the end of the first call")
            assert p.client.get(key_of(name, lease)) is not None
            p.revoke(lease)


def test_a_call_that_is_cancelled_just_before_its_answer_leaves_no_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    wait = QueueEntry.wait

    async def cancelled_after(entry: QueueEntry, call: UnaryCall) -> object:
        result = await wait(entry, call)
        asyncio.get_running_loop().call_soon(call.aborted, CANCEL)  # before the task's end is handled
        return result

    monkeypatch.setattr(QueueEntry, "wait", cancelled_after)
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        p = Party(client)
        p.grant(0x811, 0x812)
        p.lock(b"late", 0x811, seconds=0.3).answer()
        p.campaign(b"late", 0x812, b"v", seconds=0.3).answer()
        p.await_queue(b"late")


def test_the_slower_of_two_calls_with_one_lease_does_not_take_the_lock_from_the_other(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The client cancels it just after the other one was answered."""
    wait = QueueEntry.wait
    slow: list[UnaryCall] = []

    async def first_is_slow(entry: QueueEntry, call: UnaryCall) -> object:
        if not slow:
            slow.append(call)
            await asyncio.get_running_loop().create_future()
        return await wait(entry, call)

    monkeypatch.setattr(QueueEntry, "wait", first_is_slow)
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        p = Party(client)
        p.grant(0x841)
        first = p.lock(b"both", 0x841)
        wait_until(lambda: bool(slow))
        assert p.lock(b"both", 0x841).answer()[0] == "locked"
        first.cancel()
        wait_until(lambda: slow[0].cancelled)
        client.put(b"k", b"behind the end of the first call")
        p.await_queue(b"both", 0x841)


@pytest.mark.parametrize("holder_leaves", [False, True])
def test_a_repeated_call_deletes_its_key_only_behind_an_older_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, holder_leaves: bool
) -> None:
    """Its deletion is late. If the key is the oldest by then, a call at another member may have the lock."""
    delete = LocalClient.delete_as_root
    late: list[Callable[[], None]] = []
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        p = Party(client)
        p.grant(0x851, 0x852, 0x853)
        for lease in (0x851, 0x852, 0x853):
            client.put(key_of(b"moved", lease), b"", lease=lease)
        monkeypatch.setattr(LocalClient, "delete_as_root", lambda *args: late.append(partial(delete, *args)))
        waiting = p.lock(b"moved", 0x853)
        wait_until(lambda: inside.node.key_observers.size == 1)
        waiting.cancel()
        wait_until(lambda: bool(late))
        monkeypatch.undo()
        p.revoke(0x852)
        if holder_leaves:
            p.revoke(0x851)
        inside.call(late.pop())
        for _ in range(3):
            client.put(b"k", b"behind the deletion, and behind a second one")
        p.await_queue(b"moved", 0x853 if holder_leaves else 0x851)


def test_repeated_calls_that_end_together_need_one_deletion_each(tmp_path: Path) -> None:
    """Otherwise the holder's unlock could overtake a second attempt, and the key would stay."""
    leases = range(0x901, 0x915)
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        p = Party(client)
        p.grant(*leases)
        for lease in leases:
            client.put(key_of(b"many", lease), b"", lease=lease)
        with Client(inside.endpoint) as other:
            calls = [Party(other).lock(b"many", lease) for lease in leases[1:]]
            wait_until(lambda: inside.node.key_observers.size == len(calls))
            before = inside.node.position.applied_index
        p.await_queue(b"many", leases[0])
        assert inside.node.position.applied_index - before == len(calls)


@pytest.mark.interpreted
def test_a_busy_member_deletes_the_key_of_a_cancelled_call_later(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        p = Party(client)
        p.grant(0x891, 0x892)
        p.lock(b"busy", 0x891).answer()
        waiting = p.lock(b"busy", 0x892)
        wait_until(lambda: inside.node.key_observers.size == 1)
        monkeypatch.setattr(limits, "MAX_GAP_BETWEEN_APPLY_AND_COMMIT", -1)
        waiting.cancel()
        wait_until(lambda: not inside.node.key_observers.size)
        assert len(p.queue(b"busy")) == 2
        monkeypatch.undo()
        p.await_queue(b"busy", 0x891)


def test_a_lock_and_a_campaign_with_one_key_count_as_two_calls(both: Both) -> None:
    with party(both.kvorum) as p:
        p.grant(0x881, 0x882)
        p.lock(b"mixed", 0x881).answer()
        first = p.lock(b"mixed", 0x882)
        p.await_queue(b"mixed", 0x881, 0x882)
        second = p.campaign(b"mixed", 0x882, b"")
        for _ in range(5):  # these follow the second call on its connection, and then in the log
            p.client.put(b"other", b"")
        first.cancel()
        p.client.put(b"other", b"behind the end of the first call")
        p.revoke(0x881)
        assert second.answer()[0] == "elected"
        p.revoke(0x882)


def test_a_late_campaign_does_not_delete_a_key_that_has_proclaimed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another member has elected the client while its first call hung at this one."""
    hung: list[UnaryCall] = []

    async def hang(_entry: QueueEntry, call: UnaryCall) -> None:
        hung.append(call)
        await asyncio.get_running_loop().create_future()

    monkeypatch.setattr(QueueEntry, "wait", hang)
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        p, key = Party(client), key_of(b"late", 0x861)
        p.grant(0x861)
        first = p.campaign(b"late", 0x861, b"v")
        wait_until(lambda: bool(hung))
        leader = epb.LeaderKey(key=key, rev=client.range(key).kvs[0].create_revision, lease=0x861)
        request = epb.ProclaimRequest(leader=leader, value=b"w")
        client.call("v3electionpb.Election/Proclaim", request, epb.ProclaimResponse)
        first.cancel()
        wait_until(lambda: hung[0].cancelled)
        client.put(b"k", b"behind the end of the first call")
        assert p.queue(b"late") == [key]


def test_a_repeated_call_writes_no_range_into_the_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All writes would wait while a member scans the keys of the name."""
    monkeypatch.setattr(Queues, "must_put_again", lambda *_: True)  # as after a call at another member
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        p = Party(client)
        p.grant(0x871)
        for _ in range(2):
            assert p.lock(b"scanned", 0x871).answer()[0] == "locked"
        assert client.range(key_of(b"scanned", 0x871)).kvs[0].version == 2
    (log,) = (tmp_path / "member").rglob("*.wal")
    with log.open("rb") as file:
        entries = file.read(1 << 16)
    assert b"scanned/" in entries
    assert b"scanned0" not in entries


def test_a_lost_leader_does_not_keep_a_cancelled_call_in_the_queue(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    delete = LocalClient.delete_as_root
    lost: list[bytes] = []

    def lose_the_first(client: LocalClient, key: bytes, conditions: list[pb.Compare], done: Done) -> None:
        delete(client, key, conditions, done)
        if not lost:
            lost.extend(client.proposer.proposals.take())
            client.proposer.proposals.fail_after_snapshot()

    monkeypatch.setattr(LocalClient, "delete_as_root", lose_the_first)
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        p = Party(client)
        p.grant(0x821, 0x822)
        p.lock(b"lost", 0x821).answer()
        waiting = p.lock(b"lost", 0x822)
        p.await_queue(b"lost", 0x821, 0x822)
        waiting.cancel()
        p.await_queue(b"lost", 0x821)
        assert len(lost) == 1


@pytest.mark.parametrize("service", ["lock", "campaign"])
def test_a_late_deletion_takes_the_lock_from_no_later_call(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, service: str
) -> None:
    """While the leader changes, a client's next call may be applied before the end of the cancelled one."""
    delete = LocalClient.delete_as_root
    late: list[Callable[[], None]] = []
    monkeypatch.setattr(LocalClient, "delete_as_root", lambda *args: late.append(partial(delete, *args)))
    with running_inside(tmp_path / "member") as inside, Client(inside.endpoint) as client:
        p = Party(client)
        p.grant(0x831, 0x832)

        def call(lease: int) -> Pending:
            return p.lock(b"late", lease) if service == "lock" else p.campaign(b"late", lease, b"v")

        call(0x831).answer()
        cancelled = call(0x832)
        p.await_queue(b"late", 0x831, 0x832)
        cancelled.cancel()
        wait_until(lambda: bool(late))
        again = call(0x832)
        p.unlock(key_of(b"late", 0x831))
        assert again.answer()[0] in ("locked", "elected")
        inside.call(late.pop())
        p.await_queue(b"late", 0x832)


def test_a_recreated_key_does_not_belong_to_the_waiting_call(both: Both) -> None:
    """etcd answers the first call, too. That is harmless only if both calls are from the same client."""
    with party(both.kvorum) as p:
        p.grant(0x701, 0x702, 0x703)
        p.lock(b"anew", 0x701).answer()
        first = p.lock(b"anew", 0x702)
        p.await_queue(b"anew", 0x701, 0x702)
        p.client.delete(key_of(b"anew", 0x702))
        other = p.lock(b"anew", 0x703)
        p.await_queue(b"anew", 0x701, 0x703)
        second = p.lock(b"anew", 0x702)
        p.await_queue(b"anew", 0x701, 0x703, 0x702)
        p.unlock(key_of(b"anew", 0x701))
        assert first.answer() == EXPIRED
        assert other.answer()[:2] == ("locked", key_of(b"anew", 0x703))
        assert not second.done
        p.unlock(key_of(b"anew", 0x703))
        assert second.answer()[:2] == ("locked", key_of(b"anew", 0x702))


def test_only_one_client_holds_a_lock(both: Both) -> None:
    """Several clients lock, check that they are alone, and unlock or drop their lease, in random order."""
    inside: list[int] = []
    failures: list[str] = []

    def contend(number: int) -> None:
        choose = random.Random(number)
        with party(both.kvorum) as p:
            for turn in range(12):
                lease = 0x8000 + number * 0x100 + turn
                p.grant(lease)
                answer = p.lock(b"contended", lease).answer()
                inside.append(number)
                if inside != [number]:
                    failures.append(f"{inside} are inside together")
                if answer[0] != "locked":
                    failures.append(f"{number} was answered {answer}")
                inside.remove(number)
                if choose.random() < 0.5:
                    p.unlock(key_of(b"contended", lease))
                p.revoke(lease)

    threads = [threading.Thread(target=contend, args=(number,)) for number in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(SECONDS)
    assert not failures


def test_each_call_waits_for_its_predecessor(tmp_path: Path) -> None:
    """An unlock wakes only one waiting call."""
    leases = range(0x101, 0x119)
    with running_inside(tmp_path / "kvorum.etcd") as inside, Client(inside.endpoint) as client:
        p = Party(client)
        p.grant(*leases)
        calls = []
        for place, lease in enumerate(leases):
            calls.append(p.lock(b"chain", lease))
            p.await_queue(b"chain", *leases[: place + 1])
        keys = [key_of(b"chain", lease) for lease in leases]

        def waiting() -> list[int]:
            return inside.call(lambda: [inside.node.key_observers.count(key) for key in keys])

        wait_until(lambda: waiting() == [1] * (len(keys) - 1) + [0])
        assert calls[0].answer()[0] == "locked"
        p.unlock(keys[0])
        assert calls[1].answer()[0] == "locked"
        assert waiting() == [0] + [1] * (len(keys) - 2) + [0]


def test_a_queue_survives_a_killed_member(start_member: StartMember) -> None:
    """The queue consists of keys. A client that calls again with the same lease keeps its position."""
    results = []
    for program in (process.etcd37(), process.kvorum()):
        member = start_member(program)
        with party(member) as p:
            p.grant(0x101, 0x102, 0x103)
            answers = [p.lock(b"kept", 0x101).answer()]
            cut_off = []
            for lease in (0x102, 0x103):
                cut_off.append(p.lock(b"kept", lease))
                p.await_queue(b"kept", *range(0x101, lease + 1))
            member.kill()
            assert [call.answer()[0] for call in cut_off] == ["UNAVAILABLE"] * 2
            member.start()
            waiting = [p.lock(b"kept", lease) for lease in (0x103, 0x102)]
            answers.append(p.unlock(key_of(b"kept", 0x101)))
            answers.append(waiting[1].answer())
            assert not waiting[0].done
            answers.append(p.unlock(key_of(b"kept", 0x102)))
            answers.append(waiting[0].answer())
            results.append([answer[:-1] for answer in answers])  # the term depends on the number of elections
    assert results[0] == results[1]
    assert [answer[1] for answer in results[1] if answer[0] == "locked"] == [
        key_of(b"kept", lease) for lease in (0x101, 0x102, 0x103)
    ]


def test_a_full_member_and_a_low_limit_of_operations(start_member: StartMember) -> None:
    results = []
    for program in (process.etcd37(), process.kvorum()):
        flags = ("--quota-backend-bytes=300000", "--max-txn-ops=1")
        with party(start_member(program, flags=flags)) as p:
            p.grant(0x101, 0x102)
            answers: list[object] = [
                p.lock(b"few", 0x101).answer(),
                p.campaign(b"few", 0x101, b"x").answer(),
            ]
            with pytest.raises(grpc.RpcError, match="database space exceeded"):
                p.client.put(b"large", bytes(400_000))
            leader = p.leader_key(b"few", 0x101, 1)
            answers += [
                p.lock(b"full", 0x101).answer(),
                p.lock(b"full", 0).answer(),
                p.campaign(b"full", 0x101, b"x").answer(),
                p.campaign(b"few", 0x101, b"x").answer(),
                p.proclaim(leader, b"y"),
                p.leader(b"few"),
                p.resign(leader),
                p.unlock(b"few"),
            ]
            results.append(answers)
    assert results[0] == results[1]
    refusals = [answer for answer in results[1] if isinstance(answer, tuple) and answer[0] == "UNKNOWN"]
    assert refusals[0] == ("UNKNOWN", errors.ERR_TOO_MANY_OPS.message)
    assert ("UNKNOWN", errors.ERR_NO_SPACE.message) in refusals


def test_a_stopping_member_answers_waiting_calls(start_member: StartMember) -> None:
    member = start_member(process.kvorum())
    with party(member) as p:
        p.grant(0x101, 0x102)
        p.lock(b"stopping", 0x101).answer()
        waiting = p.lock(b"stopping", 0x102)
        p.await_queue(b"stopping", 0x101, 0x102)
        member.signal(signal.SIGTERM)
        assert waiting.answer() == ("UNAVAILABLE", "etcdserver: server stopped")
        assert member.wait_exit() == -signal.SIGTERM


# --- etcdctl ----------------------------------------------------------------------------------------------


def etcdctl(member: Member, *words: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [distro_binary("etcdctl"), f"--endpoints={member.endpoint}", *words],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=clean_environment(),
    )


def said(running: subprocess.Popen[str], count: int) -> list[str]:
    """Return the next lines that a process writes."""
    assert running.stdout is not None
    return [running.stdout.readline().rstrip("\n") for _ in range(count)]


def end(running: subprocess.Popen[str], number: signal.Signals | None = None) -> tuple[int, list[str], str]:
    """Wait for a process, after an optional signal. Returns its status, and the lines of its output."""
    if number is not None:
        running.send_signal(number)
    out, err = running.communicate(timeout=SECONDS)
    return running.returncode, out.splitlines(), err


@pytest.mark.parametrize(
    "words",
    [
        ("lock", "exec", "sh", "-c", "echo inside; exit 3"),
        (
            "lock",
            "exec",
            "--ttl=30",
            "--",
            "sh",
            "-c",
            'test "$ETCD_LOCK_REV" && echo "${ETCD_LOCK_KEY%%/*}"',
        ),
        ("lock", "exec", "no-such-command"),
        ("lock",),
    ],
)
def test_etcdctl_lock_with_a_command(both: Both, words: Sequence[str]) -> None:
    def told(member: Member) -> tuple[int, list[str], str]:
        return end(etcdctl(member, *words))

    theirs, ours = (told(member) for member in both)
    assert theirs == ours
    with party(both.kvorum) as p:
        assert p.queue(b"exec") == []


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_etcdctl_lock_waits_and_releases(both: Both, number: signal.Signals) -> None:
    """The first client holds the lock until it gets a signal; then the second one does. A third gives up."""
    for member in both:
        with party(member) as p, ExitStack() as stack:
            first = stack.enter_context(etcdctl(member, "lock", "ctl"))
            held, value = said(first, 2)
            assert value == ""
            assert p.queue(b"ctl") == [held.encode()]
            second = stack.enter_context(etcdctl(member, "lock", "ctl"))
            wait_until(lambda p=p: len(p.queue(b"ctl")) == 2)  # type: ignore[misc]
            third = stack.enter_context(etcdctl(member, "lock", "ctl"))
            wait_until(lambda p=p: len(p.queue(b"ctl")) == 3)  # type: ignore[misc]
            queue = p.queue(b"ctl")
            assert queue[0] == held.encode()
            status, _, told = end(third, number)
            assert status == 1
            assert "context canceled" in told
            wait_until(lambda p=p, queue=queue: p.queue(b"ctl") == queue[:2])  # type: ignore[misc]
            assert end(first, number) == (0, [], "")
            assert said(second, 2) == [queue[1].decode(), ""]
            assert end(second, number) == (0, [], "")
            assert p.queue(b"ctl") == []
