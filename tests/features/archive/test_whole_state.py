"""A restore has the whole state of its moment, and nothing of the old members."""

import shutil
import time
from contextlib import closing
from types import SimpleNamespace

import pytest

from kvorum.cluster.membership import Cluster as Members
from kvorum.features.archive.catalogue import ArchivedTimeline, Target, read_timelines
from kvorum.features.archive.files import TimelineFiles
from kvorum.features.archive.names import FullSnapshot, Position, mark_of
from kvorum.features.archive.stores import open_store
from kvorum.proto import rpc_pb2 as pb
from kvorum.state.apply.alarms import Alarms
from kvorum.state.auth.store import AuthStore
from kvorum.state.lease import codec
from kvorum.storage.mvcc.store import Store
from kvorum.storage.v2.store import V2Store
from tests.features.archive.support import archiving, metric, restore_member, wait_archived
from tests.support import process
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.clients.v2_keys import v2_get, v2_set
from tests.support.process import Member
from tests.support.waiting import wait_until
from tests.tools.utl.test_backup import not_started

pytestmark = pytest.mark.long

TWO_MEMBERS = "--initial-cluster=default=http://localhost:2380,other=http://localhost:2381"


def wait_no_lag(*members):
    wait_until(lambda: not any(metric(member, "lag_seconds") for member in members))


def raise_alarm(client, kind):
    request = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=1, alarm=kind)
    client.call("etcdserverpb.Maintenance/Alarm", request, pb.AlarmResponse)


@pytest.fixture(scope="module")
def troubled(tmp_path_factory):
    """Much happens at revision 2. A lease's revocation makes 3, and a delete 4. Then alarms are raised."""
    root = tmp_path_factory.mktemp("troubled")
    folder, backup = root / "archive", root / "backup.db"
    member = Member(process.kvorum(), root / "member", flags=archiving(folder, "--bcrypt-cost=4"))
    with member, Client(member.endpoint) as client:
        ctl = Etcdctl(member.endpoint)
        wait_archived(folder, 1)
        client.grant(600, 1)
        client.grant(600, 2)
        client.txn([], [pb.RequestOp(request_put=pb.PutRequest(key=b"%d" % n, lease=n)) for n in (0, 1)], [])
        wait_archived(folder, 2)
        client.revoke(2)
        client.grant(600, 3)
        client.delete(b"absent")
        client.compact(2)
        v2_set(member, "/colour", value="green")
        ctl.run("user", "add", "root:secret")
        ctl.run("auth", "enable")
        ctl.run("--user=root:secret", "lease", "revoke", "1")
        ctl.run("--user=root:secret", "auth", "disable")
        client.delete(b"0")
        client.member_remove(client.member_add("http://127.0.0.1:1", learner=True).member.ID)
        downgrade = pb.DowngradeRequest(action=pb.DowngradeRequest.ENABLE, version="3.6")
        client.call("etcdserverpb.Maintenance/Downgrade", downgrade, pb.DowngradeResponse)
        raise_alarm(client, pb.NOSPACE)
        raise_alarm(client, pb.CORRUPT)
        ctl.run("snapshot", "save", str(backup))
        wait_no_lag(member)
    return SimpleNamespace(folder=folder, backup=backup)


@pytest.fixture
def restored(kvorumutl, tmp_path):
    """Return a function that runs a restore, and describes the new directory."""

    def run(*words):
        shutil.rmtree(tmp_path / "new", ignore_errors=True)
        done = kvorumutl(*words[:2], "--bump-revision=0", *words[2:], "--data-dir", tmp_path / "new")
        assert done.status == 0, done.stderr
        with closing(Store.open(str(tmp_path / "new/member/snap/db"), clock=time.monotonic)) as store:
            members, v2 = Members(0, 0, store), V2Store(store, time.time_ns)
            v2.check_invariants()
            return SimpleNamespace(
                warnings=done.stderr,
                member=done.stdout.split()[-1],
                revisions=(store.compact_revision, store.revision),
                keys=len(store.range(b"\0", b"\0").kvs),
                leases=[lease[0] for lease in codec.load(store.table(b"lease"))],
                has_auth=AuthStore(store).enabled,
                colour=v2.peek("/1/colour"),
                inherited=(Alarms(store.table(b"alarm")).names(), members.downgrade_target),
                removed=(*members.removed, *v2.names_in("/0/removed_members")),
            )

    return run


def test_a_revision_is_restored_as_it_was_at_its_end(troubled, restored):
    second = restored("archive", "restore", troubled.folder, "--to-revision=2")
    assert (second.revisions, second.keys, second.leases) == ((2, 2), 2, [1, 3])
    assert (second.has_auth, second.colour, second.warnings) == (True, "green", "")
    third = restored("archive", "restore", troubled.folder, "--to-revision=3")
    assert (third.revisions, third.keys, third.leases, third.has_auth) == ((2, 3), 1, [3], False)


