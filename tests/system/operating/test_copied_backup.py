"""A backup that is copied to ``member/snap/db`` starts a new cluster with ``--force-new-cluster``."""

import shutil

import pytest

from tests.support import process
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member
from tests.system.operating.support import fingerprints, refusal, starts, successor

pytestmark = pytest.mark.long

FORCE = "--force-new-cluster"


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    """A folder with a stopped member, and with a backup of it."""
    folder = tmp_path_factory.mktemp("old")
    with Member(process.kvorum(), folder / "data", name="old") as member, Client(member.endpoint) as client:
        client.put(b"key", b"saved", lease=client.grant(3600).ID)
        Etcdctl(member.endpoint).run("snapshot", "save", str(folder / "backup.db"))
        member.stop()
    return folder


def on_copy(backup, folder, *flags):
    (folder / "data/member/snap").mkdir(parents=True)
    shutil.copyfile(backup, folder / "data/member/snap/db")
    return Member(process.kvorum(), folder / "data", flags=flags)


def check_restored(member):
    with Client(member.endpoint) as client:
        assert client.get(b"key") == b"saved"
        assert len(client.leases()) == 1
        assert [one.name for one in client.member_list().members] == [member.name]


def test_the_backup_is_served_and_later_writes_survive_a_restart(old, tmp_path):
    with on_copy(old / "backup.db", tmp_path, FORCE, f"--wal-dir={tmp_path / 'wal'}") as member:
        with Client(member.endpoint) as client:
            client.put(b"later", b"written")
        member.kill()
        check_restored(member.start())
        with Client(member.endpoint) as client:
            assert client.range(b"later").kvs[0].mod_revision > 1_000_000_000
    assert (member.data_dir / "member/etcd-original/snap/db").read_bytes() == (old / "backup.db").read_bytes()


@pytest.mark.slow
def test_a_restore_that_is_killed_at_any_step_begins_again(old, tmp_path):
    for step in range(1, 20):
        member = on_copy(old / "backup.db", tmp_path / str(step), FORCE)
        try:
            is_complete = starts(member, f"conversion_after_step=kill@{step}")
            check_restored(member if is_complete else member.start())
        finally:
            member.close()
        if is_complete:
            break
    assert 5 < step < 19


def test_without_the_flag_the_refusal_names_it(old, tmp_path):
    assert f"is a backup, which {FORCE} restores" in refusal(on_copy(old / "backup.db", tmp_path))


def test_a_damaged_backup_is_refused(old, tmp_path):
    damaged = tmp_path / "damaged.db"
    damaged.write_bytes((old / "backup.db").read_bytes().replace(b"saved", b"waved"))
    assert "expected sha256" in refusal(on_copy(damaged, tmp_path, FORCE))


def test_several_members_do_not_each_become_a_cluster(old, tmp_path):
    member = on_copy(old / "backup.db", tmp_path, FORCE)
    member.initial_cluster = f"{member.name}={member.peer_url},other=http://127.0.0.1:23099"
    assert "--initial-cluster lists 2" in refusal(member)


def test_a_member_whose_log_is_elsewhere_is_not_taken_for_a_backup(old, tmp_path):
    shutil.copytree(old / "data", tmp_path / "data", ignore=shutil.ignore_patterns("wal"))
    said = refusal(Member(process.kvorum(), tmp_path / "data", flags=(FORCE,)))
    assert "check --wal-dir" in said
    assert "snapshot restore --skip-hash-check" in said


def test_a_member_of_etcd_keeps_its_writes_after_a_start_without_its_wal_dir(tmp_path, start_member):
    etcd = start_member(
        process.etcd(), flags=(f"--wal-dir={tmp_path / 'wal'}", "--backend-batch-interval=1h")
    )
    with Client(etcd.endpoint) as client:
        client.put(b"key", b"only in the log")
    etcd.kill()
    before = fingerprints(etcd.data_dir / "member/snap")
    said = refusal(Member(process.kvorum(), etcd.data_dir, flags=(FORCE,)))
    assert "check --wal-dir" in said
    assert fingerprints(etcd.data_dir / "member/snap") == before
    with successor(etcd, process.kvorum()) as member, Client(member.endpoint) as client:
        assert client.get(b"key") == b"only in the log"


def test_a_damaged_database_is_left_alone_and_a_backup_replaces_it_in_a_used_directory(old, tmp_path):
    folder = tmp_path / "data/member"
    shutil.copytree(old / "data", folder.parent, ignore=shutil.ignore_patterns("wal"))
    leftovers = [folder / "archive-history", folder / "archive-empty-start"]
    leftovers.append(folder / "snap/0000000000000009-0000000000000099.snap")
    for path in leftovers:
        path.write_text("of the former member")
    database = folder / "snap/db"
    database.write_bytes(damaged := database.read_bytes()[:8192].ljust(database.stat().st_size, b"\0"))
    assert "--skip-hash-check" in refusal(Member(process.kvorum(), folder.parent, flags=(FORCE,)))
    assert database.read_bytes() == damaged
    shutil.copyfile(old / "backup.db", database)
    with Member(process.kvorum(), folder.parent, flags=(FORCE,)) as member:
        check_restored(member)
    assert not [path for path in leftovers if path.exists()]
