"""After a step of a member's clock, a search of its uploads is right or names the candidates."""

import random
import re

import pytest

from kvorum.archive import names, pruning
from kvorum.archive.batches import AppliedBatch
from kvorum.archive.catalogue import ArchivedTimeline, Target
from kvorum.archive.errors import ArchiveError
from kvorum.archive.files import TimelineFiles
from kvorum.archive.own_times import OwnTimes
from kvorum.archive.restore import moments
from kvorum.proto.raft_internal_pb2 import InternalRaftRequest
from kvorum.proto.rpc_pb2 import PutRequest
from kvorum.raft.types import Entry
from kvorum.server.observe.clock_periods import read_note, write_note
from kvorum.server.observe.wall_clock import WallClock
from kvorum.sim.platform.archive_store import SimulatedStore
from tests.support.logs import silent_log

pytestmark = pytest.mark.long

START = 1_700_000_000
HOUR = 3600
DAY = 24 * HOUR
PUT = InternalRaftRequest(put=PutRequest(key=b"key")).SerializeToString()


class Host:
    """A member whose clock is ``error`` seconds ahead. Each entry is a revision, and has its own file."""

    def __init__(self, error=0, has_timesyncd=False):
        self.status = lambda: self.error == 0 if has_timesyncd else None
        self.warned = set()
        self.files = TimelineFiles(SimulatedStore(random.Random(0), lambda _: None), "timeline")
        self.now, self.true, self.times = 0, [], None
        self.end = names.Position(0, 0, names.Mark(0, names.NO_DIGEST))
        self.boot(error)
        self.write(1, 1)
        self.snapshot()

    def boot(self, error):
        self.booted = self.now
        self.restart(error)

    def restart(self, error):
        self.error = error
        wall, uptime = lambda: START + self.now + self.error, lambda: self.now - self.booted
        self.clock = WallClock(silent_log(), wall, uptime, str(self.booted), self.status)
        note = self.times.note() if self.times else {}
        self.times = OwnTimes(self.clock, note, len(self.true), self.end.time_ms)
        self.step(error)

    def upgrade(self):
        self.times = None
        self.restart(self.error)

    def step(self, error):
        self.error = error
        self.times.follow(reading := self.clock.read(), len(self.true))
        return reading

    def write(self, count, every):
        for _ in range(count):
            self.now += every
            now, index = self.step(self.error), len(self.true) + 1
            self.true.append(self.now)
            batch = AppliedBatch([Entry(0, index, 0, PUT)], now.earliest_ms, now.latest_ms, index)
            end = names.Position(max(now.steady_ms, self.end.time_ms + 1), index, batch.last_mark())
            self.times.uploading(index - 1, index)
            self.files.write(names.ChangesFile(end, self.end.mark, 0).name, [batch.encode()])
            self.end = end

    def snapshot(self):
        self.files.write(names.FullSnapshot(self.end, "0" * 8).name, [b""])

    def timeline(self, has_bodies=True):
        while step := self.times.unrecorded:
            self.files.write(step.name, [b"%d %d" % step.error_ms] if has_bodies else [])
            self.times.recorded(step)
        return ArchivedTimeline(self.files, self.files.names())

    def found(self, may_warn=False):
        """Search between each two revisions, check the results, and return those that are certain."""
        timeline, certain = self.timeline(), set()
        for revision in range(1, len(self.true)):
            time_ms = 1000 * START + 500 * (self.true[revision - 1] + self.true[revision])
            doubts = []
            try:
                first = last = moments.find(timeline, Target(time_ms=time_ms), doubts.append)[1].entry
                certain.add(revision)
            except ArchiveError as error:
                doubts.append(str(error))
            if doubts and revision in certain:
                self.warned.add(revision)
            if doubts and (may_warn or revision not in certain):
                first, last = map(int, re.search(r"one from revision (\d+) to (\d+)", doubts[0]).groups())
            assert first <= revision <= last
        return certain


@pytest.mark.parametrize("error", [-60, 60, -DAY, DAY, -START])
@pytest.mark.parametrize("correction", ["step", "restart", "restart step", "step boot"])
def test_a_late_correction_puts_the_times_since_the_boot_in_doubt(error, correction):
    host = Host()
    host.write(3, 100)
    host.boot(error)
    host.write(6, 20)
    host.now += 2 * DAY
    for event in correction.split():
        getattr(host, event)(error if (event, correction) == ("restart", "restart step") else 0)
    host.write(3, HOUR)
    assert host.found() >= {1, 2, 11, 12}


