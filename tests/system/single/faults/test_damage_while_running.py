"""A database that is damaged under the memory map gives a message. Other crashes do not blame it."""

import asyncio
import os
import re
import signal
import subprocess
import sys
from contextlib import closing
from functools import partial
from pathlib import Path

import grpc
import pytest

from kvorum.runtime.helpers import process
from kvorum.runtime.helpers.child import DATABASE_DAMAGED
from kvorum.storage.damage import REMEDY
from kvorum.storage.mvcc.lmdb.files import FileIdentity
from kvorum.storage.mvcc.revision import revision
from kvorum.storage.mvcc.store import Store
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member

pytestmark = pytest.mark.long

PAGE = 4096
LARGE = b"L" * 1_000_000


def fill(member: Member, client: Client) -> Path:
    client.put(b"large", LARGE)
    client.compact(2, physical=True)  # this commits
    return member.data_dir / "member/snap/db"


@pytest.mark.parametrize("pages", [0, 100])
def test_a_truncation_ends_the_member_with_one_line(kvorum: Member, connect, pages: int) -> None:
    client = connect(kvorum)
    database = fill(kvorum, client)
    os.truncate(database, pages * PAGE)
    with pytest.raises(grpc.RpcError):
        client.get(b"large")
    assert kvorum.wait_exit() == 1, kvorum.log_tail()
    (line,) = [record for record in kvorum.log_records() if record["level"] == "fatal"]
    assert line["error"].startswith(f"the database {database} is damaged: ")
    assert line["error"].endswith(REMEDY)
    assert not any("Current thread" in text for text in kvorum.log_lines)
    if pages:  # an empty file is rebuilt from the log, which is still complete
        kvorum.start(wait=False)
        assert kvorum.wait_exit() == 1
        assert f"the database {database} is damaged: it is truncated" in kvorum.log_tail(1)


def test_a_defragmentation_reports_a_damaged_page(kvorum: Member, connect) -> None:
    database = fill(kvorum, connect(kvorum))
    with database.open("r+b") as file:  # only the first page of the value knows its length
        file.seek(file.read().index(LARGE) // PAGE * PAGE)
        file.write(b"\xff" * PAGE)
    assert Etcdctl(kvorum.endpoint).run("defrag", check=False).status != 0
    kvorum.wait_log(f"the database {database} is damaged")


def test_a_backup_reports_a_bad_page_and_the_member_continues(kvorum: Member, connect, tmp_path) -> None:
    client = connect(kvorum)
    database = fill(kvorum, client)
    client.put(b"later", b"")  # the member itself reads the newest change, to record its time
    client.compact(3, physical=True)
    with database.open("r+b") as file:  # a node has the size of its value, its flags, and the key's size
        for node in re.finditer(re.escape(b"\1\0\x0c\0" + revision(2, 0)), file.read()):  # also in old pages
            file.seek(node.start() - 4)
            file.write((1 << 28).to_bytes(4, "little"))  # LMDB would read beyond the end of the file
    assert Etcdctl(kvorum.endpoint).run("snapshot", "save", str(tmp_path / "b"), check=False).status != 0
    kvorum.wait_log(f"the database {database} is damaged")
    assert client.status().version


@pytest.mark.parametrize("helper", ["export_records", "compact_copy"])
def test_a_helper_reports_a_truncation_under_its_map(tmp_path: Path, helper: str) -> None:
    database = str(tmp_path / "db")
    with closing(Store.open(database, clock=lambda: 0.0)) as store, store.write() as txn:
        txn.put(b"large", LARGE)
    os.truncate(database, 100 * PAGE)
    file = [database, str(1 << 30), *map(str, FileIdentity.of(database))]
    arguments = [*file, f"{database}.copy"] if helper == "compact_copy" else ["none", *file]
    done = asyncio.run(process.run(f"kvorum.storage.snapshot.{helper}", arguments))
    assert done.code == DATABASE_DAMAGED
    assert done.error.startswith(f"the database {database} is damaged: it is truncated")


PROGRAM = """
import ctypes, faulthandler, os, sys, threading
from kvorum.storage.mvcc.lmdb.crash import explain_crashes
from kvorum.runtime.helpers.child import end_as_damaged
faulthandler.enable()
explain_crashes(sys.argv[1], end_as_damaged)
threading.Thread(target=lambda: eval(sys.argv[2])).start()
"""


@pytest.mark.parametrize(
    ("crash", "number"), [("ctypes.string_at(8)", signal.SIGSEGV), ("os.abort()", signal.SIGABRT)]
)
def test_a_crash_blames_only_a_damaged_database(tmp_path: Path, crash: str, number: signal.Signals) -> None:
    database = tmp_path / "db"
    Store.open(str(database), clock=lambda: 0.0).close()
    command = [sys.executable, "-c", PROGRAM, database, crash]
    run = partial(subprocess.run, command, capture_output=True, text=True, cwd=tmp_path)
    done = run()
    assert (done.returncode, "damaged" in done.stderr, "Current thread" in done.stderr) == (
        -number,
        False,
        True,
    )
    os.truncate(database, 2 * PAGE)
    done = run()
    assert done.returncode == DATABASE_DAMAGED
    assert done.stderr.startswith(f"the database {database} is damaged: it is truncated")
