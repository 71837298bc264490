"""Members that derive their state from files of different log positions have the same state in the end.

Each part of the state is equal on all members for these reasons:

- keys, revision, compaction: They are copied together with the consistent index. An unfinished compaction
  resumes.
- leases and their keys, alarms: The records are copied, and each key names its lease.
- users, roles and their revision: The records are copied. Permissions are computed from them and from the
  cluster version.
- members, removed members, Raft's configuration: A conversion replays the log from etcd's snapshot, and
  refuses files that leave a vote unclear. A restore takes ``--initial-cluster``.
- cluster version, downgrade: They are copied. A restore from the archive clears them, and the leader logs a
  new version.
- v2 keys and users: A conversion replays them from etcd's snapshot. After a snapshot without them, the member
  copies another's (``server/v2/recovery.py``).
- v2 index: The members agree on it before the first v2 write. A restore from the archive counts from the last
  write of a client.
- the revision and v2 index after ``kvorumutl repair`` has lost data: The result has one member, from which
  the others get their state.

The following may differ, because no log entry's effect on the state above depends on it:

- the counters of ``/v2/stats/store``, and how far back v2 watches reach: Both begin with the member's tree. A
  watch from an earlier index gets error 401.
- IDs of v2 nodes, and the indexes of the members' nodes below ``/0``: They depend on the order of loading.
  Clients do not see them.
- password hashes: etcd 3.4 logs the password, so each member chooses a salt.
- short TTLs, the remaining time of leases: They depend on the election timeout and the clock. Only the
  leader's count, and it logs each expiry.
- simple tokens, times of revisions, hashes of past compactions: Each member records those that it has seen.
- which members are known to apply v2 requests: etcd does not record it. Without the record, v2 writes are
  refused until that member connects.
- which removed members may join again by themselves: etcd does not record it. Without the record, the removal
  counts as an operator's.

Two settings are the operator's to keep equal: ``--max-learners``, and the file and flags of
``snapshot restore``.
"""

import shutil
from contextlib import closing

import pytest

from kvorum.base.steps import finish
from kvorum.proto import rpc_pb2 as pb
from kvorum.raft.codec import decode_conf_state
from kvorum.server.checks.replay import Replica
from kvorum.server.checks.state_hash import hash_state
from kvorum.storage.mvcc.store import Store
from kvorum.storage.v2.tables import Records
from tests.features.archive.support import archiving, restore_member, wait_archived
from tests.features.scrub.test_scrub import scrubbed
from tests.storage.v2.test_cluster import Keys, keys_of, same_everywhere
from tests.support import process
from tests.support.clients.v2_keys import v2_get, v2_set
from tests.support.clients.workload import everything, many
from tests.support.logs import silent_log
from tests.support.waiting import wait_until
from tests.system.migration.test_releases import replace, wait_version
from tests.system.upgrades.old_releases import FORMAT_5, release
from tests.tools.utl.conftest import kvorumutl  # noqa: F401
from tests.tools.utl.repair.conftest import database_of

SNAPSHOTS = ("--snapshot-count=50", "--bcrypt-cost=4")


def state_in(directory):
    """Return the parts of the state that must be equal."""
    with closing(Store.open(str(database_of(directory)), clock=lambda: 0.0)) as store:
        store.compactions.finish()
        replica = Replica(store, silent_log())
        cluster = replica.cluster
        return {
            **finish(hash_state(store)),
            "revision of the users": replica.users.revision,
            "v2 index": replica.v2.index,
            "alarms": list(store.table(b"alarm").iterate()),
            "members": (cluster.listed(), cluster.removed, decode_conf_state(store.applied.conf_state)),
            "version": (cluster.version, cluster.downgrade_target),
        }


def check_same_state(cluster):
    """Stop the members, compare their files, and return the state."""
    cluster.wait_level()
    for member in (*cluster.followers(), cluster.wait_leader()):
        member.stop()
    first, *others = (state_in(member.data_dir) for member in cluster.members)
    for other in others:
        assert other == first
    return first


def change_everything(cluster, number):
    """The last entries change no key, so etcd 3.4 may not record that it has applied them."""
    everything(cluster, number, rounds=9)
    client = cluster.client(cluster.wait_leader())
    added = client.member_add(f"http://127.0.0.1:{cluster.make(process.kvorum()).peer_port}", learner=True)
    client.get(b"k")
    client.member_remove(added.member.ID)
    for action in (pb.AlarmRequest.ACTIVATE, pb.AlarmRequest.DEACTIVATE):
        request = pb.AlarmRequest(action=action, memberID=1, alarm=pb.NOSPACE)
        client.call("etcdserverpb.Maintenance/Alarm", request, pb.AlarmResponse)
    name = f"n{number}"
    client.call("etcdserverpb.Auth/RoleAdd", pb.AuthRoleAddRequest(name=name), pb.AuthRoleAddResponse)
    client.call(
        "etcdserverpb.Auth/UserAdd", pb.AuthUserAddRequest(name=name, password="p"), pb.AuthUserAddResponse
    )
    client.call(
        "etcdserverpb.Auth/RoleDelete", pb.AuthRoleDeleteRequest(role=name), pb.AuthRoleDeleteResponse
    )
    client.grant(3600)
    cluster.wait_level()


