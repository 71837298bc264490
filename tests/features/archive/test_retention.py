"""The rule by which snapshots expire. ``test_planner.py`` and ``test_prune.py`` try it with wrong clocks."""

import pytest

from kvorum.features.archive.names import FullSnapshot, Mark, Position
from kvorum.features.archive.retention import Retention

HOUR, DAY, START = 3600, 86_400, 1_800_000_000


def snapshots_at(seconds):
    return [
        FullSnapshot(Position(1000 * (START + second), entry, Mark(entry, "")), "")
        for entry, second in enumerate(seconds)
    ]


@pytest.mark.parametrize(
    ("interval", "pause", "newer"),
    [
        pytest.param(6 * HOUR, 6 * HOUR, 28, id="the defaults"),
        pytest.param(6 * HOUR, 3 * DAY, 28, id="a quiet cluster"),
        pytest.param(6 * HOUR, HOUR, 168, id="early snapshots"),
        pytest.param(0.001, 600, 1008, id="a tiny interval"),
    ],
)
def test_a_clock_that_is_far_ahead_expires_only_what_enough_snapshots_follow(interval, pause, newer):
    snapshots = snapshots_at(range(0, 1100 * pause, pause))
    retention = Retention(7 * DAY, interval)
    retention.listed(snapshots, 0, 2000 * START)
    assert retention.due(0) == snapshots[-1 - newer]


def test_the_time_without_a_new_snapshot_counts_by_the_monotonic_clock():
    snapshots = snapshots_at([0, 6 * HOUR, 12 * HOUR])
    retention = Retention(7 * DAY, 6 * HOUR)
    for now in (0, DAY):
        retention.listed(snapshots, now, 2000 * START)
    assert retention.next_expiry(DAY) == 7 * DAY - 12 * HOUR
    assert retention.due(7 * DAY) == snapshots[-1]
