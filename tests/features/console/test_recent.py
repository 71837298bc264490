"""The samples that a member records."""

from collections.abc import Callable

from kvorum.features.console.recent import SAMPLES, RecentPast
from kvorum.proto.inspect_pb2 import Sample, SamplesResponse


class Recording:
    """A record with timers that the test runs."""

    def __init__(self) -> None:
        self.seconds = 0
        self.due: list[Callable[[], None]] = []
        self.recent = RecentPast(self, Sample, lambda: 1000 * self.seconds)
        self.recent.start()

    def time(self) -> float:
        return self.seconds

    def call_later(self, delay: float, callback: Callable[[], None]) -> None:
        assert delay == 5
        self.due.append(callback)

    def run(self, seconds: int) -> None:
        for _ in range(seconds // 5):
            self.seconds += 5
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
    recording.run(10)
    assert [sample.uptime_ms for sample in recording.samples().samples] == [0, 105_000, 110_000]
    recording.recent.stop()
    recording.run(5)
    assert not recording.due
