"""What follows from names alone, the batches that a member keeps, and the forms of a URL."""

import random

import pytest

from kvorum.features.archive import names
from kvorum.features.archive.backlog import Backlog
from kvorum.features.archive.batches import AppliedBatch, batches_in
from kvorum.features.archive.catalogue import ArchivedTimeline, Target
from kvorum.features.archive.errors import ArchiveError
from kvorum.features.archive.files import TimelineFiles
from kvorum.features.archive.names import ChangesFile, FullSnapshot, Position, mark_of
from kvorum.features.archive.retention import Retention
from kvorum.features.archive.stores import open_store
from kvorum.raft.types import Entry
from kvorum.runtime.memory import Pool


def state(index):
    """The entry with this index has made that revision, at that second."""
    return Position(1000 * index, index, mark_of(index, b"request %d" % index))


def timeline_of(listed):
    return ArchivedTimeline(TimelineFiles(open_store("unused"), "timeline"), listed)


@pytest.mark.parametrize("seed", range(30))
def test_racing_uploads_and_retention_keep_each_retained_moment(seed):
    draw = random.Random(seed)
    ends, listed, snapshots = [1], [], [FullSnapshot(state(1), "0" * 8)]
    while max(ends) < 100:
        after = draw.choice(ends[-3:])  # a member has not seen the last uploads
        ends.append(after + draw.randint(1, 9))
        listed.append(ChangesFile(state(ends[-1]), state(after).mark, 1).name)
    snapshots += [FullSnapshot(state(index), "0" * 8) for index in sorted(draw.sample(range(2, 100), 4))]
    listed += [snapshot.name for snapshot in snapshots]
    draw.shuffle(listed)
    cutoff = draw.randint(1, 200)
    retention = Retention(retention_seconds=1000 - cutoff, snapshot_seconds=1)
    for now in (0, 1000):
        retention.listed(names.snapshots_in(listed), now, 1000 * now)
    if kept := retention.due(1000):
        listed = list({*listed} - {*names.ending_before(listed, kept.position.mark.entry)})

    timeline = timeline_of(listed)
    (span,) = timeline.spans
    assert (timeline.missing, timeline.is_complete, span.end) == ([], True, state(max(ends)))
    assert span.snapshots == [each for each in snapshots if each.position >= span.start]
    assert span.start == max(each.position for each in snapshots if each.position.revision <= cutoff)
    assert all(timeline.span_at(Target(revision)) for revision in range(cutoff, max(ends) + 1))
    assert [each.after for each in span.changes[1:]] == [each.end.mark for each in span.changes[:-1]]


def test_a_snapshot_of_another_cluster_is_not_joined_with_the_changes():
    foreign = FullSnapshot(state(5)._replace(mark=mark_of(5, b"other")), "0" * 8)
    changes = [ChangesFile(state(end), state(after).mark, 1).name for after, end in ((1, 5), (5, 9))]
    timeline = timeline_of([foreign.name, *changes])
    assert timeline.span_at(Target(7)) is None
    assert not timeline.is_complete


def test_a_backlog_gives_whole_requests_and_stays_within_its_pool():
    pool = Pool(3000)
    backlog = Backlog(pool)
    batches = [
        AppliedBatch([Entry(0, 1, 0, b"request 1"), Entry(0, 2, 1, b"member")], 10, 10, 2),
        AppliedBatch([Entry(0, 3, 0, b"request 3")], 20, 20, 3),
        AppliedBatch([Entry(0, 4)], 30, 30, 3),
    ]
    for now, batch in enumerate(batches):
        backlog.add(batch, now, batch.time_ms)
    pieces, end = backlog.take(1, 1 << 20)
    assert (list(batches_in(b"".join(pieces))), end) == (batches[:2], Position(20, 3, state(3).mark))
    assert backlog.has(state(1).mark)
    assert not backlog.has(mark_of(1, b"of another cluster"))
    backlog.release(3)
    assert (backlog.waiting_since, backlog.take(3, 1 << 20)) == (None, None), "an election is no change"
    for index in range(5, 50):
        backlog.add(AppliedBatch([Entry(0, index, 0, bytes(100))], 40, 40, index), index, 40)
    assert pool.used <= pool.limit
    assert (backlog.first > 40, backlog.waiting_since) == (True, 5)
    assert backlog.take(3, 1 << 20) is None, "an upload that was planned before the drop would have a hole"


@pytest.mark.parametrize("count", [2, 33, 70])
def test_a_backlog_has_each_lone_entry_at_once(count):
    batches = [AppliedBatch([Entry(0, n, 0, b"request %d" % n)], n, n + 1, n) for n in range(1, count + 1)]
    newest = Position(count + 1, count, state(count).mark)

    def filled(pool):
        backlog = Backlog(pool)
        for batch in batches:
            backlog.add(batch, batch.revision, batch.time_ms)
        return backlog

    pieces, end = filled(Pool()).take(0, 1 << 20)
    assert (list(batches_in(b"".join(pieces))), end) == (batches, newest)
    assert filled(Pool()).newest == newest
    assert filled(Pool()).has(newest.mark)
    assert filled(Pool()).before_newest() == count - 1
    with filled(Pool()).recording() as states:
        assert states == [(count, newest)]
    filled(released := Pool()).release(count)
    Backlog(only_last := Pool()).add(batches[-1], 0, 0)
    assert released.used == only_last.used


def test_the_log_of_a_restarted_member_is_uploaded_from_the_end_of_the_archive():
    pool = Pool()
    backlog = Backlog(pool)
    entries = [Entry(0, index, 0, b"%d" % index * 5000) for index in range(1, 1000)]
    backlog.add(AppliedBatch(entries, 0, 10, 1000), 0, 10)
    backlog.release(990)
    pieces, _ = backlog.take(990, 1)
    assert list(batches_in(b"".join(pieces))) == [AppliedBatch(entries[-10:], 0, 10, 1000)]
    assert pool.used < 200_000


@pytest.mark.parametrize(
    "url",
    [
        "file:///mnt/backups/a%20b",
        "file:///mnt/backups/a b/",
        " FILE:///mnt/backups/a b\r",
        "file:/mnt/backups/a b",
        "file://localhost/mnt/backups/a b",
        "/mnt/backups/a b",
    ],
)
def test_the_forms_of_a_folder(url):
    assert open_store(url).url == "file:///mnt/backups/a%20b"


@pytest.mark.parametrize(
    ("url", "text"),
    [
        ("file://mnt/backups", "a host or a path"),
        ("~/backups", "whole path"),
        ("https://minio:9000/bucket", "AWS_ENDPOINT_URL"),
        ("s3://minio:9000/bucket", "AWS_ENDPOINT_URL"),
        ("s3://key:secret@bucket/prod", "AWS_SECRET_ACCESS_KEY"),
        ("s3://", "BUCKET"),
    ],
)
def test_an_ambiguous_url_is_refused(url, text):
    with pytest.raises(ArchiveError, match=text) as refused:
        open_store(url)
    assert "secret" not in str(refused.value)
