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
        self.previous = self.clock.read()

    def run(self, seconds, every):
        for _ in range(seconds // 5):
            self.now += 5
            reading = self.clock.read(self.previous)
            if self.now % every == 0:
                self.previous = reading
                self.readings.append(reading)
                self.true.append(1000 * (START + self.now))

    def candidates(self, second):
        earliest, latest = (
            [getattr(one, end) for one in self.readings] for end in ("earliest_ms", "latest_ms")
        )
        return candidates_at(earliest, latest, 1000 * (START + second))

    def check(self, seconds):
        for second in seconds:
            right = sum(time_ms <= 1000 * (START + second) for time_ms in self.true) - 1
            first, last = self.candidates(second)
            assert first != last or first == right, second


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
    machine.check(random.Random(1).sample(range(1, machine.now, 5), 60))
    machine.check(range(HOUR - 29, HOUR + 90, 5))
    assert len({*machine.candidates(machine.now - 31)}) == 1, "a corrected clock leaves no lasting doubt"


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


def test_times_without_ranges_as_earlier_releases_wrote_them():
    times = [1000 * second for second in (1, 10 + 8 * HOUR, 20, 21, 22, 30)]
    assert candidates_at(times, times, 25_000) == (4, 4)
    assert candidates_at(times, times, 15_000) == (0, 1)


def test_an_overlap_without_a_jump_has_both_candidates_and_a_small_one_is_ignored():
    times = [1000 * second for second in (*range(1, 100), *range(90, 200))]
    assert candidates_at(times, times, 95_500) == (94, 104)
    assert candidates_at(times, times, 150_500) == (159, 159)
    times = [10_000, 10_000 - CLOCK_TOLERANCE_MS, 20_000]
    assert candidates_at(times, times, 15_000) == (1, 1)
