"""The rules of the scheduler, on a clock that only the steps advance."""

from collections import Counter

import pytest

from kvorum.runtime.scheduler import SHARES, TURN_SECONDS, scheduler_of
from tests.support.lanes import most_steps, one_step_a_turn

STEP = 2**-10


class Loop:
    def __init__(self):
        self.now, self.due, self.done = 0.0, [], []
        self.lanes = scheduler_of(self)

    def time(self):
        return self.now

    def call_later(self, delay, callback):
        self.due.append(callback)

    def turn(self):
        """Run one turn, and return the names of its steps."""
        self.done = []
        (callback,), self.due = self.due, []
        callback()
        return self.done

    def work(self, name, steps=1, seconds=STEP):
        left = list(range(steps))

        def step():
            self.now += seconds
            self.done.append(name)
            return left.pop() > 0

        return step


@pytest.fixture
def loop():
    return Loop()


def test_consensus_is_first_and_after_the_deadline_each_lane_has_its_least_share(loop):
    for name in reversed(SHARES):
        getattr(loop.lanes, name).later(None, loop.work(name, 1000))
    counts = Counter(loop.turn())
    assert list(counts) == list(SHARES)
    first, *others = SHARES
    assert first == "consensus"
    assert counts[first] * STEP == pytest.approx(SHARES[first].most_seconds, abs=STEP)
    for name in others:
        assert counts[name] * STEP == pytest.approx(SHARES[name].least_seconds, abs=STEP)


def test_a_lane_that_begins_late_ends_at_the_deadline(loop):
    loop.lanes.consensus.submit(None, loop.work("entry", seconds=TURN_SECONDS / 2))
    assert loop.lanes.events.end() == TURN_SECONDS


def test_a_small_request_runs_at_once_beside_waiting_work(loop):
    for owner in range(100):
        loop.lanes.requests.submit(owner, loop.work("flood", 1000))
    loop.turn()
    loop.lanes.requests.submit("new", loop.work("small"))
    assert loop.done[-1] == "small"


def test_owners_rotate_and_the_steps_of_each_begin_in_order(loop):
    for name in ("a0", "a1", "a2", "b0"):
        loop.lanes.requests.later(name[0], loop.work(name))
    loop.lanes.requests.submit("b", loop.work("b1"))
    assert loop.turn() == ["a0", "b0", "a1", "b1", "a2"]
    assert loop.turn() == loop.due == []


def test_a_turn_ends_although_the_clock_stands_still(loop):
    loop.lanes.long.later(None, loop.work("step", 1000, seconds=0))
    rest = [0] * SHARES["long"].rest_turns
    assert [len(loop.turn()) for _ in range(2 + len(rest))] == [most_steps("long"), *rest, most_steps("long")]


def test_a_step_does_not_run_within_another(loop):
    lane = loop.lanes.requests
    lane.submit("a", lambda: lane.submit("b", loop.work("inner")))
    assert loop.done == []
    assert loop.turn() == ["inner"]


def test_a_step_that_raises_is_dropped_and_the_others_continue(loop, monkeypatch):
    lane = loop.lanes.input
    with pytest.raises(IndexError):
        lane.submit("worse", loop.work("worse", 0))
    one_step_a_turn(monkeypatch, "input")
    for name, steps in (("good", 2), ("bad", 0), ("other", 1)):
        lane.later(name, loop.work(name, steps))
    assert loop.turn() == ["good"]
    with pytest.raises(IndexError):
        loop.turn()
    assert [loop.turn() for _ in range(3)] == [["other"], ["good"], []]
