"""Linearizable reads: batches, confirmation, retries and errors."""

from pathlib import Path

import pytest
from google.protobuf.message import Message

from kvorum import errors
from kvorum.cluster.request_ids import RequestIdGenerator
from kvorum.errors import EtcdError
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.v3election_pb2 import LeaderRequest
from kvorum.runtime.memory import MemoryBudget
from kvorum.runtime.scheduler import SHARES
from kvorum.server.reads.linearizable import (
    PRIORITY_READS,
    READ_INDEX_RETRY_SECONDS,
    READS_PER_ROUND,
    HealthCheck,
    LinearizableReads,
)
from kvorum.telemetry.logging import Logger
from tests.support.client import Client
from tests.support.counting.work import count_lines
from tests.support.inside import running_inside
from tests.support.waiting import wait_until


class Conversation:
    """Reads with a counter of scheduled rounds and a list of their answers."""

    def __init__(self) -> None:
        self.scheduled_rounds = 0
        self.now, self.end = 0.0, 1.0
        self.answers: list[tuple[str, EtcdError | None]] = []
        self.reads = LinearizableReads(
            RequestIdGenerator(1),
            self._schedule_round,
            Logger([]),
            lambda: self.now < self.end,
            timeout_seconds=7.0,
            pool=MemoryBudget().reads,
        )

    def _schedule_round(self) -> None:
        self.scheduled_rounds += 1

    def ask(self, name: str) -> None:
        self.reads.wait(lambda error: self.answers.append((name, error)))

    def request(self, now: float) -> bytes:
        context = self.reads.next_request(now)
        assert context is not None
        return context


def test_reads_of_one_turn_share_a_request_and_run_in_order_once_applied() -> None:
    c = Conversation()
    c.ask("a")
    c.ask("b")
    assert c.scheduled_rounds == 1
    context = c.request(0.0)
    c.reads.confirmed(context, 5)
    c.reads.run(4)
    assert c.answers == []
    c.reads.run(5)
    assert c.answers == [("a", None), ("b", None)]


def test_health_checks_wait_only_until_this_member_has_the_entries() -> None:
    c = Conversation()
    c.reads.wait_with_priority(HealthCheck(lambda error: c.answers.append(("healthy", error))))
    c.ask("a")
    c.reads.confirmed(c.request(0.0), 5)
    c.reads.run_health_checks(4)
    assert c.answers == []
    c.reads.run_health_checks(5)
    assert c.answers == [("healthy", None)]
    c.reads.run(5)
    assert c.answers == [("healthy", None), ("a", None)]


def test_answered_health_checks_take_no_room_from_other_reads() -> None:
    c = Conversation()
    c.reads.wait_with_priority(HealthCheck(lambda error: c.answers.append(("healthy", error))))
    c.reads.confirmed(c.request(0.0), 5)
    c.reads.run_health_checks(5)
    assert c.answers == [("healthy", None)]
    assert c.reads.pool.used == 0


@pytest.mark.interpreted
def test_waiting_reads_are_searched_for_health_checks_once() -> None:
    """The search runs in each turn of a long entry, while more and more reads wait."""
    c = Conversation()
    for _ in range(2 * READS_PER_ROUND):
        c.ask("a")
        c.reads.confirmed(c.request(0.0), 5)
    c.reads.run_health_checks(5)
    assert count_lines(c.reads.run_health_checks, 5) < 20
    c.reads.run(5)  # answers a part of the searched reads
    c.reads.wait_with_priority(HealthCheck(lambda error: c.answers.append(("healthy", error))))
    c.reads.confirmed(c.request(0.0), 6)
    c.reads.run_health_checks(6)
    assert c.answers == [("a", None)] * READS_PER_ROUND + [("healthy", None)]


def test_priority_reads_overtake_confirmed_reads_but_wait_for_their_own_index() -> None:
    c = Conversation()
    for _ in range(3 * READS_PER_ROUND):
        c.ask("a")
    c.reads.confirmed(c.request(0.0), 5)
    c.reads.wait_with_priority(lambda error: c.answers.append(("priority", error)))
    c.reads.confirmed(c.request(0.0), 6)
    c.reads.run_health_checks(6)
    c.reads.run(5)
    assert c.answers == [("a", None)] * READS_PER_ROUND
    c.reads.run(6)
    assert c.answers[READS_PER_ROUND] == ("priority", None)


