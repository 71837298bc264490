"""The files of earlier releases open whole, and those of later releases are refused."""

import itertools
import shutil
from contextlib import closing

import lmdb
import pytest

from kvorum.storage.mvcc.file_format import FORMAT_KEY, FORMAT_VERSION
from kvorum.tools.utl.main import main
from tests.support import process
from tests.support.clients.load import Load
from tests.support.cluster import LOOSE, forming
from tests.system.operating.support import fingerprints, names, refusal, slow, starts
from tests.system.upgrades.old_releases import (
    FIRST_WITH_HASHES,
    FORMAT_1,
    FORMAT_2,
    FORMAT_3,
    FORMAT_4,
    FORMAT_5,
    LAST_OF_0_1,
    LAST_OF_FORMAT_4,
    LAST_RELEASE,
    LAST_THAT_FOLLOWS,
    LAYOUTS,
    RELEASE_0_2,
    RELEASE_0_3,
    read,
    release,
    unpack,
    write,
)

pytestmark = pytest.mark.long


def check_upgraded(member, value=b"last"):
    assert read(member) == value
    assert names(member.data_dir.parent) <= {"data", "log"}
    assert names(member.data_dir) == {"member"}
    saving = {"history.tmp", "peers.tmp", "revision-clock.tmp", "revision-times.tmp"}  # the member runs
    assert names(member.data_dir / "member") - saving <= {
        "etcd-original",
        "history",
        "identity",
        "lock",
        "peers",
        "revision-clock",
        "revision-times",
        "snap",
        "wal",
    }


def contents(*folders):
    """Return the fingerprints of databases, snapshots and segments, by their names."""
    found = {name.rpartition("/")[2]: mark for one in folders for name, mark in fingerprints(one).items()}
    return {name: mark for name, mark in found.items() if name.endswith(("db", ".snap", ".wal"))}


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize(
    "commit",
    [
        FORMAT_1,
        FORMAT_2,
        FORMAT_3,
        slow(FORMAT_4),
        LAST_OF_FORMAT_4,
        slow(FORMAT_5),
        slow(FIRST_WITH_HASHES),
        slow(LAST_THAT_FOLLOWS),
        slow(LAST_OF_0_1),
        slow(RELEASE_0_2),
        slow(RELEASE_0_3),
        LAST_RELEASE,
    ],
)
def test_the_files_of_a_release_open_whole(commit, layout, tmp_path):
    member = unpack(commit, layout, tmp_path)
    verify = ["verify", str(member.data_dir), *(flag for flag in member.flags if "wal-dir" in flag)]
    assert main(verify) == 0
    with member:
        check_upgraded(member)
    assert main(verify) == 0


@pytest.mark.parametrize(
    ("layout", "removed", "action"),
    [
        ("own", (), "kill"),
        ("taken-over-wal-dir", (), "kill"),
        ("taken-over", ("data/member",), "kill"),
        slow("taken-over", (), "kill"),
        slow("taken-over-wal-dir", ("data/member",), "kill"),
        slow("taken-over-wal-dir", ("log",), "kill"),
        slow("taken-over-wal-dir", ("data/member", "log"), "kill"),
        slow("taken-over-wal-dir", (), "enospc"),
    ],
)
def test_an_upgrade_can_end_at_every_step(layout, removed, action, tmp_path):
    for step in itertools.count(1):
        folder = tmp_path / str(step)
        with closing(unpack(FORMAT_2, layout, folder)) as member:
            for name in removed:
                shutil.rmtree(folder / name)
            of_etcd = {} if layout == "own" else contents(folder / "data/member", folder / "log")
            if starts(member, f"conversion_after_step={action}@{step}"):
                break
            check_upgraded(member.start())
            assert contents(folder / "data/member/etcd-original") == of_etcd
        shutil.rmtree(folder)
    assert step > 2


def test_an_upgrade_does_not_choose_between_two_histories(tmp_path):
    with closing(unpack(FORMAT_2, "taken-over", tmp_path)) as member:
        member.program = process.etcd()
        write(member.start(), b"other")
        member.stop()
        member.program = process.kvorum()
        assert "the two differ" in refusal(member)
        shutil.rmtree(member.data_dir / "member")
        check_upgraded(member.start())


