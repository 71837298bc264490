"""``kvorumutl archive prune`` on made-up timelines with chosen times, and on a real one."""

import json
import re
import secrets
import signal
import time

import pytest

from kvorum.features.archive import names, pruning
from kvorum.features.archive.catalogue import ArchivedTimeline, read_timelines
from kvorum.features.archive.files import TimelineFiles
from kvorum.features.archive.names import ChangesFile, FullSnapshot, Mark, Position
from kvorum.features.archive.stores import open_store
from kvorum.tools.cli.terminal import ProgressLine
from tests.features.archive.small_s3 import URL, SmallS3, error, use_store
from tests.features.archive.support import contents, interruptible, restored_hash, unpack_sample

pytestmark = pytest.mark.long

DAY_MS = 86_400_000
NOW_MS = time.time_ns() // 10**6
TEN_DAYS = [-10, -9, -8, -7, -6, -5, -4, -3, -2, -1]
INTERVAL = 2 * 86_400
RETAIN = ("--retention=84h", "--snapshot-interval=48h")


def write_timeline(folder, days, *, cluster=1, first=1):
    """Write a revision for each day, which counts from now. Each odd one has a snapshot."""
    folder.mkdir(exist_ok=True)
    times = [NOW_MS + round(day * DAY_MS) for day in days]
    files = TimelineFiles(
        open_store(str(folder)), names.new_timeline(cluster, times[0], secrets.token_hex(2))
    )
    after = Mark(0, names.NO_DIGEST)
    for entry, time_ms in enumerate(times, 1):
        position = Position(time_ms, first + entry - 1, names.mark_of(entry, b"%d" % entry))
        files.write(ChangesFile(position, after, 0).name, [b""])
        after = position.mark
        if entry % 2:
            snapshot = FullSnapshot(position, "0" * 8)
            files.write(snapshot.block(0), [b"data"])
            described = {"blocks": 1, "size": 4, "v2_bytes": 0, "entry": entry, "term": 1, "conf_state": ""}
            files.write(snapshot.name, [json.dumps(described).encode()])
    return ArchivedTimeline(files, files.names())


def kept(url):
    """Return the first and the last revision of each span."""
    return [
        (span.start.revision, span.end.revision) for each in read_timelines(str(url)) for span in each.spans
    ]


@pytest.mark.parametrize(
    ("days", "now", "first"),
    [
        pytest.param(TEN_DAYS, 0, 5, id="right clocks"),
        pytest.param(TEN_DAYS, 900, 5, id="the tool's clock is ahead"),
        pytest.param(TEN_DAYS, -900, 1, id="the tool's clock is behind"),
        pytest.param([*TEN_DAYS[:9], 900], -1, 5, id="the last time is ahead"),
        pytest.param([-10, 900, *TEN_DAYS[2:]], 0, 5, id="an early time is ahead"),
        pytest.param([*TEN_DAYS[:6], -900, *TEN_DAYS[7:]], 0, 3, id="the first young time is behind"),
        pytest.param([*TEN_DAYS[:8], -900, -900, -1], 0, 5, id="two late times are behind"),
        pytest.param([-10, -9, -1], 0, 1, id="the newest snapshot is young"),
    ],
)
def test_one_wrong_clock_expires_nothing_that_is_retained(tmp_path, days, now, first):
    timeline = write_timeline(tmp_path, days)
    rest = pruning.expired(timeline, NOW_MS + now * DAY_MS, round(3.5 * DAY_MS), INTERVAL, ProgressLine).rest
    assert [(span.start.revision, span.end.revision) for span in rest.spans] == [(first, len(days))]
    assert not rest.missing


def test_files_from_before_the_correction_of_a_clock_stay(tmp_path):
    timeline = write_timeline(tmp_path, [*(number / 8 - 33 for number in range(20)), -0.002, -0.001])
    assert pruning.expired(timeline, NOW_MS, 7 * DAY_MS, 6 * 3600, ProgressLine).unneeded == []


def test_old_files_that_few_snapshots_follow_stay_with_advice_that_deletes_them(tmp_path, kvorumutl):
    write_timeline(tmp_path, TEN_DAYS)
    command = ["archive", "prune", tmp_path, "--retention=84h", "--yes"]
    done = kvorumutl(*command)
    assert (done.status, kept(tmp_path)) == (0, [(1, 10)])
    assert "above 0" in kvorumutl(*command, "--snapshot-interval=0").stderr
    done = kvorumutl(*command, *re.search(r"add (\S+) (\S+)", done.stderr).groups())
    assert ("too few" in done.stderr, kept(tmp_path)) == (False, [(5, 10)])


def test_the_long_turn_of_an_uploader_whose_clock_is_behind_does_not_expire(tmp_path):
    timeline = write_timeline(tmp_path, [-9, -8, *(day - 365 for day in range(-7, 0)), 0])
    rest = pruning.expired(timeline, NOW_MS, round(3.5 * DAY_MS), INTERVAL, ProgressLine).rest
    assert rest.spans[0].start.revision <= 2


def test_a_snapshot_of_another_past_does_not_replace_the_earlier_ones(tmp_path):
    timeline = write_timeline(tmp_path, TEN_DAYS)
    own = timeline.snapshots[2]
    other = own._replace(position=own.position._replace(mark=names.mark_of(5, b"another request")))
    listed = [other.name if name == own.name else name for name in timeline.listed]
    plan = pruning.expired(
        ArchivedTimeline(timeline.files, listed), NOW_MS, round(3.5 * DAY_MS), INTERVAL, ProgressLine
    )
    assert (plan.rest.spans[-1].start.revision, plan.problems) == (3, [])


