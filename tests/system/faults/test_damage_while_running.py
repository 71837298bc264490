"""A database that is damaged under the memory map gives a message. Other crashes do not blame it."""

import asyncio
import os
import re
import signal
from contextlib import closing
from pathlib import Path

import grpc
import pytest

from kvorum import embed
from kvorum.runtime.helpers import process
from kvorum.runtime.helpers.child import DATABASE_DAMAGED
from kvorum.server.checks.log_note import read_note
from kvorum.server.crashes import explained
from kvorum.storage.damage import REMEDY
from kvorum.storage.mvcc.lmdb.files import FileIdentity
from kvorum.storage.mvcc.revision import revision
from kvorum.storage.mvcc.store import Store
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

PAGE = 4096
LARGE = b"L" * 1_000_000


def fill(member: Member, client: Client) -> Path:
    client.put(b"large", LARGE)
    client.compact(2, physical=True)  # this commits
    return member.data_dir / "member/snap/db"


def test_a_truncation_ends_the_member_and_its_next_start_says_why(kvorum: Member, connect) -> None:
    client = connect(kvorum)
    database = fill(kvorum, client)
    os.truncate(database, 100 * PAGE)
    with pytest.raises(grpc.RpcError):
        client.get(b"large")
    assert kvorum.wait_exit() == -signal.SIGBUS, kvorum.log_tail()
    assert any("Fatal Python error: Bus error" in text for text in kvorum.log_lines)
    assert kvorum.start(wait=False).wait_exit() == 1
    (line,) = [record for record in kvorum.log_records() if record["level"] == "fatal"]
    assert line["error"].startswith(f"the database {database} is damaged: it is truncated")
    assert line["error"].endswith(REMEDY)


def test_a_member_whose_database_is_emptied_under_it_returns_with_its_log(kvorum: Member, connect) -> None:
    client = connect(kvorum)
    database = fill(kvorum, client)
    # A later note would leave a file that is damaged instead of empty.
    with next(kvorum.data_dir.glob("member/wal/*.wal")).open("rb") as log:
        wait_until(lambda: not any(os.pread(log.fileno(), PAGE, read_note(str(database)).least.offset)))
    os.truncate(database, 0)
    with pytest.raises(grpc.RpcError):
        client.get(b"large")
    assert kvorum.wait_exit() != 0
    assert connect(kvorum.start()).get(b"large") == LARGE


def test_the_program_of_an_embedded_member_learns_of_the_truncation(tmp_path: Path) -> None:
    member = embed.Member(data_dir=tmp_path / "data")
    with closing(member.start()), Client(member.endpoint.removeprefix("http://")) as client:
        client.put(b"large", LARGE)
        client.compact(2, physical=True)
        os.truncate(tmp_path / "data/member/snap/db", 100 * PAGE)
        with pytest.raises(grpc.RpcError):
            client.get(b"large")
        assert "is damaged: it is truncated" in str(member.wait_failure())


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
def test_a_truncation_explains_the_crash_of_a_helper(tmp_path: Path, helper: str) -> None:
    database = str(tmp_path / "db")
    with closing(Store.open(database, clock=lambda: 0.0)) as store, store.write() as txn:
        txn.put(b"large", LARGE)
    os.truncate(database, 100 * PAGE)
    file = [database, str(1 << 30), *map(str, FileIdentity.of(database))]
    arguments = [*file, f"{database}.copy"] if helper == "compact_copy" else ["none", *file]
    done = asyncio.run(process.run(f"kvorum.storage.snapshot.{helper}", arguments))
    done = asyncio.run(explained(done, database))
    assert done.code == DATABASE_DAMAGED
    assert done.error.startswith(f"the database {database} is damaged: it is truncated")


@pytest.mark.parametrize("number", [signal.SIGSEGV, signal.SIGABRT])
def test_a_crash_blames_only_a_damaged_database(tmp_path: Path, number: signal.Signals) -> None:
    database = str(tmp_path / "db")
    Store.open(database, clock=lambda: 0.0).close()
    crashed, killed = (process.ProcessResult(-one, b"", b"", "ended") for one in (number, signal.SIGKILL))
    assert asyncio.run(explained(crashed, database)) == crashed
    os.truncate(database, 2 * PAGE)
    assert asyncio.run(explained(crashed, database)).code == DATABASE_DAMAGED
    assert asyncio.run(explained(killed, database)) == killed