@pytest.mark.parametrize("error", [-HOUR, -60, 60, HOUR])
def test_a_clock_that_returns_to_its_first_time_may_be_wrong(error):
    host = Host(error)
    host.step(0)
    host.step(error)
    host.write(10, 20)
    assert not host.found()
    host.write(3, HOUR)
    host.restart(0)
    host.write(1, 20)
    host.found()


@pytest.mark.parametrize("error", [-60, 60, -DAY])
def test_without_a_note_a_step_puts_the_times_since_the_boot_in_doubt(error):
    host = Host()
    host.write(3, 20)
    host.now += 2 * DAY
    host.boot(error)
    host.write(6, 20)
    host.upgrade()
    host.step(0)
    host.write(3, DAY)
    assert host.found() >= {1, 2, 3, 11, 12}


def test_without_a_note_a_boot_in_1970_leaves_earlier_times_certain():
    host = Host()
    host.write(5, 20)
    host.boot(-START)
    host.upgrade()
    host.step(0)
    host.write(2, HOUR)
    assert host.found() >= {2, 3, 4, 5}


@pytest.mark.parametrize("has_timesyncd", [True, False])
@pytest.mark.parametrize("events", ["boot", "boot boot", "boot restart"])
@pytest.mark.parametrize("error", [-60, 60])
def test_an_error_that_outlasts_a_reboot_is_refused_or_warned_of(error, events, has_timesyncd):
    host = Host(error, has_timesyncd)
    host.write(2, HOUR)
    for event in events.split():
        host.write(8, 20)
        getattr(host, event)(error)
    host.step(0)
    host.write(3, HOUR)
    assert 2 in host.found(may_warn=not has_timesyncd) - host.warned
    assert bool(host.warned) != has_timesyncd


def test_a_clock_that_was_never_synchronized_may_be_corrected_before_the_next_start():
    host = Host(-60, has_timesyncd=True)
    host.write(8, 20)
    host.boot(0)
    host.write(3, HOUR)
    assert host.found() >= {10, 11}


@pytest.mark.parametrize(("error", "has_timesyncd"), [(0, True), (-HOUR, True), (-HOUR, False)])
def test_a_clock_that_is_corrected_at_each_boot_leaves_no_doubt(error, has_timesyncd):
    host = Host(0, has_timesyncd)
    for behind in (error, -HOUR, error):
        host.now += 2 * HOUR
        host.boot(behind)
        host.step(0)
        host.now += HOUR
        host.write(3, 20)
    assert host.found() == set(range(1, 10))
    assert not host.warned


def test_a_clock_that_is_behind_after_a_restart_is_in_doubt():
    host = Host()
    host.write(5, 20)
    host.restart(-60)
    host.write(5, 20)
    host.found()


@pytest.mark.parametrize("error", [-4, 4])
def test_a_small_step_after_weeks_refuses_no_time_on_which_both_clocks_agree(error):
    host = Host(error)
    host.write(5, 20)
    host.write(3, 7 * DAY)
    host.step(0)
    host.write(3, 20)
    assert host.found() == set(range(1, 12))


@pytest.mark.slow
def test_many_steps_keep_the_note_small_and_the_times_true():
    host, dice = Host(), random.Random(1)
    for _ in range(40):
        host.step(dice.randrange(-900, 900))
        host.write(2, 400)
    host.step(0)
    host.found()
    assert len(host.times.periods.doubtful) < 32


def test_the_names_of_records_suffice_as_for_earlier_releases():
    host = Host(-60)
    host.write(5, HOUR)
    host.step(0)
    host.write(3, HOUR)
    host.timeline(has_bodies=False)
    assert host.found() == {6, 7, 8}


