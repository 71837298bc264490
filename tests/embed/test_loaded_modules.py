"""The caller loads no part of a member. lmdb would turn on the GIL of a free-threaded Python."""

import subprocess
import sys

import pytest

PROGRAM = """
import os, signal, sys
import kvorum.testing.shared
from kvorum.embed import Member

with Member(data_dir="kept") as member:
    member.client().put("greeting", "hello")
    Member(data_dir="kept").close()
    member.restart().slow_disk(0)
    member.pause()
    os.truncate("kept/member/snap/db", 4096)
    os.kill(member.pid, signal.SIGBUS)
    os.kill(member.pid, signal.SIGCONT)
    assert "is damaged" in str(member.wait_failure(60))
print(*sys.modules)
"""
PARTS = ("api", "cluster", "config", "features", "raft", "server", "state", "storage.mvcc", "storage.wal")


@pytest.mark.long
def test_the_caller_loads_no_part_of_a_member(tmp_path):
    loaded = subprocess.check_output([sys.executable, "-c", PROGRAM], cwd=tmp_path, text=True, timeout=120)
    assert not {"lmdb", "crc32c", "bcrypt", *(f"kvorum.{part}" for part in PARTS)} & {*loaded.split()}
