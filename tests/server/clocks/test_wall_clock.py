"""The wall clock notices its steps, and a member's table of times follows the rule of ``--to-time``."""

import pytest

from kvorum.base.limits import CLOCK_SETTLE_SECONDS
from kvorum.server.clocks.revision_times import RevisionTimes, SeenStep, read_steps, write_steps
from kvorum.server.clocks.wall_clock import WallClock
from tests.support.logs import silent_log

START = 1_700_000_000
HOUR = 3600


class Machine:
    def __init__(self):
        self.now = self.error = 0
        self.clock = WallClock(silent_log(), lambda: START + self.now + self.error, lambda: self.now)

    def read(self, error, after_seconds=1):
        self.error, self.now = error, self.now + after_seconds
        return self.clock.read()


def test_a_pause_between_the_readings_of_the_two_clocks_is_no_step():
    now, pauses = [0], iter([60, 0, 0, 60, 60])

    def wall():
        now[0] += next(pauses, 0)
        return START + now[0]

    clock = WallClock(silent_log(), wall, lambda: now[0])
    assert {clock.read().offset, clock.read().offset} == {1000 * START}


def test_small_steps_add_up():
    machine = Machine()
    first, second, third = (machine.read(error) for error in (0, 2, 4))
    assert (second.offset - first.offset, third.offset - first.offset) == (0, 4000)
    assert third.time_of(first) == first.time_ms + 4000


@pytest.mark.parametrize(("error", "lag"), [(5, 0), (-8 * HOUR, 0), (8 * HOUR, 8 * HOUR)])
def test_names_follow_a_large_step_forward_only_once_it_has_lasted(error, lag):
    machine = Machine()
    soon, later = machine.read(error), machine.read(error, CLOCK_SETTLE_SECONDS)
    assert (soon.time_ms - soon.steady_ms, later.time_ms - later.steady_ms) == (1000 * lag, 0)


def test_times_that_go_back_give_a_rival_unless_the_clock_has_jumped_over_the_time():
    times = RevisionTimes()
    for revision, time_ms in enumerate([100, 200, 300, 150, 400], 2):
        times.add((time_ms, time_ms, revision, 0))
    assert [times.find(one) for one in (50, 120, 250, 350)] == [
        (100, 0, 0),
        (100, 2, 4),
        (200, 3, 5),
        (300, 4, 5),
    ]
    assert times.find(250, [SeenStep(5, 160, 390)]) == (200, 3, 0)


def test_a_damaged_file_has_no_steps(tmp_path):
    path, steps = tmp_path / "steps", [SeenStep(5, 160, 390)]
    write_steps(path, steps)
    assert read_steps(path) == steps
    path.write_bytes(path.read_bytes().replace(b"160", b"170"))
    assert read_steps(path) == []
