"""The migration to format 5 loses nothing, wherever it ends."""

import json
import shutil
from contextlib import closing

import pytest

from kvorum.storage.mvcc.backend import has_unsynced_commits
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.snapshot.record_stream import DIRECT_FORM
from kvorum.tools.utl.main import main
from tests.support import process
from tests.support.client import Client
from tests.support.cluster import LOOSE, forming
from tests.system.faults.test_volumes import fill
from tests.system.faults.test_volumes import mount as mount
from tests.system.operating.support import names, refusal, slow, starts
from tests.system.upgrades.old_releases import (
    LAST_OF_FORMAT_4,
    member_in,
    read,
    release,
    unpack,
    write,
)

pytestmark = pytest.mark.long

FLAGS = ("--enable-v2", "--snapshot-count=10", *LOOSE)


@pytest.fixture(scope="module")
def old():
    return release(LAST_OF_FORMAT_4)


def database_of(member):
    return member.data_dir / "member/snap/db"


def is_migrated(member):
    with CommittedReader(str(database_of(member)), 1 << 30, None) as view:
        return view.has_checksums


def check_whole(member):
    member.program = process.kvorum()
    assert read(member.start()) == b"last"
    member.stop()
    assert is_migrated(member)
    assert not [name for name in names(database_of(member).parent) if name.startswith("tmp")]


@pytest.mark.parametrize(
    "failpoint",
    [
        "migration_after_table=kill@7",
        "migration_after_rename=kill",
        slow("migration_after_table=kill"),
        slow("migration_after_table=enospc@7"),
        slow("migration_before_rename=kill"),
        slow("migration_before_rename=eio"),
        slow("migration_after_rename=eio"),
    ],
)
def test_an_interrupted_migration_leaves_one_of_the_formats_with_all_data(failpoint, tmp_path):
    with closing(unpack(LAST_OF_FORMAT_4, "own", tmp_path)) as member:
        assert not starts(member, failpoint)
        assert is_migrated(member) == ("after_rename" in failpoint)
        check_whole(member)


def test_unsynced_commits_are_undone_and_the_hash_stays(old, tmp_path):
    with closing(member_in(tmp_path, "own")) as member:
        member.program = old
        write(member.start(), b"first")
        write(member.restart(failpoints="backend_before_record=sleep(600)@3"), b"last")
        with Client(member.endpoint) as client:
            while client.put(b"more", b"") and client.hash() and not is_ahead(member, tmp_path):
                pass
            before = client.hash_kv().hash
        member.kill()
        assert has_unsynced_commits(str(database_of(member)))
        check_whole(member)
        with Client(member.start().endpoint) as client:
            assert client.hash_kv().hash == before


def is_ahead(member, tmp_path):
    return has_unsynced_commits(shutil.copy(database_of(member), str(tmp_path / "copy")))


def test_the_tools_leave_an_older_format_as_it_is(tmp_path):
    member = unpack(LAST_OF_FORMAT_4, "own", tmp_path)
    data = str(member.data_dir)
    assert main(["status", data]) == 0  # it undoes unsynced commits
    before = database_of(member).read_bytes()
    for command in ("verify", "hashkv", "dump keys"):
        assert main([*command.split(), data]) == 0
    assert main(["backup", "--data-dir", data, "--backup-dir", str(tmp_path / "backup")]) == 0
    assert database_of(member).read_bytes() == before
    assert main(["defrag", "--data-dir", data]) == 0
    assert not is_migrated(member)


def test_a_snapshot_that_was_received_in_format_4_is_migrated(old, tmp_path):
    with forming(tmp_path, [old], FLAGS) as cluster:
        (first,) = cluster.members
        write(first, b"sent")
        first.wait_log("saved snapshot")
        first.restart()  # its log now begins after a snapshot
        second = cluster.announce(old, learner=True)
        assert not starts(second, "install_before_rename=kill")
        assert json.loads(first.wait_log("sent database snapshot"))["form"] == DIRECT_FORM
        first.stop()  # it cannot send another one
        first.program = second.program = process.kvorum()
        second.start(wait=False).wait_log("Recovering from snapshot backend")
        second.wait_log("migrated the database")
        first.start()
        second.wait_ready()
        with Client(second.endpoint) as client:
            assert client.get(b"key0", serializable=True) == b"sent"


@pytest.mark.slow
def test_too_little_space_is_named(old, tmp_path, mount):
    disk = mount(tmp_path / "disk", "-t", "tmpfs", "-o", "size=200M", "tmpfs")
    with closing(member_in(disk, "own")) as member:
        member.program = old
        write(member.start(), b"last")
        with Client(member.endpoint) as client:
            for number in range(10):
                client.put(b"large%d" % number, bytes(1_000_000))
        member.stop()
        neighbour = fill(disk, spare=5_000_000)
        member.program = process.kvorum()
        said = refusal(member)
        assert "No space left on device" in said
        assert "the database is unchanged" in said
        assert not is_migrated(member)
        neighbour.unlink()
        check_whole(member)


def test_a_malformed_record_gets_no_checksum(tmp_path):
    with closing(unpack(LAST_OF_FORMAT_4, "own", tmp_path)) as member:
        database = database_of(member)
        assert main(["status", str(member.data_dir)]) == 0  # it undoes unsynced commits
        database.write_bytes(database.read_bytes().replace(b"\x0a\x04key1", b"\x0a\x44key1"))
        assert not starts(member)
        assert f"the database {database} is damaged: the record" in member.log_tail()
        assert not is_migrated(member)
