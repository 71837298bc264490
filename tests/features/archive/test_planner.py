"""The decisions of the archiver, without a store and without time passing."""

import pytest

from kvorum.features.archive.names import ChangesFile, FullSnapshot, Position, mark_of
from kvorum.features.archive.planner import (
    ListTimeline,
    NotedTip,
    Planner,
    RecordHash,
    RemoveExpired,
    Schedule,
    Situation,
    State,
    TimelineListing,
    UploadChanges,
    UploadSnapshot,
    Work,
)
from kvorum.features.archive.retention import Retention

HOUR, DAY, YEAR = 3600, 86400, 365 * 86400
START = 50 * YEAR


def position(entry, second):
    return Position(1000 * (START + second), entry, mark_of(entry, b"%d" % entry))


def snapshot(entry, second):
    return FullSnapshot(position(entry, second), "0" * 8)


def listing(entry, *snapshots):
    return TimelineListing(
        "timeline", ChangesFile(position(entry, 0), position(1, 0).mark, 0), list(snapshots)
    )


class Member:
    """Answers each listing of a planner with ``archive``, and lets the actions in ``fails`` fail."""

    def __init__(self, archive, note=None, **situation):
        self.archive, self.fails, self.hangs, self.error = archive, (), (), 0
        self.planner = Planner(Schedule(5, 6 * HOUR, 7 * DAY), note, 0)
        usual = Situation(0, 0, 0, 3, 1, None, 0, 1 << 20)
        self.at = usual._replace(**situation)
        self.hash_steps = 1

    def run(self, seconds, step=0.5):
        """Return the actions other than listings, each with its time."""
        done, end = [], self.at.now + seconds
        rests_until = 0
        while (now := self.at.now + step) <= end:
            self.at = self.at._replace(now=now, wall_ms=int(1000 * (START + now + self.error)))
            assert now >= rests_until or not self.failures
            while actions := self.planner.decide(self.at):
                assert now >= rests_until, "the archiver would have slept through this"
                done += [(now, action) for action in actions if not isinstance(action, ListTimeline)]
                for action in actions:
                    self.answer(action)
            rests_until = self.planner.rests_until(self.at)
        return done

    def answer(self, action):
        if isinstance(action, self.hangs):
            return
        if isinstance(action, ListTimeline) and ListTimeline not in self.fails:
            tip = self.archive and self.archive.tip
            is_own = bool(tip) and action.known is None and tip.end.mark.entry >= self.at.first_kept
            self.planner.listed(self.at, self.archive, is_own)
        if isinstance(action, RecordHash) and RecordHash not in self.fails:
            self.planner.hashed(self.at.now, self.archive.tip.end.mark.entry, self.hash_steps)
        self.planner.ended(self.at.now, action, "refused" if isinstance(action, self.fails) else None)

    @property
    def failures(self):
        return self.planner.failures(self.at)


def test_the_leader_uploads_first_and_each_follower_later_than_the_one_before():
    times = []
    for rank in range(3):
        member = Member(listing(5, snapshot(5, 0)), rank=rank, waiting_since=10)
        times.append(member.run(20, step=0.1)[0][0])
        assert member.planner.state is State.FOLLOWING
    assert 10 < times[0] < times[1] < times[2] < 15


@pytest.mark.parametrize(
    ("noted", "state", "upload"),
    [
        (5, State.AFTER_GAP, UploadChanges(listing(5), is_gap=True)),
        (4, State.DETACHED, UploadChanges(None)),
    ],
)
def test_only_the_noted_tip_is_continued_after_a_gap(noted, state, upload):
    member = Member(listing(5), NotedTip("timeline", position(noted, 0).mark), first_kept=9, waiting_since=0)
    now, action = member.run(60)[0]
    assert (member.planner.state, action) == (state, upload)
    assert now >= 10, "the other members had their turn"


def test_a_full_store_loses_its_expired_files_also_after_a_gap():
    old = [snapshot(number + 1, -10 * DAY + number * 6 * HOUR) for number in range(40)]
    archive = listing(50, *old)
    member = Member(
        archive, NotedTip("timeline", archive.tip.end.mark), first_kept=99, waiting_since=0, rank=2
    )
    member.fails = (UploadChanges,)
    removals = [action for _, action in member.run(60) if isinstance(action, RemoveExpired)]
    assert removals[0] == RemoveExpired("timeline", old[11])
    assert member.failures == {Work.CHANGES: "refused"}, "listings that work do not end the failure"


def test_the_timeline_of_another_cluster_is_never_pruned():
    member = Member(listing(50, snapshot(1, -30 * DAY), snapshot(2, -20 * DAY)), first_kept=99)
    member.fails = (UploadChanges,)
    assert {type(action) for _, action in member.run(8 * DAY, step=600)} == {UploadChanges}


