"""etcd 3.7 needs no ``.snap`` files, and 3.8 writes none. A takeover then relies on the log's markers."""

import subprocess
from contextlib import closing

import pytest

from kvorum.member.migrate.member_folders import MemberFolders
from kvorum.tools.utl.main import main
from tests.support import peers, process
from tests.support.client import Client
from tests.support.clients.workload import everything, same_everywhere
from tests.support.cluster import forming
from tests.support.waiting import wait_until
from tests.system.migration.test_takeover import SMALL, history, look, take_over
from tests.system.operating.support import fingerprints, refusal, starts, successor

pytestmark = pytest.mark.slow

OFTEN = ("--snapshot-count=5", "--snapshot-catchup-entries=2")


def remove_snap_files(directory, kept=0):
    for path in sorted(directory.glob("member/snap/*.snap"))[kept:]:
        path.unlink()


def purge_first_segment(member):
    with Client(member.endpoint) as client:
        for number in range(150):
            client.put(b"key", bytes(1_000_000) if number < 70 else b"%d" % number)
    member.stop()
    member.start()  # etcd purges its log at a start
    wait_until(lambda: not list(member.data_dir.glob("member/wal/0000000000000000-*")), "the purge")
    with Client(member.endpoint) as client:
        client.put(b"key", b"last")
    member.kill()


@pytest.mark.parametrize("kept", [0, 1], ids=["no file", "an outdated file"])
def test_a_purged_log(start_member, tmp_path, kept):
    old = start_member(process.etcd37(), flags=(*OFTEN, "--max-wals=1", "--max-snapshots=0"))
    purge_first_segment(old)
    remove_snap_files(old.data_dir, kept)
    assert main(["convert", f"--data-dir={old.data_dir}", f"--out={tmp_path / 'out'}"]) == 0
    with closing(successor(old, process.kvorum())) as interrupted:
        assert not starts(interrupted, "takeover_before_rename=kill")
    with closing(successor(old, process.kvorum())) as interrupted:
        assert not starts(interrupted, "snap_before_write=kill@2")  # the database is already replaced
    for directory in (tmp_path / "out", old.data_dir):
        with closing(successor(old, process.kvorum(), at=directory)) as new:
            with Client(new.start().endpoint) as client:
                assert client.get(b"key") == b"last"
            new.stop()
        assert main(["verify", str(directory)]) == 0


def test_etcd_starts_after_an_interrupted_takeover(start_member):
    old = start_member(process.etcd36(), flags=OFTEN)
    wait_until(lambda: "updated storage version" in old.log_tail(200), "the storage version")
    with Client(old.endpoint) as client:
        for number in range(10):
            client.put(b"key", b"%d" % number)
    wait_until(lambda: list(old.data_dir.glob("member/snap/*.snap")), "a snapshot")
    old.stop()
    remove_snap_files(old.data_dir)
    with closing(successor(old, process.kvorum())) as interrupted:
        assert not starts(interrupted, "takeover_before_rename=kill")
    with Client(old.start().endpoint) as client:
        assert client.get(b"key") == b"9"
        client.put(b"key", b"later")
    old.stop()
    with closing(successor(old, process.kvorum())) as new, Client(new.start().endpoint) as client:
        assert client.get(b"key") == b"later"


def test_a_cluster_whose_members_have_changed(tmp_path):
    """The member that joins receives a snapshot, so its log lacks the first entries."""
    with forming(tmp_path, [process.etcd37()] * 3, (*OFTEN, "--strict-reconfig-check=false")) as cluster:
        for seed in range(3):
            everything(cluster, seed)
        cluster.promote(cluster.id_of(cluster.join(process.etcd37(), learner=True)))
        cluster.remove(cluster.followers()[0])
        for seed, old in enumerate(tuple(cluster.members), 71):
            old.stop()
            remove_snap_files(old.data_dir)
            take_over(cluster, old)
            everything(cluster, seed)
            same_everywhere(cluster)


@pytest.mark.parametrize("change", ["none", "refused", "accepted"])
def test_a_restored_member_does_not_wait_for_the_old_cluster(start_member, tmp_path, change):
    """Its database still has the voters of the backup."""
    old, backup, restored = start_member(process.etcd37()), tmp_path / "backup", tmp_path / "restored"
    with Client(old.endpoint) as client:
        client.put(b"key", b"saved")
    wait_until(lambda: "updated storage version" in old.log_tail(200), "the storage version")
    subprocess.run([peers.ETCDCTL_3_7, f"--endpoints={old.endpoint}", "snapshot", "save", backup], check=True)
    old.stop()
    subprocess.run([peers.ETCDUTL_3_7, "snapshot", "restore", backup, f"--data-dir={restored}"], check=True)
    if change != "none":
        with closing(
            successor(old, process.etcd37(), ["--strict-reconfig-check=false"], at=restored)
        ) as etcd:
            words = ["member", "remove", "1"]
            if change == "accepted":
                words = ["member", "add", "new", "--learner", f"--peer-urls={old.url}"]
            done = subprocess.run(
                [peers.ETCDCTL_3_7, f"--endpoints={etcd.start().endpoint}", *words], check=False
            )
            assert bool(done.returncode) == (change == "refused")
            etcd.stop()
    remove_snap_files(restored)
    database = MemberFolders.of(restored, "").database
    aside = database.rename(tmp_path / "aside")
    assert "there is no database" in refusal(successor(old, process.kvorum(), at=restored))
    aside.rename(database)
    with (
        closing(successor(old, process.kvorum(), at=restored)) as new,
        Client(new.start().endpoint) as client,
    ):
        assert client.get(b"key") == b"saved"
        assert len(client.member_list().members) == 1 + (change == "accepted")


def test_v2_keys_come_from_the_log_or_the_takeover_is_refused(start_member, tmp_path):
    old = start_member(process.etcd(), flags=(*SMALL, "--max-wals=1"))
    history(old)
    before = look(old)
    old.stop()
    saved = {path: path.read_bytes() for path in old.data_dir.glob("member/snap/*.snap")}
    remove_snap_files(old.data_dir)
    assert main(["convert", f"--data-dir={old.data_dir}", f"--out={tmp_path / 'out'}"]) == 0
    with closing(successor(old, process.kvorum(), at=tmp_path / "out")) as new:
        assert look(new.start()) == before
    for path, data in saved.items():
        path.write_bytes(data)
    purge_first_segment(old.start())
    remove_snap_files(old.data_dir)
    assert ".snap file, are missing" in refusal(successor(old, process.kvorum()))


def test_a_newer_cluster_version_is_refused_before_any_change(start_member):
    old = start_member(process.etcd37())
    wait_until(lambda: "updated storage version" in old.log_tail(200), "the cluster version")
    old.stop()
    before = fingerprints(old.data_dir)
    new = successor(old, process.kvorum_as("3.5.9"))
    assert "downgrade the cluster first" in refusal(new)
    assert fingerprints(old.data_dir) == before
