"""Durability on systems that differ from Linux with a local disk."""

import errno
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

import kvorum
from kvorum.member.start.directories import warn_if_on_nfs
from kvorum.telemetry.log_outputs import FdOutput
from kvorum.telemetry.logging import Logger

_GVISOR = """
import os, sys
def refuse(*_):
    print("refused")
    raise OSError(int(sys.argv[1]), "")
os.RWF_DSYNC, os.pwritev, os.fdatasync = 2, refuse, lambda _: print("synced")
import fcntl
vars(fcntl).pop("F_FULLFSYNC", None)
from kvorum.storage.wal.disk import OsDisk
disk = OsDisk()
handle = disk.open("file", write=True, create=True)
try:
    disk.write_durable(handle, b"a", 0)
    disk.write_durable(handle, b"b", 1)
    print(open("file").read())
except OSError:
    print("failed")
"""
_MACOS = """
import fcntl, os
fcntl.F_FULLFSYNC = 51
fcntl.fcntl = lambda handle, command: print(command, os.path.samestat(os.fstat(handle), os.stat("db")))
from kvorum.storage.mvcc.backend import Backend
Backend("db", clock=float).commit()
"""


def printed(code, folder, *arguments):
    return subprocess.check_output([sys.executable, "-c", code, *arguments], cwd=folder, text=True).split()


@pytest.mark.parametrize(
    ("error", "expected"), [(errno.EOPNOTSUPP, "refused synced synced ab"), (errno.EIO, "refused failed")]
)
def test_a_write_is_repeated_only_if_the_system_lacks_rwf_dsync(error, expected, tmp_path):
    assert printed(_GVISOR, tmp_path, str(error)) == expected.split()


def test_a_commit_empties_the_cache_of_the_drive_on_macos(tmp_path):
    assert printed(_MACOS, tmp_path) == ["51", "True"]


def test_one_module_syncs_files():
    sources = Path(kvorum.__file__).parent.rglob("*.py")
    assert [one.name for one in sources if re.search(r"os\.f(data)?sync", one.read_text())] == [
        "file_sync.py"
    ]


@pytest.mark.parametrize(("kind", "warns"), [("nfs", True), ("nfs4", True), ("ext4", False), (None, False)])
def test_nfs_gets_a_warning(kind, warns, tmp_path, capfd):
    device, mounts = tmp_path.stat().st_dev, tmp_path / "mountinfo"
    if kind:
        own = f"31 1 {os.major(device)}:{os.minor(device)} / /data rw shared:1 - {kind} host:/data rw"
        mounts.write_text(f"30 1 0:99999 / /other rw - nfs4 host:/other rw\n{own}\n")
    warn_if_on_nfs(tmp_path / "new", Logger([FdOutput(2)]), mounts)
    assert ("on NFS" in capfd.readouterr().err) == warns
