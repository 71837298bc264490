"""The samples and the times of revisions that a member records."""

import time
from collections.abc import Callable
from time import time_ns

import pytest

from kvorum.proto.inspect_pb2 import Sample, SamplesResponse
from kvorum.server.observe.recent import REVISION_LEVELS, SAMPLES, RecentPast, RevisionTimes


class Recording:
    """A record with timers that the test runs. The revision grows by one in each second."""

    def __init__(self) -> None:
        self.seconds = 0
        self.due: list[Callable[[], None]] = []
        self.recent = RecentPast(self, lambda: 1 + self.seconds, Sample, lambda: 1000 * self.seconds)
        self.recent.start()

    def time(self) -> float:
        return self.seconds

    def call_later(self, delay: float, callback: Callable[[], None]) -> None:
        assert delay == 1
        self.due.append(callback)

    def run(self, seconds: int) -> None:
        for _ in range(seconds):
            self.seconds += 1
            self.due.pop()()

    def samples(self, run: int = 0, after_ms: int = 0) -> SamplesResponse:
        return SamplesResponse.FromString(self.recent.samples(run, after_ms))


def test_the_samples_of_one_hour_are_kept_and_sent_once() -> None:
    recording = Recording()
    recording.run(4000)
    found = recording.samples()
    assert [sample.uptime_ms for sample in found.samples] == list(range(400_000, 4_000_001, 5000))
    assert len(recording.samples(found.run, 3_990_000).samples) == 2
    assert len(recording.samples(found.run + 1, 3_990_000).samples) == SAMPLES


def test_a_pause_leaves_a_gap_and_a_stop_ends_the_timer() -> None:
    recording = Recording()
    recording.seconds += 100
    recording.run(6)
    assert [sample.uptime_ms for sample in recording.samples().samples] == [0, 101_000, 106_000]
    recording.recent.stop()
    recording.run(1)
    assert not recording.due


@pytest.mark.parametrize("step_ms", [-86_400_000, 0, 86_400_000])
def test_times_of_revisions_move_with_the_wall_clock(step_ms: int, monkeypatch: pytest.MonkeyPatch) -> None:
    recording = Recording()
    recording.run(100)
    now_ms = time_ns() // 1_000_000 + step_ms
    monkeypatch.setattr(time, "time_ns", lambda: now_ms * 1_000_000)
    assert recording.recent.revision_at(now_ms - 10_500) == (now_ms - 11_000, 90)
    assert recording.recent.revision_at(now_ms - 100_001) == (now_ms - 100_000, 0)
    assert recording.recent.revision_at(now_ms + 5) == (now_ms, 101)


def test_older_revisions_are_coarser_and_never_too_new() -> None:
    times, last = RevisionTimes(), 120_000
    for second in range(1, last + 1):
        times.add(1000 * second, second)
    for age in range(0, last, 97):
        time_ms, revision = times.find(1000 * (last - age))
        assert time_ms == 1000 * revision
        assert 0 <= last - age - revision < (1 if age < 3600 else 60 if age < 86_400 else 3600)


def test_the_record_is_bounded_and_idle_time_takes_no_space() -> None:
    times, hour_ms = RevisionTimes(), 3_600_000
    for hour in range(1, 20_000):
        times.add(hour * hour_ms, min(hour, 10_000))
    assert times.find(0) == ((10_001 - sum(most for _, most in REVISION_LEVELS)) * hour_ms, 0)
    assert times.find(15_000 * hour_ms) == (10_000 * hour_ms, 10_000)