def test_an_upgrade_needs_the_log_of_the_member(tmp_path):
    member = unpack(FORMAT_2, "taken-over-wal-dir", tmp_path / "one")
    other = unpack(FORMAT_1, "taken-over-wal-dir", tmp_path / "other")
    shutil.rmtree(member.data_dir / "member")
    own = member.flags
    for flags in (own[:-1], other.flags):
        member.flags = flags
        assert "check --wal-dir" in refusal(member).splitlines()[-1]
    member.flags = own
    with member, other:
        assert read(member) == read(other) == b"last"


def test_half_of_an_upgrade_is_not_served(tmp_path):
    with closing(unpack(FORMAT_2, "taken-over", tmp_path)) as member:
        assert not starts(member, "conversion_after_step=kill@5")
        shutil.rmtree(member.data_dir / "member.kvorum")
        assert "is incomplete" in refusal(member)


def test_a_newer_format_is_refused(kvorum, tmp_path, capsys):
    kvorum.stop()
    data, out = kvorum.data_dir, tmp_path / "out"
    database = data / "member/snap/db"
    with lmdb.open(str(database), subdir=False, max_dbs=32) as env, env.begin(write=True) as txn:
        before = txn.replace(FORMAT_KEY, b"%d" % (FORMAT_VERSION + 1), db=env.open_db(b"meta", txn))
    assert int(before) == FORMAT_VERSION
    files, reason = contents(data), f"has format {FORMAT_VERSION + 1}, but this release"
    assert reason in refusal(kvorum)
    for words in (
        *([*command.split(), data] for command in ("status", "verify", "hashkv", "dump keys", "dump wal")),
        ["defrag", "--data-dir", data],
        ["convert", "--to-etcd", "--data-dir", data],
        ["backup", "--data-dir", data, "--backup-dir", out],
        ["snapshot", "restore", database, "--skip-hash-check", "--data-dir", out],
    ):
        assert main(list(map(str, words))) == 1
        assert reason in capsys.readouterr().err
    assert contents(data) == files


def test_a_killed_member_goes_back_to_format_2_and_is_upgraded_again(tmp_path):
    """That release ignores the record of the last synced commit, which must not undo its writes."""
    with closing(unpack(FORMAT_3, "own", tmp_path / "member")) as member:
        member.program = release(LAST_OF_FORMAT_4)
        member.start().kill()
        (member.data_dir / "member/snap/db").rename(member.data_dir / "member/snap/kvorum.lmdb")
        member.program = release(FORMAT_2)
        write(member.start(), b"between")
        member.stop()
        member.program = process.kvorum()
        check_upgraded(member.start(), b"between")


def test_a_rolling_upgrade_under_load_and_the_way_back(tmp_path):
    old = release(LAST_RELEASE)
    with forming(tmp_path, [old] * 3, (*LOOSE, "--snapshot-count=50")) as cluster:
        write(cluster.members[0], b"before")
        with Load(cluster, 1, workers=2).running(0.02) as load:
            for program, member in itertools.product((process.kvorum(), old), cluster.members):
                member.stop()
                member.program = program
                member.start()
                load.wait_acknowledged(20)
        for member in cluster.members:
            cluster.forget(member)
        cluster.check_equal()
        load.check()
        assert [read(member) for member in cluster.members] == [b"before"] * 3


@pytest.mark.slow
@pytest.mark.parametrize("commit", [FORMAT_2, LAST_OF_FORMAT_4, RELEASE_0_2])
def test_the_members_of_an_older_release_are_upgraded_together(commit, tmp_path):
    with forming(tmp_path, [release(commit)] * 3, (*LOOSE, "--snapshot-count=10")) as cluster:
        write(cluster.members[0], b"before")
        for member in cluster.members:
            member.stop()
            member.program = process.kvorum()
            cluster.forget(member)
        cluster.restart_all()
        assert [read(member) for member in cluster.members] == [b"before"] * 3
        cluster.check_equal()
