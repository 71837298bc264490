"""A few damage trials, and the remedies for files that are gone."""

import os
import re
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from kvorum.storage.mvcc.lmdb.files import FileIdentity
from tests.support import process
from tests.support.client import Client
from tests.support.process import Member
from tests.system.faults.damage.sample import Session, save_backup
from tests.system.faults.damage.trial import utl
from tests.tools.utl.repair.conftest import database_of

pytestmark = pytest.mark.long

HERE = Path(__file__).parent


@pytest.mark.slow
def test_a_few_trials():
    paths = filter(None, (str(HERE / "short_log"), os.environ.get("PYTHONPATH")))
    command = [sys.executable, "-m", "tests.system.faults.damage", "--trials=12"]
    env = os.environ | {"PYTHONPATH": os.pathsep.join(paths)}
    done = subprocess.run(command, cwd=HERE.parents[3], env=env, capture_output=True, text=True)
    assert "12 trials, 0 failed" in done.stdout, done.stdout + done.stderr


@pytest.fixture
def member(tmp_path):
    with Member(process.kvorum(), tmp_path / "data", flags=["--snapshot-count=3"]) as one:
        with Client(one.endpoint) as client:
            for _ in range(5):
                client.put(b"colour", b"green")
        one.wait_log("saved snapshot")
        yield one


def colour(member):
    with Client(member.endpoint) as client:
        return client.get(b"colour")


def backup(member):
    with closing(Session(member)) as session:
        return save_backup(session, member.data_dir.with_name("backup"))


def test_a_member_does_not_start_empty_beside_its_snap_files(member, tmp_path):
    root, saved = member.data_dir, backup(member)
    member.stop()
    database_of(root).unlink()
    shutil.rmtree(root / "member/wal")
    for flags in (["--auto-join"], ["--auto-repair"], ["--force-new-cluster"], []):
        member.flags = flags
        said = member.start(wait=False).wait_log(".snap files show that the member had data")
        assert member.wait_exit() == 1, flags
        assert not database_of(root).exists()
    advice = utl("repair", root, "--out", tmp_path / "out")[2]
    assert "Procedure restore-backup" in advice
    assert "--skip-hash-check" not in advice

    shutil.rmtree(re.search(r"delete (\S+) to start empty", said)[1])
    assert colour(member.start()) is None
    member.stop()
    shutil.rmtree(root)
    assert utl("snapshot", "restore", saved, "--data-dir", root)[0] == 0
    assert colour(member.start()) == b"green"


def test_a_backup_names_a_deleted_file_and_what_saves_the_keys(member, tmp_path):
    database = database_of(member.data_dir)
    database.with_name("db-lock").unlink()
    backup(member)  # a small one needs no other process, and so no lock file
    with pytest.raises(FileNotFoundError, match="db-lock was deleted: restart the member"):
        FileIdentity.of(str(database))
    backup(member.restart())

    database.unlink()
    said = utl("backup", "--data-dir", member.data_dir, "--backup-dir", tmp_path / "copy")[2]
    assert "`kvorumctl snapshot save --allow-stale` BEFORE" in said
    backup(member)


def test_a_member_starts_without_a_snap_file_that_verify_says_to_move_away(member):
    member.stop()
    saved = [one["snapshot-index"] for one in member.log_records() if one["msg"] == "saved snapshot to disk"]
    (newest,) = member.data_dir.glob(f"member/snap/*-{max(saved):016x}.snap")
    for unnamed in [path for path in newest.parent.glob("*.snap") if path > newest]:
        unnamed.unlink()  # the stop came before the log got its marker
    newest.write_bytes(b"junk")
    assert "move the file away" in "".join(utl("verify", member.data_dir)[1:])
    newest.unlink()
    assert "start the member, which" in "".join(utl("verify", member.data_dir)[1:])
    assert colour(member.start()) == b"green"
