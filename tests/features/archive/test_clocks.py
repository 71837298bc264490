"""``--to-time`` on real members whose clocks step or disagree."""

import os
import re
import time

import pytest

from kvorum import embed
from kvorum.base.utc import time_text
from tests.features.archive.support import archiving, restored_hash, wait_archived
from tests.features.archive.test_failures import kvorumctl
from tests.support import process
from tests.support.cluster import forming
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

HOUR = 3600


def with_path(folder):
    return {"PYTHONPATH": os.pathsep.join(filter(None, (str(folder), os.environ.get("PYTHONPATH"))))}


def clock_behind(folder, seconds):
    """Return a file whose size is the number of seconds by which members ``with_path(folder)`` are behind."""
    behind = folder / "behind"
    (folder / "sitecustomize.py").write_text(
        "import os, time\n"
        f"time.time_ns = lambda real=time.time_ns: real() - os.stat({str(behind)!r}).st_size * 10**9\n"
    )
    behind.write_bytes(bytes(seconds))
    return behind


def a_later_moment():
    """Return a time that is after all that has happened, once it has passed."""
    moment = time.time_ns() // 1_000_000 + 1
    wait_until(lambda: time.time_ns() // 1_000_000 > moment + 5)
    return time_text(moment)


def a_quiet_moment():
    """Return a time that is further from each change than the inaccuracy of recorded times."""
    moment = time.time() + 2
    wait_until(lambda: time.time() > moment + 3, "the inaccuracy of recorded times has passed")
    return time_text(int(1000 * moment))


def candidates(refusal):
    first, last = re.search(r"revision (\d+) to (\d+)", refusal).groups()
    return range(int(first), int(last) + 1)


def record(endpoint):
    """Make a member add a row for its last changes, which it does before it searches for a time."""
    kvorumctl("--endpoints", endpoint, "revert", "key", "--to-time=now", "--dry-run")


def revert(member, prefix, moment, *flags):
    done = kvorumctl(
        "--endpoints", member.endpoint, "revert", prefix, "--to-time", moment, "--dry-run", *flags
    )
    return done.returncode, (done.stdout + done.stderr).decode()


def test_revert_never_undoes_a_write_from_before_the_time(tmp_path):
    """The first write of a new cluster is in the archive, too."""
    folder = tmp_path / "archive"
    with (
        embed.Member(archive_url=folder.as_uri(), archive_max_lag="250ms") as member,
        member.client() as client,
    ):
        client.put("key", "good")
        close = a_later_moment()
        client.put("key", "bad")
        status, text = revert(member, "key", close)
        assert 2 in candidates(text) if status else "compared with revision 2." in text, text
        assert wait_archived(folder, 3).spans[0].start.revision == 1
        assert "compared with revision 3." in revert(member, "key", a_later_moment())[1]
        member.step_clock(HOUR)
        client.put("key", "ahead")
        assert "compared with revision 4." in revert(member, "key", "now")[1]


def test_times_that_go_back_give_two_answers_unless_these_agree_on_the_prefix(tmp_path, kvorumutl):
    folder = tmp_path / "archive"
    flags = {"archive_max_lag": "250ms", "archive_snapshot_interval": "1ms"}
    with embed.Member(archive_url=folder.as_uri(), **flags) as member, member.client() as client:

        def put(key):
            wait_archived(folder, client.put(key, str(time.monotonic())).revision)
            record(member.endpoint)

        client.put("other", "")
        put("key")
        moment = a_later_moment()
        client.put("brief", "")
        client.delete("brief")
        put("key")
        member.step_clock(-HOUR)
        put("key")
        wait_until(lambda: any(folder.glob("*/blocks/*-clock-*[0-9]")), "the step is recorded")
        for source in ([], [f"--archive-url={folder}"]):
            status, text = revert(member, "key", moment, *source)
            assert (status, candidates(text)) == (1, range(3, 8))
            assert re.search(r"stepped back by 3(600|599)\.\d s after revision 6", text)
            assert candidates(revert(member, "brief", moment, *source)[1]) == range(3, 8)
            status, text = revert(member, "other", moment, *source)
            assert status == 0, text
            assert re.search(
                r"selected: revision 3, recorded at 20.*\n *next: *revision 4, recorded at 20", text
            )
        client.compact(6)
        assert candidates(revert(member, "other", moment)[1]) == range(3, 8)
        for words in ("user add root:pw", "user grant-role root root", "user add ada:pw", "auth enable"):
            assert not kvorumctl("--endpoints", member.endpoint, *words.split()).returncode
        assert "permission denied" in revert(member, "other", moment, "--user=ada:pw")[1]
    refused = kvorumutl("archive", "restore", folder, "--data-dir", tmp_path / "new", "--to-time", moment)
    assert candidates(refused.stderr) == range(3, 8)


@pytest.mark.slow
def test_a_boot_with_a_clock_that_is_behind_leaves_the_earlier_times(tmp_path, connect, kvorumutl, request):
    folder, behind = tmp_path / "archive", clock_behind(tmp_path, 0)
    member = process.Member(
        process.kvorum(), tmp_path / "data", flags=archiving(folder), env=with_path(tmp_path)
    )
    request.addfinalizer(member.close)
    client = connect(member.start())

    def put():
        wait_archived(folder, client.put(b"key", b"%f" % time.monotonic()).header.revision)
        record(member.endpoint)

    put()
    moment = a_later_moment()
    put()
    member.stop()
    os.truncate(behind, HOUR)
    member.start()
    put()
    os.truncate(behind, 0)
    put()
    member.restart()
    assert restored_hash(kvorumutl, folder, tmp_path / "new", "--to-time", moment)[0] == 2
    status, text = revert(member, "key", moment)
    assert (status, "selected: revision 2," in text, "stepped forward" in text) == (0, True, True), text


@pytest.mark.slow
def test_revert_names_the_candidates_when_the_clocks_of_members_disagree(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(
        "import sys, time\n"
        "if any('m1-kvorum' in word for word in sys.orig_argv):\n"
        f"    time.time_ns = lambda real=time.time_ns: real() + {HOUR} * 10**9\n"
    )
    with forming(tmp_path, [process.kvorum()] * 2, env=with_path(tmp_path)) as cluster:
        client, endpoints = cluster.client(cluster.members[1]), [one.endpoint for one in cluster.members]
        client.put(b"key", b"2")
        record(endpoints[1])
        moment = a_quiet_moment()
        client.put(b"key", b"3")

        def refusal():
            done = kvorumctl("--endpoints", endpoints[1], "revert", "", "--to-time", moment, "--dry-run")
            return done.stderr if done.returncode else b""

        assert b"the candidates are revision 1 to 2, because the members' clocks" in wait_until(refusal)


@pytest.mark.slow
@pytest.mark.parametrize("error", [-HOUR, HOUR])
def test_revert_follows_the_majority_of_the_clocks(error):
    with embed.Cluster(3) as cluster, cluster.leader().client() as client:

        def put(value):
            client.put("key", value)
            return a_quiet_moment()

        before = put("first")
        cluster.members[0].step_clock(error)
        after, _ = put("second"), put("third")
        for revision, moment in ((2, before), (3, after)):
            assert f"compared with revision {revision}." in revert(cluster.members[0], "", moment)[1]
