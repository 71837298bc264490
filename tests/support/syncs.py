"""Counts the syncs of programs with strace, which also sees those of LMDB, threads and child processes."""

import re
from pathlib import Path

from tests.support import peers

_SYNCS = ("fsync", "fdatasync", "msync", "sync_file_range", "syncfs", "io_submit", "pwritev2")
"""Kvorum calls ``io_submit`` only for a sync, and ``pwritev2`` only for a write that includes its sync."""
_WRITES = ("write", "writev", "pwrite64", "pwritev")


class SyncTrace:
    """The system calls of the programs that are started with ``prefix`` before their command."""

    def __init__(self, path: Path) -> None:
        self._path = path
        calls = ",".join(("openat", *_SYNCS, *_WRITES))
        # -D keeps the program's process ID, -y names the files, and -z prints each call on a single line.
        options = "-D", "-f", "-y", "-z", "-qq", "-s0", "-A", "--seccomp-bpf"
        self.prefix = peers.program("strace"), *options, f"--trace={calls}", f"--output={path}"
        path.touch()

    def count(self) -> int:
        """Return the number of syncs so far, including writes to files with O_DSYNC or O_SYNC."""
        count, is_synchronous = 0, {}
        for call, rest in re.findall(r"^\d+ +(\w+)\((.*)", self._path.read_text(), re.MULTILINE):
            if call == "openat":
                is_synchronous[rest.rpartition(" = ")[2]] = bool(re.search(r"\bO_D?SYNC\b", rest))
            elif call in _SYNCS or is_synchronous.get(rest.partition(", ")[0]):
                count += 1
        return count