@pytest.mark.parametrize("end", ["confirmed", "leader changed", "stopped"])
def test_a_bounded_number_of_priority_reads_is_admitted_to_a_full_pool(end: str) -> None:
    c = Conversation()
    c.reads.pool.limit, c.reads.pool.loan = 0, lambda: 0
    for _ in range(PRIORITY_READS + 1):
        c.reads.wait_with_priority(lambda error: c.answers.append(("priority", error)))
    assert c.answers == [("priority", errors.ERR_REQUEST_TOO_MANY_REQUESTS())]
    context = c.request(0.0)
    if end == "leader changed":
        c.reads.leader_changed()
    c.reads.confirmed(context, 5)
    if end == "stopped":
        c.reads.fail_all(errors.ERR_STOPPED())
    for _ in range(PRIORITY_READS // READS_PER_ROUND):
        c.reads.run(5)
    assert (len(c.answers), c.reads.pool.used) == (PRIORITY_READS + 1, 0)


def test_a_read_that_arrives_after_the_request_waits_for_the_next_one() -> None:
    """The index was requested before the read arrived, so it proves nothing about that read."""
    c = Conversation()
    c.ask("early")
    context = c.request(0.0)
    c.ask("late")
    assert c.reads.next_request(0.1) is None, "one request at a time"
    c.reads.confirmed(context, 1)
    c.reads.run(9)
    assert c.answers == [("early", None)]
    c.reads.confirmed(c.request(0.2), 9)
    c.reads.run(9)
    assert c.answers[1:] == [("late", None)]


def test_an_unanswered_request_is_repeated_and_finally_times_out() -> None:
    c = Conversation()
    c.ask("a")
    context = c.request(0.0)
    assert c.reads.next_request(READ_INDEX_RETRY_SECONDS / 2) is None
    assert c.reads.next_request(READ_INDEX_RETRY_SECONDS) is not None
    c.reads.expire(6.9)
    assert c.answers == []
    c.reads.expire(7.0)
    assert c.answers == [("a", errors.ERR_TIMEOUT())]
    c.reads.confirmed(context, 1)
    c.reads.run(1)
    assert len(c.answers) == 1, "an answer that comes too late is for nobody"
    assert (c.reads.slow_total, c.reads.failed_total) == (1, 0), "etcd counts a timeout as slow"


@pytest.mark.parametrize("answered", range(3))
def test_each_repeat_has_a_new_context_and_each_answer_counts(answered: int) -> None:
    """A leader of etcd would take old heartbeat responses as the confirmation of a repeated context."""
    c = Conversation()
    c.ask("a")
    contexts = [c.request(repeat * READ_INDEX_RETRY_SECONDS) for repeat in range(3)]
    assert len(set(contexts)) == 3
    c.reads.confirmed(contexts[answered], 1)
    c.ask("later")
    c.request(2.0)
    for context in contexts:
        c.reads.confirmed(context, 1)
    c.reads.run(1)
    assert c.answers == [("a", None)]


@pytest.mark.parametrize("error", [None, errors.ERR_TIMEOUT(), errors.ERR_LEADER_CHANGED()])
def test_very_many_reads_are_answered_in_several_rounds(error: EtcdError | None) -> None:
    """Other clients are served in between."""
    c = Conversation()
    names = [str(number) for number in range(3 * READS_PER_ROUND)]
    for name in names:
        c.ask(name)
    context = c.request(0.0)
    if error is None:
        c.reads.confirmed(context, 1)
        c.reads.run(1)
    elif error == errors.ERR_TIMEOUT():
        c.reads.expire(7.0)
    else:
        c.reads.leader_changed()
    for rounds in (1, 2, 3):
        assert len(c.answers) == rounds * READS_PER_ROUND
        assert c.scheduled_rounds == min(rounds + 1, 3)
        c.reads.run(1)
    assert c.answers == [(name, error) for name in names]
    assert c.reads.pool.used == 0


def test_reads_of_large_values_are_answered_in_several_rounds() -> None:
    c = Conversation()

    def read(error: EtcdError | None) -> None:
        c.now += 0.002
        c.answers.append(("large", error))

    for _ in range(100):
        c.reads.wait(read)
    c.reads.confirmed(c.request(0.0), 1)
    while c.scheduled_rounds:
        c.scheduled_rounds, began, c.end = 0, c.now, c.now + SHARES["consensus"].most_seconds
        c.reads.run(1)
        assert c.now - began < 0.025
    assert c.answers == [("large", None)] * 100
    assert c.reads.pool.used == 0


def test_answers_to_other_requests_are_ignored() -> None:
    c = Conversation()
    c.ask("a")
    c.request(0.0)
    c.reads.confirmed(b"somebody's", 1)
    c.reads.run(100)
    assert c.answers == []


def test_a_lost_leader_fails_the_requested_batch_but_not_the_queue() -> None:
    c = Conversation()
    c.ask("asked")
    context = c.request(0.0)
    c.ask("waiting")
    c.reads.leader_changed()
    assert c.answers == [("asked", errors.ERR_LEADER_CHANGED())]
    c.reads.confirmed(context, 1)
    c.reads.confirmed(c.request(0.1), 1)
    c.reads.run(1)
    assert c.answers[1:] == [("waiting", None)]


def test_a_member_that_stops_answers_all_reads() -> None:
    c = Conversation()
    for name in ("confirmed", "asked", "waiting"):
        c.ask(name)
        if name == "confirmed":
            c.reads.confirmed(c.request(0.0), 9)
        elif name == "asked":
            c.request(0.0)
    c.reads.fail_all(errors.ERR_STOPPED())
    assert sorted(c.answers, key=lambda pair: pair[0]) == [
        (name, errors.ERR_STOPPED()) for name in ("asked", "confirmed", "waiting")
    ]


def test_waiting_reads_have_a_bound() -> None:
    c = Conversation()
    size = c.reads.pool.limit // 4
    for _ in range(2):
        c.reads.wait(lambda error: c.answers.append(("large", error)), size)
    context = c.request(0.0)
    c.reads.wait(lambda error: c.answers.append(("late", error)), size)
    c.reads.wait(lambda error: c.answers.append(("too many", error)), size)
    assert c.answers == [("too many", errors.ERR_REQUEST_TOO_MANY_REQUESTS())]
    c.ask("small")
    c.reads.confirmed(context, 1)
    c.reads.run(1)
    assert 0 < c.reads.pool.used < 2 * size
    c.request(1.0)
    c.reads.expire(9.0)
    assert c.reads.pool.used == 0
    c.ask("last")
    c.reads.fail_all(errors.ERR_STOPPED())
    assert c.reads.pool.used == 0
    assert [name for name, _ in c.answers] == ["too many", "large", "large", "late", "small", "last"]


def test_the_bound_counts_long_requests_of_all_services(tmp_path: Path) -> None:
    long = bytes(1_000_000)
    requests: list[tuple[str, Message]] = [
        ("etcdserverpb.KV/Range", pb.RangeRequest(key=long)),
        ("etcdserverpb.KV/RangeStream", pb.RangeRequest(key=long)),
        ("etcdserverpb.KV/Txn", pb.TxnRequest(compare=[pb.Compare(key=long)])),
        ("v3electionpb.Election/Leader", LeaderRequest(name=long)),
    ]
    flags = ["--strict-reconfig-check=false"]
    with running_inside(tmp_path, flags) as inside, Client(inside.endpoint) as client:
        client.member_add("http://127.0.0.1:1")  # without this member there is no majority
        wait_until(lambda: not inside.node.position.leader, "no leader")
        for method, request in requests:
            call = client.channel.unary_stream(f"/{method}")(request.SerializeToString())
            wait_until(lambda: inside.node.reader.linearizable.pool.used > len(long), method)
            inside.skip(10)
            wait_until(lambda: not inside.node.reader.linearizable.pool.used, "the read has failed")
            call.cancel()
