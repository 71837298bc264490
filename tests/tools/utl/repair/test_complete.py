"""The result has everything if the log or the archive has what is missing."""

import os
import shutil

import lmdb
import pytest

from kvorum.features.archive.catalogue import read_timelines
from tests.features.archive.support import archiving, wait_archived
from tests.support import process
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member
from tests.tools.utl.repair.conftest import (
    PAGE,
    RECIPIENT,
    contents,
    copy,
    database_of,
    log_of,
    overwrite,
    zero_around,
)

pytestmark = pytest.mark.long


def flip_bit(root):
    overwrite(database_of(root), b"<old 99>", b"8", 5)


def lose_last_page(root):
    """Truncate LMDB's own compacting copy, whose last page is the table of tables and not old data."""
    path, packed = database_of(root), root / "packed"
    with lmdb.open(str(path), subdir=False, readonly=True, lock=False) as source, packed.open("wb") as file:
        source.copyfd(file.fileno(), compact=True)
    os.truncate(packed, packed.stat().st_size - PAGE)
    packed.replace(path)


def lose_snap_files(root):
    for path in database_of(root).parent.glob("*.snap"):
        path.unlink()


WITH_A_PURGED_LOG = {
    "one bit of an old value": flip_bit,
    "a new value": lambda root: overwrite(database_of(root), b"<new 66>"),
    "the key of a new value": lambda root: overwrite(database_of(root), b"\n\x06new/26", skip=3),
    "a large value": lambda root: zero_around(database_of(root), b"<large>"),
    "a page of new values": lambda root: zero_around(database_of(root), b"<new 45>"),
    "the last page of keys": lambda root: zero_around(database_of(root), b"<new 69>"),
    "the table of tables": lambda root: zero_around(database_of(root), b"authUsers\0"),
    "both meta pages": lambda root: overwrite(database_of(root), b"\xde\xc0\xef\xbe"),
    "the last page of the file": lose_last_page,
    "the snap file": lose_snap_files,
    "an applied entry": lambda root: overwrite(log_of(root), b"<new 20>"),
    "a sector of applied entries": lambda root: zero_around(log_of(root), b"<new 20>", 512),
}
WITH_THE_WHOLE_LOG = {
    "no database": lambda root: database_of(root).unlink(),
    "a truncated database": lambda root: os.truncate(database_of(root), 5 * PAGE),
    "a page of old values": lambda root: zero_around(database_of(root), b"<old 70>"),
}


@pytest.mark.parametrize("damage", WITH_A_PURGED_LOG)
def test_the_retained_log_has_what_is_missing(damage, purged, repair, out, sample):
    WITH_A_PURGED_LOG[damage](purged)
    report = repair(purged)
    assert (report["result"], report["losses"]) == ("complete", [])
    assert contents(out) == sample.contents


@pytest.mark.parametrize("damage", WITH_THE_WHOLE_LOG)
def test_the_log_reaches_back_to_the_first_entry(damage, whole, repair, out, sample):
    WITH_THE_WHOLE_LOG[damage](whole)
    assert repair(whole)["result"] == "complete"
    assert contents(out) == sample.contents


def test_an_encrypted_archive_and_the_later_log_replace_the_database(purged, repair, kvorumutl, out, sample):
    database_of(purged).unlink()
    url = f"--archive-url={sample.archive}"
    without_key = kvorumutl("repair", purged, "--out", out, "--yes", url)
    assert (without_key.status, out.exists()) == (1, False)
    assert "--archive-identity" in without_key.stderr
    assert repair(purged, url, f"--archive-identity={sample.identity}")["result"] == "complete"
    assert contents(out) == sample.contents


def test_the_archive_has_an_entry_that_log_and_database_lack(whole, repair, out, sample):
    shutil.copyfile(sample.old_database, database_of(whole))
    zero_around(log_of(whole), b"<new 20>", 512)
    flags = f"--archive-url={sample.archive}", f"--archive-identity={sample.identity}"
    assert repair(whole, *flags)["result"] == "complete"
    assert contents(out) == sample.contents


def test_an_archive_that_ends_before_the_log_has_the_damaged_records(purged, repair, out, sample):
    zero_around(log_of(purged), b"<new 20>", 512)
    zero_around(database_of(purged), b"<old 70>")
    overwrite(database_of(purged), b"permitted-key")
    flags = f"--archive-url={sample.early_archive}", f"--archive-identity={sample.identity}"
    assert repair(purged, *flags)["result"] == "complete"
    assert contents(out) == sample.contents


def test_the_archive_of_a_cluster_with_the_same_id_is_refused(kvorumutl, out, tmp_path):
    archive = tmp_path / "archive"
    with Member(process.kvorum(), tmp_path / "first") as member:
        with Client(member.endpoint) as client:
            client.put(b"whose", b"first")
        member.stop()
        first = member.data_dir.rename(tmp_path / "damaged")
        member.flags = archiving(archive)
        with Client(member.start().endpoint) as client:
            wait_archived(archive, client.put(b"whose", b"second").header.revision)
    database_of(first).unlink()
    done = kvorumutl("repair", first, "--out", out, "--archive-url", archive)
    assert (done.status, out.exists()) == (1, False)
    assert "may be another cluster's" in done.stderr


def test_the_member_starts_with_its_ids_and_continues_its_archive(whole, repair, out, sample, tmp_path):
    archive = copy(sample.archive, tmp_path / "archive")
    database_of(whole).unlink()
    report = repair(whole)
    with Member(process.kvorum(), out, flags=archiving(archive, RECIPIENT)) as member:
        Etcdctl(member.endpoint).run("--user=root:secret", "auth", "disable")
        with Client(member.endpoint) as client:
            header = client.put(b"after", b"the repair").header
        assert (header.member_id, header.cluster_id) == (report["member_id"], report["cluster_id"])
        assert header.revision == sample.contents.revision + 1
        assert len(wait_archived(archive, header.revision).spans) == 1
    (timeline,) = sample.archive.glob("2*")
    assert [each.files.name for each in read_timelines(str(archive))] == [timeline.name]
    assert f"-{header.cluster_id:x}-" in timeline.name


def test_the_last_write_before_a_kill_is_kept_with_a_separate_log(repair, out, tmp_path):
    wal, new_wal = tmp_path / "wal", tmp_path / "new-wal"
    member = Member(process.kvorum(), tmp_path / "killed", flags=[f"--wal-dir={wal}"])
    with member, Client(member.endpoint) as client:
        for number in range(20):
            client.put(b"count", b"%d" % number)
        member.kill()
    database_of(member.data_dir).write_bytes(b"")
    assert repair(member.data_dir, "--wal-dir", wal, "--out-wal-dir", new_wal)["result"] == "complete"
    with (
        Member(process.kvorum(), out, flags=[f"--wal-dir={new_wal}"]) as member,
        Client(member.endpoint) as client,
    ):
        assert client.get(b"count") == b"19"
