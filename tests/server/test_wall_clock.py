"""Recorded times stay true when the wall clock steps, and a search is right or lists candidates."""

import random
from itertools import product

import pytest

from kvorum.base.limits import CLOCK_SETTLE_SECONDS, CLOCK_TOLERANCE_MS
from kvorum.base.time_search import candidates_at
from kvorum.server.observe.clock_periods import ClockPeriods
from kvorum.server.observe.revision_times import RevisionTimes
from kvorum.server.observe.wall_clock import WallClock
from tests.support.logs import silent_log

START = 1_700_000_000
HOUR = 3600


class Machine:
    """Changes at known true times, recorded by a member whose clock is ``error`` seconds ahead."""

    def __init__(self):
        self.now, self.error, self.true, self.times = 0, 0, [], RevisionTimes()
        self.boot()

    def boot(self):
        self.clock = WallClock(silent_log(), lambda: START + self.now + self.error, lambda: self.now)
        self.periods = ClockPeriods(self.clock, {})

    def run(self, seconds, every):
        for _ in range(seconds // 5):
            self.now += 5
            reading = self.clock.read()
            for period in self.periods.follow(reading, len(self.times)):
                self.times.widen(period.after, period.last, period.earlier_ms, period.later_ms)
            if self.now % every == 0:
                self.previous = reading
                self.times.add((reading.earliest_ms, reading.latest_ms, len(self.times) + 1, 0))
                self.true.append(1000 * (START + self.now))

    def candidates(self, second):
        earliest, latest, _, _ = zip(*self.times, strict=True)
        return candidates_at(earliest, latest, 1000 * (START + second))

    def check(self, seconds):
        for second in seconds:
            right = sum(time_ms <= 1000 * (START + second) for time_ms in self.true) - 1
            first, last = self.candidates(second)
            assert first <= right <= last, second


@pytest.mark.long
@pytest.mark.parametrize(
    ("error", "lasts"),
    [
        *product([8 * HOUR, -8 * HOUR, 100 * 365 * 24 * HOUR, -START], [5, 60, HOUR]),
        *product([300, -300], [5, 60, 500, HOUR]),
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
    machine.check(random.Random(1).sample(range(1, machine.now, 5), 60))
    machine.check(range(HOUR - 29, HOUR + 90, 5))
    assert len({*machine.candidates(machine.now - 31)}) == 1, "a clock that has settled is trusted"


@pytest.mark.parametrize("error", [8 * HOUR, -8 * HOUR])
def test_a_short_error_changes_no_name(error):
    machine = Machine()
    machine.run(HOUR, every=HOUR)
    machine.error = error
    machine.run(5, every=5)
    assert machine.previous.earliest_ms <= machine.true[-1] <= machine.previous.latest_ms
    assert machine.previous.steady_ms <= machine.true[-1]


def test_a_pause_between_the_readings_of_the_two_clocks_is_no_step():
    now, pauses = [0], iter([60, 0, 0, 60, 60])

    def wall():
        now[0] += next(pauses, 0)
        return START + now[0]

    clock = WallClock(silent_log(), wall, lambda: now[0])
    assert {*clock.read()[1:4], *clock.read()[1:4]} == {1000 * (START + 180)}


def test_small_steps_add_up():
    machine = Machine()
    for error in range(-60, 1, 2):
        machine.error = error
        if error == -60:
            machine.boot()
        machine.run(20, every=20)
    machine.check(range(10, machine.now, 20))


def test_a_lasting_step_is_accepted():
    machine = Machine()
    machine.run(HOUR, every=HOUR)
    machine.error = 60
    machine.run(int(CLOCK_SETTLE_SECONDS) + 10, every=5)
    assert {*machine.previous[1:4]} == {machine.true[-1] + 60_000}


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


def test_the_candidates_after_a_step_include_a_revision_from_just_before_the_time():
    times = RevisionTimes()
    for revision, made_ms in ((2, 100_000), (3, 110_000), (4, 120_000)):
        times.add((made_ms, made_ms + 10, revision, 0))
    times.widen(1, 4, 0, 3_600_000)
    assert times.rival_of(111_000) == 3
