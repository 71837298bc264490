"""Writes that the database has not committed yet count everywhere, and their loss from the log is noticed."""

import shutil
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import grpc
import pytest

from kvorum.config.sources import load
from kvorum.member.start.bootstrap import Bootstrap
from kvorum.server.checks.log_note import LogNote, read_note, write_note
from kvorum.storage import layout
from kvorum.storage.wal.expected import LogEnd
from kvorum.telemetry.logging import Logger
from tests.support import process
from tests.support.client import Client
from tests.support.cluster import forming
from tests.support.waiting import wait_until
from tests.system.faults.test_disk import refusal

pytestmark = pytest.mark.long

NEVER = "--backend-batch-interval=1h"
VALUE = bytes(range(1, 251)) * 400


def metric(member, name):
    with urllib.request.urlopen(f"http://127.0.0.1:{member.client_port}/metrics") as response:
        (line,) = [line for line in response.read().decode().splitlines() if line.startswith(f"{name} ")]
    return float(line.split()[1])


def test_a_lost_end_of_the_log_is_no_torn_write_although_the_database_lacks_it(start_member):
    member = start_member(process.kvorum(), flags=[NEVER])
    with Client(member.endpoint) as client:
        client.put(b"acknowledged", VALUE)
    database = str(layout.database_file(member.data_dir / "member/snap"))
    wait_until(lambda: read_note(database).least.offset > len(VALUE))
    member.kill()
    (segment,) = member.data_dir.glob("member/wal/*.wal")
    with segment.open("r+b") as file:
        file.seek(len(VALUE) // 2)
        file.write(bytes(2 * len(VALUE)))
    assert "that were synced are lost" in refusal(member)


def utl(*words):
    command = [str(Path(sys.executable).with_name("kvorumutl")), *map(str, words)]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("then", ["a start that ends before the replay", "a defragmentation"])
def test_a_database_without_its_separate_log_still_counts_as_crashed(then, start_member, tmp_path):
    member = start_member(process.kvorum(), flags=[NEVER, f"--wal-dir={tmp_path / 'log'}"])
    member.stop()
    member.start()
    with Client(member.endpoint) as client:
        client.put(b"acknowledged", b"only in the log")
    member.kill()
    if then == "a defragmentation":
        assert utl("defrag", f"--data-dir={member.data_dir}").returncode == 0
    else:
        log = Logger([])
        config = load([f"--data-dir={member.data_dir}", f"--wal-dir={tmp_path / 'log'}"], {}, log)
        Bootstrap(config, log, clock=time.monotonic).open().close()
    shutil.rmtree(tmp_path / "log")
    done = utl("snapshot", "status", member.data_dir / "member/snap/db")
    assert (done.returncode, "may lack its last writes" in done.stderr) == (1, True)
    places = f"--wal-dir={tmp_path / 'log'}", f"--out={tmp_path / 'a'}", f"--out-wal-dir={tmp_path / 'b'}"
    assert utl("repair", member.data_dir, *places, "--yes").returncode == 0


def test_an_orderly_stop_with_writes_that_are_only_in_the_log_counts_as_a_crash(tmp_path):
    """The member does not know whether they are committed, but another one may have acknowledged them."""

    def leave_a_write_in_the_log():
        cluster.heal()
        leader = cluster.wait_leader()
        next(member for member in cluster.members if member is not leader).pause()
        with cluster.fresh_client(leader, 1.0) as client, pytest.raises(grpc.RpcError):
            client.put(b"key", VALUE)
        leader.stop()
        segments = leader.data_dir.glob("member/wal/*.wal")
        return leader if any(VALUE in segment.read_bytes() for segment in segments) else None

    with forming(tmp_path, [process.kvorum()] * 2) as cluster:
        member = wait_until(leave_a_write_in_the_log, "a proposal before the leader steps down", 120)
    shutil.rmtree(member.data_dir / "member/wal")
    done = utl("snapshot", "status", member.data_dir / "member/snap/db")
    assert (done.returncode, "may lack its last writes" in done.stderr) == (1, True)
    assert "kvorumutl backup --wal-dir" in done.stderr


def test_the_databases_of_a_quiet_cluster_need_no_log_after_an_orderly_stop(tmp_path):
    with forming(tmp_path, [process.kvorum()] * 3, [NEVER]) as cluster:
        leader = cluster.wait_leader()
        cluster.client(leader).put(b"key", b"value")
        for member in cluster.members:
            assert cluster.client(member).get(b"key") == b"value"
        for member in sorted(cluster.members, key=lambda member: member is not leader):
            member.stop()  # a new leader adds an empty entry, which the others may not apply any more
            shutil.rmtree(member.data_dir / "member/wal")
            assert utl("snapshot", "status", member.data_dir / "member/snap/db").returncode == 0


@pytest.mark.parametrize("has_old_log", [False, True])
def test_verify_asks_for_the_separate_log_before_it_advises_a_repair(has_old_log, start_member, tmp_path):
    member = start_member(process.kvorum(), flags=[f"--wal-dir={tmp_path / 'log'}"])
    if has_old_log:
        member.stop()
        shutil.copytree(tmp_path / "log", member.data_dir / "member/wal")
        member.start()
    member.stop()
    done = utl("verify", member.data_dir)
    assert (done.returncode, "check --wal-dir" in done.stderr) == (1, True)


def test_a_new_end_from_an_earlier_release_replaces_that_of_a_running_member(tmp_path):
    """Its repair writes a new log, and changes only the fields and the CRC that it knows."""
    database, repaired = tmp_path / "db", tmp_path / "repaired"
    with database.open("wb") as file:
        write_note(file.fileno(), LogNote("wal", LogEnd(b"member", 3, 800), is_final=False))
    assert (read_note(str(database)).least, read_note(str(database)).end) == ((b"member", 3, 800), LogEnd())
    with repaired.open("wb") as file:
        write_note(file.fileno(), LogNote("wal", LogEnd(b"member", 0, 64)))
    repaired.write_bytes(repaired.read_bytes()[:-4] + database.read_bytes()[-4:])
    assert read_note(str(repaired)) == LogNote("wal", LogEnd(b"member", 0, 64), is_final=True)


def test_sizes_and_the_quota_count_writes_before_their_commit(start_member):
    member = start_member(process.kvorum(), flags=[NEVER, f"--quota-backend-bytes={20 * len(VALUE)}"])
    commits = metric(member, "etcd_disk_backend_commit_duration_seconds_count")
    with Client(member.endpoint) as client:
        for number in range(10):
            client.put(b"%d" % number, VALUE)
        assert client.status().dbSize >= client.status().dbSizeInUse > 10 * len(VALUE)
        assert metric(member, "etcd_mvcc_db_total_size_in_bytes") > 10 * len(VALUE)

        def is_refused():
            try:
                client.put(b"more", VALUE)
            except Exception as error:
                return "database space exceeded" in str(error)

        wait_until(is_refused)
        assert client.status().dbSizeInUse < 80 * len(VALUE), "before the size of the changes forces a commit"
    assert metric(member, "etcd_disk_backend_commit_duration_seconds_count") <= commits + 1