@pytest.mark.parametrize("damage", [lambda path: path.unlink(), lambda path: path.write_bytes(b"")])
def test_a_revision_whose_end_is_lost_is_restored_with_a_warning_and_is_another_cluster(
    troubled, restored, tmp_path, damage
):
    folder = shutil.copytree(troubled.folder, tmp_path / "archive")
    (timeline,) = read_timelines(str(folder))
    first = next(number for number, each in enumerate(timeline.changes) if each.end.revision == 2)
    whole = restored("archive", "restore", folder, "--to-revision=2")
    damage(folder / timeline.files.name / timeline.changes[first + 1].name)
    part = restored("archive", "restore", folder, "--to-revision=2")
    assert (part.revisions, part.has_auth) == ((-1, 2), False)
    assert "changes of users, authentication, leases and v2 keys after" in part.warnings
    assert part.member != whole.member


def test_a_restored_cluster_inherits_no_trouble(troubled, restored, kvorumutl, tmp_path):
    file = tmp_path / "past.db"
    assert kvorumutl("archive", "restore", troubled.folder, "--snapshot-file", file).status == 0
    for words, is_told in (
        (("archive", "restore", troubled.folder, TWO_MEMBERS), True),
        (("snapshot", "restore", file, TWO_MEMBERS), False),
        (("snapshot", "restore", troubled.backup), True),
    ):
        new = restored(*words)
        assert (new.inherited, new.removed, new.colour) == (([], None), (), "green")
        assert [text in new.warnings for text in ("NOSPACE", "CORRUPT", "downgrade")] == [is_told] * 3


def test_a_snapshot_that_etcds_tool_may_restore_too_keeps_its_alarms_and_says_so(troubled, restored):
    new = restored("snapshot", "restore", troubled.backup, TWO_MEMBERS)
    assert new.inherited == (["NOSPACE", "CORRUPT"], "3.6.0")
    assert "kvorumctl alarm disarm" in new.warnings
    assert "kvorumctl downgrade cancel" in new.warnings


def test_members_with_different_bumps_are_different_clusters(troubled, restored):
    bumps = ([f"--bump-revision={count}"] for count in (10, 20))
    assert len({restored("archive", "restore", troubled.folder, *flags).member for flags in bumps}) == 2


@pytest.mark.slow
def test_members_that_are_restored_from_their_own_folders_form_one_cluster(
    kvorumutl, tmp_path, tmp_path_factory
):
    folders = [tmp_path / f"disk{number}" for number in range(2)]
    with not_started(tmp_path, process.kvorum(), process.kvorum()) as old:
        for member, folder in zip(old, folders, strict=True):
            member.flags = archiving(folder, "--heartbeat-interval=50", "--election-timeout=500")
            member.start(wait=False)
        for member, folder in zip(old, folders, strict=True):
            member.wait_ready()
            wait_archived(folder, 1)
        v2_set(old[0], "/colour", value="green")
        with Client(old[0].endpoint) as client:
            client.put(b"key", b"value")
        wait_no_lag(*old)
        shorter = shutil.copytree(folders[0], tmp_path / "shorter")
        # The second copy gets another snapshot, and the entries with which a member starts.
        old[1].flags = (*old[1].flags, "--archive-snapshot-interval=1ms")
        old[1].restart()
        wait_until(lambda: wait_archived(folders[1], 2).end.mark > wait_archived(shorter, 2).end.mark)
        wait_until(lambda: wait_archived(folders[1], 2).snapshots[-1].position.revision == 2)
    with not_started(tmp_path_factory.mktemp("new"), process.kvorum(), process.kvorum()) as new:
        for member, folder in zip(new, (shorter, folders[1]), strict=True):
            member.flags = ("--heartbeat-interval=50", "--election-timeout=500")
            restore_member(kvorumutl, folder, member)
            member.start(wait=False)
        for member in new:
            member.wait_ready()
        v2_set(new[0], "/size", value="large")
        nodes = [wait_until(lambda member=member: v2_get(member, "/size")) for member in new]
        assert nodes[0] == nodes[1]
        assert nodes[0]["modifiedIndex"] > v2_get(new[1], "/colour")["modifiedIndex"]
        with Client(new[1].endpoint) as client:
            assert client.put(b"key", b"next", prev_kv=True).prev_kv.value == b"value"


def test_a_revision_that_a_gap_divides_is_restored_from_its_later_part(tmp_path):
    before, after = (FullSnapshot(Position(entry, 2, mark_of(entry, b"x")), "0" * 8) for entry in (5, 9))
    timeline = ArchivedTimeline(TimelineFiles(open_store(str(tmp_path)), "h"), [before.name, after.name])
    assert timeline.span_at(Target(revision=2)).snapshots == [after]
