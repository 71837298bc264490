"""Recorded times stay true when the wall clock steps, and a search is right or lists candidates."""

import random
from itertools import product

import pytest

from kvorum.base.limits import CLOCK_SETTLE_SECONDS, CLOCK_TOLERANCE_MS
from kvorum.base.time_search import candidates_at
from kvorum.server.observe.wall_clock import WallClock
from tests.support.logs import silent_log

START = 1_700_000_000
HOUR = 3600


class Machine:
    """Changes at known true times, recorded by a member whose clock is ``error`` seconds ahead."""

    def __init__(self):
        self.now, self.error, self.true, self.readings = 0, 0, [], []
        self.boot()

    def boot(self):
        self.clock = WallClock(silent_log(), lambda: START + self.now + self.error, lambda: self.now)
        self.first, self.step = len(self.readings), None

    def run(self, seconds, every):
        for _ in range(seconds // 5):
            self.now += 5
            reading = self.clock.read()
            if self.clock.early_step != self.step:  # as the archive and the table of revisions do
                low, high = self.step = self.clock.early_step
                self.readings[self.first :] = [
                    one._replace(earliest_ms=min(low, one.earliest_ms), latest_ms=max(high, one.latest_ms))
                    for one in self.readings[self.first :]
                ]
            if self.now % every == 0:
                self.previous = reading
                self.readings.append(reading)
                self.true.append(1000 * (START + self.now))

    def candidates(self, second):
        earliest, latest = (
            [getattr(one, end) for one in self.readings] for end in ("earliest_ms", "latest_ms")
        )
        return candidates_at(earliest, latest, 1000 * (START + second))

    def check(self, seconds, is_exact):
        for second in seconds:
            right = sum(time_ms <= 1000 * (START + second) for time_ms in self.true) - 1
            first, last = self.candidates(second)
            assert first != last or first == right, second
            assert first <= right <= last or not is_exact, second


@pytest.mark.long
@pytest.mark.parametrize(
    ("error", "lasts"),
    [
        *product([8 * HOUR, -8 * HOUR, 100 * 365 * 24 * HOUR, -START], [5, 60, HOUR]),
        *product([300, -300], [5, 60, 500]),  # a small error that outlasts the settling is taken as right
    ],
)
@pytest.mark.parametrize("from_boot", [False, True])
def test_a_time_is_found_or_uncertain_whatever_the_clock_did(error, lasts, from_boot):
    machine = Machine()
    machine.run(HOUR, every=20)
    machine.error = error
    if from_boot:
        machine.boot()
    machine.run(lasts, every=5)
    machine.error = 0
    machine.run(HOUR, every=20)
    machine.check(random.Random(1).sample(range(1, machine.now, 5), 60), lasts < CLOCK_SETTLE_SECONDS)
    machine.check(range(HOUR - 29, HOUR + 90, 5), lasts < CLOCK_SETTLE_SECONDS)
    if not from_boot or lasts < CLOCK_SETTLE_SECONDS:
        assert len({*machine.candidates(machine.now - 31)}) == 1, (
            "a step that was seen leaves no lasting doubt"
        )


@pytest.mark.parametrize("error", [8 * HOUR, -8 * HOUR])
def test_a_short_error_changes_no_name_and_no_later_time(error):
    machine = Machine()
    machine.run(HOUR, every=HOUR)
    machine.error = error
    machine.run(5, every=5)
    assert machine.previous.earliest_ms <= machine.true[-1] <= machine.previous.latest_ms
    assert machine.previous.steady_ms <= machine.true[-1]
    machine.error = 0
    machine.run(15, every=5)
    assert machine.candidates(HOUR + 11) == (2, 2)


def test_a_lasting_step_is_accepted():
    machine = Machine()
    machine.run(HOUR, every=HOUR)
    machine.error = 60
    machine.run(int(CLOCK_SETTLE_SECONDS) + 10, every=5)
    assert {*machine.previous[1:]} == {machine.true[-1] + 60_000}


@pytest.mark.parametrize("pause_at", [10, 120, 1000])
def test_a_clock_that_is_behind_without_a_step_leaves_candidates_whatever_pauses_there_are(pause_at):
    true = [1000 * (second + 30 * (second >= pause_at)) for second in range(1, 200)]
    times = [each - 20_000 * (at >= 100) for at, each in enumerate(true)]
    for right, time_ms in enumerate(true):
        first, last = candidates_at(times, times, time_ms + 1)
        assert first - 1 <= right <= last + 1  # the pause between two changes hides a part of the error


def test_a_small_difference_of_clocks_is_ignored():
    times = [10_000, 10_000 - CLOCK_TOLERANCE_MS, 20_000]
    assert candidates_at(times, times, 15_000) == (1, 1)


def test_a_clock_may_have_been_behind_by_more_than_the_times_go_back():
    """A member was killed at 18 s, with its clock 1,000 s behind. Change 1 has the time of its log."""
    earliest, latest = [1_011_000, 0, 1_019_000], [1_011_000, 18_000, 1_019_000]
    assert candidates_at(earliest, latest, 1_014_000) == (0, 1)