def swap(cluster, member, key):
    """Write a key and swap it by its index. Returns its value on each member."""
    with closing(Keys(member)) as keys:
        wait_until(lambda: keys.ask("PUT", key, value="old")[0] == 201, "v2 writes are allowed")
        assert keys.ask("PUT", key, value="new", prevIndex=v2_get(member, key)["modifiedIndex"])[0] == 200
    cluster.wait_level()
    return [v2_get(one, key)["value"] for one in cluster.members]


def convert(cluster, programs):
    """Convert a cluster of etcd 3.7. Only the last member takes a snapshot after the others' starts."""
    many(cluster.members[0], 55)
    for member, program in zip(cluster.members, programs, strict=True):
        if member is cluster.members[-1]:
            many(member, 60)
        replace(cluster, member, program)


@pytest.mark.parametrize(
    "etcd",
    [
        pytest.param(process.etcd37, marks=pytest.mark.long),
        *(
            pytest.param(one, marks=pytest.mark.slow)
            for one in (process.etcd34, process.etcd, process.etcd36)
        ),
    ],
)
def test_members_that_are_converted_or_join_at_different_positions(form, etcd):
    """One member replays etcd's log from its beginning. Each of the others begins at its own snapshot."""
    cluster = form([etcd()] * 2, SNAPSHOTS)
    change_everything(cluster, 0)
    cluster.join(process.kvorum())
    for number, member in enumerate(cluster.members[:2], 1):
        many(member, 55)
        change_everything(cluster, number)
        replace(cluster, member, process.kvorum())
    wait_version(cluster, "3.7.0")
    assert swap(cluster, cluster.members[0], "/owner") == ["new"] * 3
    check_same_state(cluster)


@pytest.mark.slow
def test_members_that_get_snapshots_of_etcd_at_different_positions(form):
    cluster = form([process.etcd37()], (*SNAPSHOTS, "--snapshot-catchup-entries=5"))
    (first,) = cluster.members
    for number in range(2):
        change_everything(cluster, number)
        many(first, 200)
        cluster.join(process.kvorum()).wait_log("applied snapshot")
    replace(cluster, first, process.kvorum())
    assert swap(cluster, first, "/owner") == ["new"] * 3
    check_same_state(cluster)


@pytest.mark.slow
def test_a_second_start_lets_converted_members_write_while_another_is_down(form):
    """See mixed-clusters.md: etcd has not recorded that the members converted earlier have a v2 store."""
    cluster = form([process.etcd37()] * 3, SNAPSHOTS)
    convert(cluster, [process.kvorum()] * 3)
    first, _, late = cluster.members
    replace(cluster, first, process.kvorum())
    late.stop()
    cluster.wait_leader()
    v2_set(first, "/owner", value="old")
    v2_set(first, "/owner", value="new", prevIndex=v2_get(first, "/owner")["modifiedIndex"])
    first.stop()
    late.start()
    v2_set(late, "/owner", value="newer", prevValue="new")


@pytest.mark.slow
def test_quorum_reads_fail_until_the_member_that_differs_is_removed(form):
    cluster = form(2, SNAPSHOTS)
    right, wrong = cluster.members
    many(right, 60)
    assert swap(cluster, right, "/owner") == ["new"] * 2
    wrong.stop()
    with closing(Store.open(str(database_of(wrong.data_dir)), clock=lambda: 0.0)) as store:
        Replica(store, silent_log()).v2.set("/1/owner", value="other")
    wrong.start()
    with keys_of(cluster.members) as clients:
        wait_until(
            lambda: all(b"no majority" in keys.ask("GET", "/owner", quorum="true")[2] for keys in clients),
            "quorum reads name the cause",
        )
        cluster.remove(wrong)
        wait_until(lambda: clients[0].has("/owner"), "the difference has ended")


def raise_index(member, count):
    """Raise one member's v2 index behind the cluster's back."""
    member.stop()
    with closing(Store.open(str(database_of(member.data_dir)), clock=lambda: 0.0)) as store:
        tree = Replica(store, silent_log()).v2
        for _ in range(count):
            tree.set("/0/version", value=tree.peek("/0/version"))
    member.start()