def test_a_preview_deletes_nothing_and_each_timeline_keeps_its_end(tmp_path, kvorumutl):
    write_timeline(tmp_path, [day - 100 for day in TEN_DAYS])
    write_timeline(tmp_path, TEN_DAYS, first=21)
    before = contents(tmp_path)
    preview = kvorumutl("archive", "prune", tmp_path, *RETAIN)
    assert preview.stdout.count("delete 8 files, with all moments before revision") == 2
    assert "Add --yes to delete 16 files" in preview.stdout
    assert "needs --retention" in kvorumutl("archive", "prune", tmp_path, "--yes").stderr
    assert "above 0" in kvorumutl("archive", "prune", tmp_path, "--yes", "--retention=0").stderr
    assert contents(tmp_path) == before
    done = json.loads(kvorumutl("archive", "prune", tmp_path, *RETAIN, "--yes", "-w", "json").stdout)
    assert (done["deleted"], len(before) - len(contents(tmp_path))) == (True, 16)
    assert kept(tmp_path) == [(5, 10), (25, 30)]


def test_the_snapshot_before_a_damaged_one_stays(tmp_path, kvorumutl):
    timeline = write_timeline(tmp_path, TEN_DAYS)
    (tmp_path / timeline.files.name / timeline.snapshots[2].block(0)).write_bytes(b"damaged")
    done = kvorumutl("archive", "prune", tmp_path, *RETAIN, "--yes")
    assert (done.status, kept(tmp_path)) == (1, [(3, 10)])
    assert "its checksum is wrong, so the files before this snapshot stay" in done.stdout


@pytest.mark.parametrize(
    ("days", "successor", "objection"),
    [
        pytest.param([-30, -20], None, "may still be running", id="an idle cluster"),
        pytest.param([-30, -3], {"cluster": 2, "first": 2}, "within the retention period", id="recent"),
        pytest.param([-30, -20], {"cluster": 2}, "only copy", id="a new cluster that started empty"),
        pytest.param(
            [-30, -20], {"first": 50}, "only copy", id="the same cluster, long after an empty start"
        ),
    ],
)
def test_a_timeline_that_may_be_needed_is_deleted_only_by_force(
    tmp_path, kvorumutl, days, successor, objection
):
    timeline = write_timeline(tmp_path, days)
    if successor:
        write_timeline(tmp_path, [-2, -1], **successor)
    before = contents(tmp_path)
    command = ["archive", "prune", tmp_path, "--delete-history", timeline.files.name, "--yes"]
    done = kvorumutl(*command)
    assert (done.status, contents(tmp_path)) == (1, before)
    assert objection in done.stdout
    assert kvorumutl(*command, "--force").status == 0
    assert len(list(tmp_path.iterdir())) == bool(successor)


def test_a_timeline_is_deleted_by_name_if_a_restored_cluster_continues_it(tmp_path, kvorumutl):
    old, new = write_timeline(tmp_path, [-30, -20]), write_timeline(tmp_path, [-19, -1], cluster=2, first=2)
    prune = ["archive", "prune", tmp_path, "--delete-history"]
    assert "there is no timeline ''" in kvorumutl(*prune, "", "--yes").stderr
    assert kvorumutl(*prune, f"{old.files.name},{new.files.name}", "--yes").status == 1
    assert "delete all 4 files, with all moments up to revision 2" in kvorumutl(*prune, old.files.name).stdout
    assert len(kept(tmp_path)) == 2
    assert (
        kvorumutl("archive", "prune", old.files.url, "--delete-history", old.files.url, "--yes").status == 0
    )
    assert kept(tmp_path) == [(2, 3)]


def test_refused_ignored_and_interrupted_deletions_are_reported(tmp_path, kvorumutl, monkeypatch):
    write_timeline(tmp_path, TEN_DAYS)
    command = ["archive", "prune", URL, *RETAIN, "--yes"]
    with SmallS3() as s3:
        use_store(monkeypatch, AWS_ENDPOINT_URL=s3.endpoint)
        s3.load(tmp_path)
        for response, text in (
            (error(403, "AccessDenied"), "s3:DeleteObject"),
            ((200, "<DeleteResult><Deleted><Key>prod/a</Key></Deleted></DeleteResult>"), "still lists it"),
        ):
            s3.refuse = lambda request, response=response: b"/blocks/" in request.body and response
            done = kvorumutl(*command)
            assert (done.status, "Deleted" in done.stdout) == (1, False)
            assert text in done.stderr
            assert "not fully pruned" in done.stderr
            assert kvorumutl("archive", "verify", URL).status == 0

        s3.refuse = lambda request: request.command == "POST" and error(503, "SlowDown")
        with interruptible(*command) as tool:
            assert "retrying" in tool.stderr.readline()
            tool.send_signal(signal.SIGINT)
            assert "interrupted" in tool.stderr.read()
        assert tool.returncode == 130

        s3.refuse = lambda _: None
        assert "Deleted 6 files" in kvorumutl(*command).stdout
        assert kept(URL) == [(5, 10)]


def test_a_real_timeline_restores_the_same_after_pruning(tmp_path, kvorumutl):
    folder = unpack_sample(1, tmp_path / "archive")

    def hashes(name):
        targets = {number: f"--to-revision={number}" for number in range(4, 8)}
        return [
            restored_hash(kvorumutl, folder, tmp_path / f"{name}{n}", flag) for n, flag in targets.items()
        ]

    before = hashes("before")
    assert kvorumutl("archive", "prune", folder, "--retention=1ms", "--yes").status == 0
    assert (kept(folder), hashes("after")) == ([(4, 7)], before)
    assert kvorumutl("archive", "verify", folder).status == 0
