"""Proposals: batches, timeouts, limits, and the matching of applied entries to waiting calls."""

from typing import Final

import pytest

from kvorum import errors
from kvorum.base import limits
from kvorum.cluster.request_ids import RequestIdGenerator
from kvorum.runtime.memory import MemoryBudget
from kvorum.server import requests
from kvorum.server.proposals import MAX_PROPOSALS_PER_ROUND, Proposals
from kvorum.state import request_numbers
from kvorum.state.apply.applier import Result
from kvorum.state.apply.operations import PutOp
from kvorum.telemetry.logging import Logger
from tests.support.logs import Lines


class Conversation:
    def __init__(self, max_request_bytes: int = 1000) -> None:
        self.scheduled_rounds = 0
        self.answers: list[tuple[str, Result]] = []
        self.log: Final = Lines()
        self.proposals = Proposals(
            RequestIdGenerator(1),
            self._schedule_round,
            pool=MemoryBudget().proposals,
            timeout_seconds=7.0,
            max_request_bytes=max_request_bytes,
            clock=lambda: 0.0,
            log=Logger((self.log,)),
        )

    def _schedule_round(self) -> None:
        self.scheduled_rounds += 1

    def propose(self, name: str, size: int = 10) -> None:
        self.proposals.propose(
            request_numbers.PUT, b"x" * size, lambda r: self.answers.append((name, r)), parsed=name
        )

    @property
    def errors(self) -> list[tuple[str, errors.EtcdError | None]]:
        return [(name, result.error) for name, result in self.answers]


def test_proposals_of_one_turn_are_one_batch_and_answered_by_id() -> None:
    c = Conversation()
    c.propose("a")
    c.propose("b")
    assert c.scheduled_rounds == 1
    batch = c.proposals.take()
    assert c.proposals.take() == []
    for data, name in zip(reversed(batch), ("b", "a"), strict=True):
        request_id = requests.decode(data)[0]
        assert c.proposals.begin_applying(data)[2] == name
        c.proposals.applied(request_id, data, Result(1, b""))
        c.proposals.applied(request_id, data, Result(2, b""))  # the entry was repeated
    assert [name for name, _ in c.answers] == ["b", "a"]
    assert c.proposals.pending == 0


def test_a_batch_dropped_by_raft_goes_first_the_next_time() -> None:
    c = Conversation()
    c.propose("a")
    refused = c.proposals.take()
    c.propose("b")
    c.proposals.put_back(refused)
    assert c.proposals.take()[0] == refused[0]


def test_only_waiting_calls_are_proposed_again() -> None:
    """A forwarded batch has not left this member. One call has ended, and one entry is another member's."""
    c = Conversation()
    c.propose("a")
    c.propose("b")
    first, second = c.proposals.take()
    c.proposals.applied(requests.decode(first)[0], first, Result(1, b""))
    c.proposals.repeat([first, second + b"\x1a\0", second])
    assert c.proposals.take() == [second]


def test_returned_batches_are_queued_in_the_order_of_their_calls() -> None:
    """Calls time out in this order. So no queued entry has lost its call when the leader changes."""
    c = Conversation(max_request_bytes=2_000_000)
    batches = []
    for started in range(3):
        c.propose("first", 1_900_000)
        c.propose("second", 1_900_000)
        batches.append(c.proposals.take())
        c.proposals.expire(started)
    first, second, third = batches
    c.proposals.repeat([*first, *third])
    c.proposals.repeat(second)
    c.proposals.expire(7.0)
    c.proposals.leader_changed()
    assert c.proposals.take() + c.proposals.take() == second + third


def test_a_large_queue_reaches_raft_in_several_batches() -> None:
    """While there is no leader, hundreds of megabytes may gather. Raft forwards each batch in one message."""
    c = Conversation(max_request_bytes=2_000_000)
    for _ in range(80):
        c.propose("large", 1_000_000)
    for _ in range(MAX_PROPOSALS_PER_ROUND + 1):
        c.propose("small")
    unapplied: list[bytes] = []
    proposed = []
    while c.proposals.has_queued:
        batch = c.proposals.take()
        assert sum(map(len, batch)) < 5_300_000
        assert len(batch) <= MAX_PROPOSALS_PER_ROUND
        if not batch:  # Raft must apply some of them first
            assert 30_000_000 < sum(map(len, unapplied)) < 40_000_000
            data = unapplied.pop(0)
            c.proposals.applied(requests.decode(data)[0], data, Result(1, b""))
        unapplied += batch
        proposed += batch
    assert [len(data) > 1000 for data in proposed] == 80 * [True] + (len(proposed) - 80) * [False]
    assert len(proposed) == 80 + MAX_PROPOSALS_PER_ROUND + 1


def test_a_large_queue_does_not_wait_for_entries_that_an_old_leader_has_lost() -> None:
    """They may wait for their timeout. Meanwhile the new leader gets as many as the old one."""
    c = Conversation(max_request_bytes=2_000_000)
    for leader in range(2):
        for _ in range(50):
            c.propose(f"sent to leader {leader}", 1_000_000)
        sent = 0
        while batch := c.proposals.take():
            sent += sum(map(len, batch))
        assert 30_000_000 < sent < 40_000_000
        c.proposals.leader_changed()
    c.proposals.expire(0.0)
    c.proposals.expire(7.0)
    assert c.proposals.pending == 0
    c.propose("after the timeouts")
    assert len(c.proposals.take()) == 1


