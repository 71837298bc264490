"""Each failpoint of the log and the snapshots is reached, and a power cut there loses no saved entry."""

import random

import pytest

from kvorum.raft.types import Snapshot, SnapshotMetadata
from kvorum.runtime import failpoint
from kvorum.storage.snapshot.snap_file import Snapshotter
from kvorum.storage.wal.memdisk import MemoryDisk
from kvorum.storage.wal.segments import purge
from tests.storage.wal.logs import CONF_STATE, create, fill, last_path, record_ends, reopen


def use_files(disk, saved):
    """Create a log, cut a segment, repair a torn record, and save and purge snapshots."""
    wal = create(disk, segment_bytes=2048)
    for _ in range(4):
        saved += fill(wal, 1, size=400, first=len(saved) + 1)
    wal.close()
    content = disk.content(last_path(disk))
    disk.set_content(last_path(disk), content[: record_ends(content)[-1]] + b"\x10")
    reopen(disk).wal.close()
    disk.make_dirs("/data/snap")
    for index in (1, 2):
        Snapshotter("/data/snap", disk=disk).save(Snapshot(b"tree", SnapshotMetadata(CONF_STATE, index, 2)))
    purge("/data/snap", ".snap", 1, disk)


@pytest.mark.parametrize(
    "name", sorted(one for one in failpoint.NAMES if one.startswith(("wal_", "snap_", "purge_")))
)
def test_saved_entries_survive_a_power_cut_at(name, request):
    disk, saved = MemoryDisk(), []
    request.addfinalizer(lambda: failpoint.configure(""))
    failpoint.configure(f"{name}=panic*1")
    with pytest.raises(failpoint.FailpointPanicError):
        use_files(disk, saved)
    for seed in range(5 if saved else 0):
        assert reopen(disk.crash(random.Random(seed))).entries[: len(saved)] == saved