@pytest.mark.parametrize("wrong", ["now", "an old snapshot", "the last snapshot"])
@pytest.mark.parametrize("error", [YEAR, -YEAR, 8 * HOUR, -8 * HOUR])
def test_one_wrong_time_expires_nothing(wrong, error):
    seconds = [-6 * DAY + number * 6 * HOUR for number in range(24)]
    if wrong != "now":
        seconds[-1 if wrong == "the last snapshot" else 3] += error
    retention = Retention(7 * DAY, 6 * HOUR)
    snapshots = [snapshot(entry, second) for entry, second in enumerate(seconds)]
    retention.listed(snapshots, 0, 1000 * (START + (error if wrong == "now" else 0)))
    assert retention.due(0) is None
    retention.listed(snapshots, 8 * DAY, 1000 * (START + 8 * DAY))
    assert retention.due(8 * DAY) in snapshots[-2:]


@pytest.mark.parametrize("error", [YEAR, -YEAR, -8 * DAY])
def test_uploaders_whose_clocks_disagree_expire_nothing_by_taking_turns(error):
    """Each takes the other's snapshot for overdue, so these follow each other within minutes."""
    snapshots = [snapshot(entry, 60 * entry + error * (entry % 2)) for entry in range(100)]
    retention = Retention(7 * DAY, 6 * HOUR)
    retention.listed(snapshots, 0, 1000 * (START + 6000 + max(0, error)))
    assert retention.due(6 * DAY) is None
    assert retention.due(8 * DAY) == max(snapshots, key=lambda each: each.position.time_ms)


@pytest.mark.parametrize("wrong", [-START, YEAR])
def test_a_wrong_time_at_each_boot_does_not_keep_files_forever(wrong):
    snapshots = [snapshot(entry, 6 * HOUR * entry if entry % 8 else wrong) for entry in range(44)]
    retention = Retention(7 * DAY, 6 * HOUR)
    retention.listed(snapshots, 0, snapshots[-1].position.time_ms)
    assert retention.due(0) in snapshots[-34:-28]


@pytest.mark.parametrize(("snapshot_error", "own_error"), [(0, 0), (YEAR, 0), (0, -YEAR), (50, 0)])
def test_no_wrong_time_stops_the_snapshots(snapshot_error, own_error):
    member = Member(listing(9, snapshot(5, snapshot_error)))
    member.error = own_error
    times = [now for now, action in member.run(7 * HOUR, step=30) if isinstance(action, UploadSnapshot)]
    assert times[0] <= 6.5 * HOUR + 60


def test_a_failing_snapshot_is_reported_until_any_member_has_written_one():
    member = Member(listing(9, snapshot(5, -7 * HOUR)), rank=1)
    member.fails = (UploadSnapshot,)
    times = [now for now, _ in member.run(2 * HOUR, step=5)]
    assert HOUR <= times[0] < HOUR + 60, "a follower takes over"
    assert times[-1] - times[-2] >= 600
    assert member.failures == {Work.SNAPSHOT: "refused"}
    member.archive = listing(9, snapshot(9, 2 * HOUR))
    member.run(700, step=5)
    assert member.failures == {}


def test_work_that_hangs_is_reported():
    member = Member(listing(9, snapshot(5, -13 * HOUR)))
    member.hangs = (UploadSnapshot,)
    member.run(70)
    assert "no member has completed one since revision 5" in member.failures[Work.SNAPSHOT]
    member.hangs = (ListTimeline,)
    member.run(HOUR, step=5)
    assert "has not responded" in member.failures[Work.LISTING]


def test_an_idle_member_notices_that_the_store_is_back():
    member = Member(listing(5, snapshot(5, 0)))
    member.fails = (ListTimeline,)
    assert (member.run(10), member.failures) == ([], {Work.LISTING: "refused"})
    member.fails = ()
    assert (member.run(5), member.failures) == ([], {})


@pytest.mark.parametrize(("steps", "pause"), [(1, 60), (1000, 200)])
def test_the_uploader_hashes_new_changes_and_a_large_store_less_often(steps, pause):
    member = Member(listing(5, snapshot(5, 0)))
    member.hash_steps, times = steps, []
    assert member.run(10) == []
    for entry in (6, 7):
        member.archive = listing(entry, snapshot(5, 0))
        member.planner.uploaded(member.at, "timeline", member.archive.tip)
        ((now, action),) = member.run(10 if entry == 6 else 1000)
        assert action == RecordHash("timeline")
        times.append(now)
    assert pause <= times[1] - times[0] <= pause + 1


def test_a_hash_follows_each_snapshot_and_its_failure_is_reported_until_a_retry_succeeds():
    member = Member(listing(5, snapshot(5, 0)))
    member.run(1)
    member.fails = (RecordHash,)
    member.planner.ended(member.at.now, UploadSnapshot("timeline"), None)
    assert {action for _, action in member.run(60)} == {RecordHash("timeline")}
    assert member.failures == {Work.HASH: "refused"}
    member.fails = ()
    assert (len(member.run(1000)), member.failures) == (1, {})