def test_only_uploaded_entries_need_a_record_and_only_once():
    host = Host(has_timesyncd=True)
    host.boot(-60)
    host.true += [1] * 9  # another member uploads these
    host.step(0)
    assert host.times.unrecorded is None
    host.times.uploading(7, 12)
    step = host.times.unrecorded
    assert (step.after, step.position.mark.entry, step.error_ms) == (7, 10, (0, 60_000))
    batches = [AppliedBatch([Entry(0, index)], 500, 500, index) for index in (10, 11)]
    uploaded = host.times.with_doubt(9, [each.encode() for each in batches])
    assert uploaded == [batches[0]._replace(time_ms=60_500).encode(), batches[1].encode()]
    host.times.recorded(step)
    host.restart(0)
    host.times.uploading(12, 13)
    assert host.times.unrecorded is None


def lone_snapshot(host, has_later_span):
    """Write a snapshot whose neighbouring changes the archive lacks, and return its position."""
    host.write(2, 10)
    host.snapshot()
    lone = host.end
    if has_later_span:
        host.write(2, 10)
        host.snapshot()
        host.write(1, 10)
    lost = range(lone.mark.entry - 1, lone.mark.entry + 2)
    host.files.delete([each.name for each in host.timeline().changes if each.end.mark.entry in lost])
    return lone


@pytest.mark.parametrize("has_later_span", [False, True])
def test_the_name_of_a_snapshot_without_changes_does_not_date_it_soon_after_a_step(has_later_span):
    """For ten minutes, the names follow the clock that was behind."""
    host = Host(-DAY)
    host.write(3, 100)
    host.step(0)
    lone_snapshot(host, has_later_span)
    with pytest.raises(ArchiveError, match=r"one from revision [12] to "):
        moments.find(host.timeline(), Target(time_ms=1000 * (START + 150)))


def test_the_name_of_a_snapshot_without_changes_dates_it_long_after_a_step():
    host = Host(-5)
    host.write(3, 100)
    host.step(0)
    host.write(3, DAY)
    lone = lone_snapshot(host, has_later_span=True)
    assert moments.find(host.timeline(), Target(time_ms=lone.time_ms))[1].entry == lone.mark.entry


def test_a_doubted_name_of_a_snapshot_still_shows_that_the_times_went_back():
    """The step leaves the clock an hour ahead, and only the snapshot shows that a reboot corrected it."""
    host = Host(DAY)
    host.write(2, 100)
    host.step(HOUR)
    host.write(20, 900)
    host.timeline()
    host.boot(0)
    host.write(2, 10)
    host.end = host.end._replace(time_ms=host.clock.read().steady_ms)  # only names of changes are raised
    host.snapshot()
    host.files.delete([each.name for each in host.timeline().changes[-2:]])
    with pytest.raises(ArchiveError, match="one from revision 11 to 15"):
        moments.find(host.timeline(), Target(time_ms=1000 * (START + host.true[14] + 400)))


def test_prune_keeps_what_only_a_wrong_clock_makes_old():
    host = Host(-30 * DAY)
    for _ in range(3):
        host.write(2, HOUR)
        host.snapshot()
    host.step(0)

    def expired(after_seconds):
        host.write(1, after_seconds)
        return list(pruning._old_snapshots(host.timeline(), 1000 * (START + host.now), 7000 * DAY))

    assert not expired(HOUR)
    assert expired(8 * DAY)


def test_a_damaged_note_is_empty(tmp_path):
    path, note = tmp_path / "note", Host().times.note()
    write_note(path, note)
    assert read_note(path) == note
    path.write_bytes(path.read_bytes().replace(b"17", b"18"))
    assert read_note(path) == {}


def test_only_a_listed_time_selects_a_change_that_was_applied_after_a_restart():
    """All three changes are older than their times, but only the last time is in a name."""
    host = Host()
    host.write(1, 100)
    times = {index: 1000 * (START + 200) + index for index in (3, 4, 5)}
    batches = [AppliedBatch([Entry(0, index, 0, PUT)], 0, time_ms, index) for index, time_ms in times.items()]
    end = names.Position(times[5], 5, batches[-1].last_mark())
    host.files.write(names.ChangesFile(end, host.end.mark, 0).name, [each.encode() for each in batches])
    with pytest.raises(ArchiveError, match="one from revision 3 to 5"):
        moments.find(host.timeline(), Target(time_ms=times[3]))
    assert moments.find(host.timeline(), Target(time_ms=times[5]))[1].entry == 5