@pytest.mark.slow
def test_members_of_etcd_apply_the_entries_that_raise_the_index(form):
    programs = [process.kvorum(), process.kvorum(), process.etcd34(), process.etcd()]
    cluster = form(programs, (*SNAPSHOTS, "--enable-v2"))
    wait_version(cluster, "3.4.0")
    many(cluster.members[0], 60)
    raise_index(cluster.members[0], 5)
    assert swap(cluster, cluster.members[1], "/owner") == ["new"] * 4


@pytest.mark.slow
def test_a_cluster_that_an_early_build_has_divided_is_repaired(form):
    cluster = form([process.etcd37()] * 3, SNAPSHOTS)
    convert(cluster, [release(FORMAT_5)] * 3)
    first, _, wrong = cluster.members
    assert swap(cluster, first, "/owner") == ["new", "new", "old"]
    assert scrubbed(cluster.client(wrong)).damage
    for member in reversed(cluster.members):
        replace(cluster, member, process.kvorum())
    wrong.wait_log("replaced the v2 tree")
    with keys_of(cluster.members) as clients:
        wait_until(lambda: clients[2].has("/owner"), "the verdict has ended")
        same_everywhere(clients)
    cluster.client(wrong).put(b"k", b"")
    assert swap(cluster, wrong, "/next") == ["new"] * 3
    check_same_state(cluster)


@pytest.mark.slow
def test_a_scrub_repairs_a_large_v2_tree_and_leaves_the_member_in_service(form, tmp_path):
    """The indexes are equal, so the comparison at the start does not hash the tree."""
    cluster = form(3, (*SNAPSHOTS, *archiving(tmp_path / "archive")))
    wrong = cluster.followers()[0]
    wait_archived(tmp_path / "archive", cluster.client(wrong).put(b"k", b"").header.revision)
    v2_set(wrong, "/large", value="x" * 600_000)
    wrong.stop()
    with closing(Store.open(str(database_of(wrong.data_dir)), clock=lambda: 0.0)) as store:
        node = Replica(store, silent_log()).v2.find("/1/large")
        node.modified_index -= 1
        Records(store).put_node(node)
    wrong.start()
    assert not scrubbed(cluster.client(wrong)).damage
    wrong.wait_log("replaced the v2 tree")
    wrong.wait_log("archived a full snapshot")  # the last one may have had its old tree
    assert swap(cluster, wrong, "/owner") == ["new"] * 3
    check_same_state(cluster)
    assert "".join(wrong.log_lines).count("archived a full snapshot") == 1


@pytest.mark.slow
def test_a_repair_replays_the_announcement_of_the_index(form, tmp_path, kvorumutl):  # noqa: F811
    cluster = form(3)
    *others, late = cluster.members
    wait_version(cluster, "3.7.0")
    for member in others:
        raise_index(member, 5)
    late.stop()
    cluster.wait_leader()
    v2_set(others[0], "/owner", value="old")
    late.start()
    expected = check_same_state(cluster)
    for member in cluster.members:
        database_of(member.data_dir).unlink()
    done = kvorumutl("repair", late.data_dir, "--out", tmp_path / "repaired", "--yes", "--force-new-cluster")
    assert done.status == 0, done.stderr
    assert state_in(tmp_path / "repaired")["v2 keys"] == expected["v2 keys"]


@pytest.mark.slow
def test_a_restore_and_a_repair_replay_the_entries_that_raise_the_index(form, tmp_path, kvorumutl):  # noqa: F811
    """Both begin with the low index. The members are restored from copies of different ages."""
    url = tmp_path / "archive"
    cluster = form(2, ("--bcrypt-cost=4", *archiving(url)))
    low, high = cluster.members
    wait_version(cluster, "3.7.0")
    wait_archived(url, cluster.client(low).put(b"k", b"").header.revision)
    raise_index(high, 5)
    assert swap(cluster, low, "/owner") == ["new"] * 2
    change_everything(cluster, 0)
    revision = cluster.client(low).put(b"k", b"").header.revision
    wait_archived(url, revision)
    expected = check_same_state(cluster)
    early = shutil.copytree(url, tmp_path / "early")
    cluster.restart_all()
    later = check_same_state(cluster)

    database_of(low.data_dir).unlink()
    done = kvorumutl("repair", low.data_dir, "--out", tmp_path / "repaired", "--yes", "--force-new-cluster")
    assert done.status == 0, done.stderr
    assert state_in(tmp_path / "repaired")["v2 keys"] == later["v2 keys"]

    for member, source in ((low, early), (high, url)):
        shutil.rmtree(member.data_dir)
        restore_member(kvorumutl, source, member)
        assert state_in(member.data_dir)["v2 keys"] == expected["v2 keys"]
    cluster.restart_all()
    wait_version(cluster, "3.7.0")
    assert swap(cluster, low, "/next") == ["new"] * 2
    check_same_state(cluster)
