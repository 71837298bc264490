"""The steps of a slow request, and the table of revisions' times with its file."""

import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvorum.features.diagnostics import steps
from kvorum.server.clocks.revision_times import COMPACTED_ROWS, RevisionTimes, TimeRow, TimesFile
from kvorum.server.observe.timeline import Timeline
from tests.support.client import Client
from tests.support.inside import running_inside
from tests.support.waiting import wait_until

pytestmark = pytest.mark.portable


def table(rows, most_rows=100_000):
    """Revision n is made in the second before n * 1000 ms."""
    times = RevisionTimes(most_rows)
    for revision in range(2, rows + 2):
        times.add(TimeRow(1000 * (revision - 1), 1000 * revision, revision, revision))
    return times


@pytest.mark.parametrize(
    ("marks", "expected"),
    [
        ([(2, 5, 4, 4), (5, 5, 5, 4), (6, 5, 5, 5)], [1, 2, 3, 4, 0]),
        ([(2, 5, 4, 4), (6, 5, 4, 5), (7, 5, 5, 5)], [1, 5, 0, 4, 0]),  # committed without this disk
        ([(2, 5, 4, 4)], [1, 1, 8, 0, 0]),
        ([], [1, 9, 0, 0, 0]),
    ],
)
def test_the_steps_of_a_write(marks, expected):
    timeline = Timeline(float)
    for mark in [(0, 4, 4, 4), *marks]:
        timeline.mark(*mark)
    assert steps.seconds_of(steps.of_write(timeline, 0, 1, 10, 5)) == expected


def test_a_pause_between_two_heartbeats_of_a_quiet_member_is_noticed_while_a_call_waits(tmp_path):
    flags = ["--strict-reconfig-check=false", "--heartbeat-interval=10000", "--election-timeout=50000"]
    with ThreadPoolExecutor() as threads, running_inside(tmp_path, flags) as inside:
        with Client(inside.endpoint) as client:
            client.member_add("http://127.0.0.1:1")
        with Client(inside.endpoint) as client:
            entries = inside.node.ready._raft.unapplied_entries
            threads.submit(client.put, b"waits for a majority", b"")
            wait_until(lambda: any(b"waits" in one.data for one in inside.call(entries)), "the entry")
            inside.skip(1)
            stalls = inside.call(lambda: list(inside.node.ready.timeline.stalls.periods))
    assert any(end - start > 0.97 for start, end in stalls)


def test_a_busy_loop_is_not_the_disk_and_a_held_database_is():
    timeline = Timeline(lambda: 3.0)
    timeline.mark(0, 5, 4, 4)
    timeline.mark(6, 5, 5, 5)
    timeline.confirm_reads(1, 5)
    timeline.stalls.add(1, 5)
    timeline.held.add(7, 9)
    assert steps.seconds_of(steps.of_write(timeline, 0, 0, 10, 5)) == [4, 0, 4, 2, 0]
    assert steps.seconds_of(steps.of_read(timeline, 1, 10)) == [4, 1, 2, 2, 0]


def test_merged_rows_are_bounded_and_stay_true():
    times = table(1000, most_rows=1000)
    assert times.thin_out(0)
    assert (len(times), times.thin_out(0)) == (750, False)
    assert [times.span_of(one) for one in (2, 3, 502, 1002)] == [(1000, 3000)] * 2 + [
        (501_000, 502_000),
        (0, 0),
    ]
    assert [times.find(one)[:2] for one in (2999, 3000, 600_500)] == [(3000, 0), (3000, 3), (600_000, 600)]
    times = table(2 * COMPACTED_ROWS)
    assert times.thin_out(COMPACTED_ROWS + 2)
    assert times[COMPACTED_ROWS // 2] == table(2 * COMPACTED_ROWS)[COMPACTED_ROWS]


def test_a_damaged_or_foreign_file_gives_only_true_rows(tmp_path):
    path, times = tmp_path / "times", table(3)
    file = TimesFile(path, 1, 2)
    assert not file.read()
    file.replace(times.copy(0, 2))
    file.append(times.copy(2))
    assert list(file.read()) == list(times)
    assert not TimesFile(path, 3, 2).read()
    whole = path.read_bytes()
    for at in range(len(whole)):
        for damaged in (whole[:at], whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :]):
            path.write_bytes(damaged)
            assert list(file.read()) == list(times)[: max(at - 24, 0) // 36]
    path.unlink()
    os.mkfifo(path)
    assert not file.read()