def test_a_leaders_own_proposals_are_not_queued_and_rejected_if_it_does_not_lead() -> None:
    c = Conversation()
    entered = [
        c.proposals.register(request_numbers.PUT, b"x", lambda r: c.answers.append(("a", r))),
        c.proposals.register(request_numbers.PUT, b"x", lambda r: c.answers.append(("b", r))),
    ]
    assert c.proposals.take() == []
    c.proposals.reject(entered[:1])
    c.proposals.applied(requests.decode(entered[1])[0], entered[1], Result(1, b""))
    assert c.errors == [("a", errors.ERR_NOT_LEADER()), ("b", None)]
    assert c.proposals.pending == 0


def test_an_overdue_call_waits_for_the_entries_that_were_committed_by_its_deadline() -> None:
    c = Conversation()
    c.propose("committed")
    c.propose("lost")
    entry = c.proposals.take()[0]
    for second in range(20):
        c.proposals.expire(float(second), applied=second, committed=second + 13)
    assert c.answers == []
    c.proposals.applied(requests.decode(entry)[0], entry, Result(1, b""))
    c.proposals.expire(20.0, applied=20, committed=33)
    assert c.errors == [("committed", None), ("lost", errors.ERR_TIMEOUT())]


def test_an_overdue_call_times_out_once_the_member_stops_applying() -> None:
    c = Conversation()
    c.propose("stuck")
    for second in range(9):
        c.proposals.expire(float(second), applied=second, committed=100)
    assert c.answers == []
    c.proposals.expire(9.0, applied=8, committed=100)
    assert c.errors == [("stuck", errors.ERR_TIMEOUT())]


def test_each_call_times_out_within_a_tick_of_its_deadline() -> None:
    c = Conversation()
    c.propose("old")
    c.proposals.expire(0.0)
    c.propose("new")
    c.proposals.expire(0.1)
    c.proposals.expire(6.9)
    assert c.answers == []
    c.proposals.expire(7.0)
    assert c.errors == [("old", errors.ERR_TIMEOUT())]
    c.proposals.expire(7.1)
    assert c.errors[1:] == [("new", errors.ERR_TIMEOUT())]
    assert c.proposals.failed_total == 2


def test_limits_of_size_and_number() -> None:
    c = Conversation(max_request_bytes=100)
    with pytest.raises(errors.EtcdError, match="too large"):
        c.propose("large", 101)
    gap = limits.MAX_GAP_BETWEEN_APPLY_AND_COMMIT + 1
    with pytest.raises(errors.EtcdError, match="too many requests"):
        c.proposals.propose(request_numbers.PUT, b"x", lambda _: None, gap)
    assert (c.proposals.pending, c.scheduled_rounds) == (0, 0)


def test_a_member_that_stops_answers_all_calls() -> None:
    c = Conversation()
    c.propose("a")
    c.propose("b")
    c.proposals.fail_all(errors.ERR_STOPPED())
    assert c.errors == [("a", errors.ERR_STOPPED()), ("b", errors.ERR_STOPPED())]
    assert c.proposals.take() == []


def test_a_snapshot_fails_the_calls_passed_to_raft_but_not_the_queued_ones() -> None:
    c = Conversation()
    c.propose("proposed")
    c.proposals.take()
    c.propose("queued")
    c.proposals.fail_after_snapshot()
    assert c.errors == [("proposed", errors.ERR_TIMEOUT())]
    (data,) = c.proposals.take()
    c.proposals.applied(requests.decode(data)[0], data, Result(1, b""))
    assert c.errors[1:] == [("queued", None)]


def test_a_proposal_that_timed_out_is_not_proposed_later() -> None:
    c = Conversation()
    c.propose("early")
    c.proposals.expire(0.0)
    c.proposals.put_back(c.proposals.take())  # no leader
    c.propose("later")
    c.proposals.expire(7.0)
    assert c.errors == [("early", errors.ERR_TIMEOUT())]
    (data,) = c.proposals.take()
    assert c.proposals.begin_applying(data)[2] == "later"


def test_a_decoded_request_is_not_copied_out_of_its_entry() -> None:
    proposals, put = Conversation().proposals, PutOp(b"k", b"")
    for parsed, body in ((put, b""), (None, b"\n\x01k")):
        proposals.propose(request_numbers.PUT, b"\n\x01k", lambda result: None, parsed=parsed)
        assert proposals.begin_applying(*proposals.take()) == (request_numbers.PUT, body, parsed, b"")


def test_another_members_entry_with_the_same_id_is_not_matched() -> None:
    c = Conversation()
    c.propose("a")
    (data,) = c.proposals.take()
    request_id = requests.decode(data)[0]
    other = requests.encode(request_numbers.PUT, b"y" * 10, request_id)
    assert c.proposals.begin_applying(other) == (request_numbers.PUT, b"y" * 10, None, b"")
    c.proposals.applied(request_id, other, Result(1, b""))
    assert c.answers == []
    c.proposals.applied(request_id, bytes(bytearray(data)), Result(2, b""))
    assert [result.revision for _, result in c.answers] == [2]


def test_a_failing_callback_only_affects_its_own_call() -> None:
    c = Conversation()

    def fail(_result: Result) -> None:
        raise ConnectionError("the client has gone")

    c.proposals.propose(request_numbers.PUT, b"x", fail)
    c.propose("b")
    for data in c.proposals.take():
        c.proposals.applied(requests.decode(data)[0], data, Result(1, b""))
    assert ["the client has gone" in line for line in c.log.lines] == [True, True]
    assert [name for name, _ in c.answers] == ["b"]
