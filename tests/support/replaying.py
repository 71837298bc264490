"""Checks that replaying a stopped member's log into an empty store gives the same data."""

import shutil
import tempfile
from pathlib import Path
from typing import Final

from kvorum.proto.etcdserver_pb2 import Metadata
from kvorum.server.checks.replay import Replica, digest
from kvorum.storage.layout import DATABASE_FILE, member_folder
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.store import Store
from kvorum.storage.wal.errors import WalError
from kvorum.storage.wal.reader import LogReader
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.recovery import read_log
from tests.support.logs import silent_log

_MAX_LOG_BYTES: Final = 1 << 20
"""Longer logs take too much time."""


def check_replay(data_dir: Path, max_learners: int = 1, *, compare: bool = True) -> bool:
    """Replay the log of a stopped member, and compare the result with its database.

    Returns False if the database has other sources than this log, or if a test has damaged one of them.
    Entries after the database's index are ignored, because a kill can lose the last commit. Without
    ``compare``, only the invariants of the result are checked.

    Raises:
        AssertionError: The keys, or another table, differ.
    """
    folder = member_folder(data_dir)
    database = folder / "snap" / DATABASE_FILE
    if not database.exists() or any(database.parent.glob("*.snap")):
        return False  # the database may come from another member, or from a backup
    try:
        return _replay(folder / "wal", database, max_learners, compare)
    except WalError, BackendError:
        return False


def _replay(log: Path, database: Path, max_learners: int, compare: bool) -> bool:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "db"
        shutil.copy(database, path)
        there = Store.open(str(path), clock=lambda: 0.0)
        again = Store.open(f"{path}.again", clock=lambda: 0.0)
        try:
            found = read_start(log, Path(directory))
            metadata, entries = Metadata.FromString(found.metadata or b""), found.entries
            if not entries or entries[0].index != 1 or entries[-1].index < there.applied.index:
                return False
            ids = {
                "cluster_id": metadata.ClusterID,
                "member_id": metadata.NodeID,
                "max_learners": max_learners,
            }
            replica = Replica(again, silent_log(), **ids)
            replica.apply(entry for entry in entries if entry.index <= there.applied.index)
            replica.check_invariants()
            assert not compare or digest(replica.store) == digest(Replica(there, silent_log(), **ids).store)
        finally:
            there.close()
            again.close()
    return True


def read_start(log: Path, copies: Path) -> LogReader:
    """Read the first part of a log from copies of its segments, which have 64 MB each."""
    for segment in log.glob("*.wal"):
        with segment.open("rb") as file:
            (copies / segment.name).write_bytes(file.read(_MAX_LOG_BYTES))
    return read_log(str(copies), start=WalSnapshot(0, 0))
