"""What the log and the .snap files report to an operator: messages, durations and sizes."""

import asyncio
import errno
import logging
import os
from contextlib import closing
from itertools import count

import pytest

from kvorum.features.scrub.log_files import LogFiles, check_log
from kvorum.raft.types import ConfState, Entry, HardState, Snapshot, SnapshotMetadata
from kvorum.storage.snapshot.snap_file import Snapshotter, snap_name
from kvorum.storage.wal.errors import SnapshotNotFoundError, TornTailError, WalError, WalExistsError
from kvorum.storage.wal.expected import SEAL_BYTES
from kvorum.storage.wal.memdisk import MemoryDisk
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.recovery import read_log, recover, repair, verify
from kvorum.storage.wal.segments import purge, segment_name
from kvorum.storage.wal.wal import Wal
from kvorum.storage.wal.writer import WalWriter

FIRST, SECOND = (f"/wal/{segment_name(*numbers)}" for numbers in ((0, 0), (1, 2)))
SLOW = "slow fdatasync", {"took": "2.000s", "expected-duration": "1s"}
SNAPSHOT = Snapshot(data=b"tree", metadata=SnapshotMetadata(index=7, term=2, conf_state=ConfState((1,))))
SNAP = f"/snap/{snap_name(2, 7)}"
EIO = str(OSError(errno.EIO, os.strerror(errno.EIO)))


@pytest.fixture
def logged(caplog):
    """Give a function that takes the messages so far, each with its fields."""
    caplog.set_level(logging.INFO, "kvorum.storage")
    usual = {*vars(logging.makeLogRecord({})), "message", "asctime"}

    def take():
        records = [vars(one) for one in caplog.records if one.name.startswith("kvorum.storage")]
        caplog.clear()
        return [(one["msg"].split(":")[0], {key: one[key] for key in one.keys() - usual}) for one in records]

    return take


@pytest.fixture
def disk():
    return MemoryDisk()


@pytest.fixture
def wal(disk):
    with closing(Wal.create("/wal", b"member", disk=disk, segment_bytes=4096, clock=float)) as wal:
        yield wal


def batch(wal, size=1):
    return wal.prepare(HardState(1, 1, 0), [Entry(1, wal._last_index + 1, data=b"x" * size)])


def test_a_cut_and_a_purge_name_their_segments_and_all_bytes_are_counted(disk, wal, logged):
    wal.flush(batch(wal, 4096))
    wal.write_unsynced(batch(wal))
    end = wal.close()
    assert end == (b"member", 1, read_log("/wal", disk=disk).offset)
    assert wal.bytes_written == len(disk.content(FIRST)) - SEAL_BYTES + end.offset
    assert purge("/wal", ".wal", 1, disk) == [FIRST]
    assert logged() == [("created a new WAL segment", {"path": SECOND}), ("purged", {"path": FIRST})]


def test_a_repair_names_the_cut_and_keeps_the_original(disk, wal, logged):
    wal.flush(last := batch(wal, 2000))
    wal.close()
    disk.set_content(FIRST, torn := disk.content(FIRST)[:1024].ljust(4096, b"\0"))
    disk.set_content(f"{FIRST}.broken", b"older copy" * 1000)
    place = {"path": FIRST, "offset": last.offset}
    read_log("/wal", disk=disk)
    recover("/wal", WalSnapshot(), disk=disk, segment_bytes=4096).wal.close()
    assert logged() == [
        ("the log ends in a torn record", place),
        ("repairing", place),
        ("cutting off the incomplete end of the log", place),
        ("repaired", {**place, "original": f"{FIRST}.broken", "error": "unexpected EOF"}),
    ]
    assert (disk.content(f"{FIRST}.broken"), disk.is_dirty(f"{FIRST}.broken")) == (torn, False)


def test_data_after_the_end_is_removed_with_a_warning(disk, wal, logged):
    end, good = wal.close(), disk.content(FIRST)
    disk.set_content(FIRST, good[:-1] + b"x")
    recover("/wal", WalSnapshot(), disk=disk, segment_bytes=4096).wal.close()
    assert [fields for _, fields in logged()] == [{"path": FIRST, "offset": end.offset}]
    assert disk.content(FIRST) == good


def test_a_repair_that_cannot_be_made_changes_nothing(disk, wal):
    wal.flush(batch(wal, 4096))
    wal.close()
    before, disk.capacity_bytes = (disk.list("/wal"), disk.content(SECOND)), 0
    with pytest.raises(WalError, match=f"{FIRST} is torn but not the last"):
        repair("/wal", TornTailError(FIRST, 8), disk=disk)
    with pytest.raises(OSError, match=f"{errno.ENOSPC}. No space.*{SECOND}.broken"):
        repair("/wal", TornTailError(SECOND, 8), disk=disk)
    assert (disk.list("/wal"), disk.content(SECOND)) == before


def test_errors_name_the_directory_or_the_file(disk, wal):
    with pytest.raises(WalExistsError, match="in /wal already"):
        Wal.create("/wal/", b"", disk=disk)
    with pytest.raises(SnapshotNotFoundError, match=r"\(index 7, term 2\) in /wal"):
        verify("/wal", WalSnapshot(7, 2), disk=disk)
    with pytest.raises(SnapshotNotFoundError, match=r"\(index 7, term 2\) in /wal"):
        Wal.open_for_read("/wal", WalSnapshot(7, 2), disk=disk).read_all()
    with pytest.raises(OSError, match=f"{FIRST}.tmp"):
        Wal.create("/wal", b"", disk=MemoryDisk(capacity_bytes=0))
    disk.fail_at = 0
    with pytest.raises(OSError, match=FIRST):
        wal.write_unsynced(batch(wal))
    with pytest.raises(WalError, match=f"earlier failure.*{FIRST}"):
        batch(wal)


@pytest.mark.parametrize("seconds", [1.0, 2.0])
def test_only_a_sync_of_over_a_second_is_slow(disk, wal, logged, seconds):
    wal.close()
    clock = count(10.0, seconds).__next__
    with closing(recover("/wal", WalSnapshot(), disk=disk, segment_bytes=4096, clock=clock).wal) as again:
        assert again.flush(batch(again)) == seconds
    assert logged() == [SLOW] * (seconds > 1)


async def submitted(wal):
    """Return the result of a batch, during which the writer's clock advances by two seconds."""
    loop, now = asyncio.get_running_loop(), [10.0]
    done = loop.create_future()
    with closing(WalWriter(wal, loop, clock=lambda: now[0])) as writer:
        writer.submit(batch(wal), lambda *result: done.set_result(result))
        now[0] += 2
        stalled = writer.stalled_seconds()
        await done
        assert (stalled, writer.stalled_seconds(), writer.submitted_at) == (2, 0, 0)
    return done.result()


def test_the_writer_reports_a_slow_sync(tmp_path, logged):
    with closing(Wal.create(str(tmp_path), b"m", segment_bytes=4096, clock=count(0.0, 2).__next__)) as wal:
        assert asyncio.run(submitted(wal)) == (None, 2)
    assert SLOW in logged()


def test_the_writer_continues_without_space_for_the_next_segment(disk, wal, logged):
    disk.capacity_bytes = 0
    assert asyncio.run(submitted(wal)) == (None, 0)
    error = str(OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)))
    assert ("failed to preallocate space when creating a new WAL", {"error": error}) in logged()


def test_a_save_reports_its_durations_or_its_failure(disk, logged):
    files = Snapshotter("/snap", disk=disk, clock=iter([10, 11, 15, 20, 20]).__next__)
    assert files.save(SNAPSHOT) == (1, 4, 5)
    disk.capacity_bytes = 0
    with pytest.raises(OSError, match="No space"):
        files.save(SNAPSHOT)
    assert logged() == [("failed to write a snap file", {"path": SNAP})]
    assert disk.list("/snap") == [snap_name(2, 7)]


def test_a_damaged_snap_file_is_skipped_even_if_it_cannot_be_renamed(disk, logged):
    disk.set_content(SNAP, b"")
    unread = "failed to read a snap file", {"path": SNAP, "error": f"snap: {SNAP} is empty"}
    for fail_at, message, fields in (
        (3, "failed to rename a broken snap file", {"error": EIO}),
        (-1, "renamed to a broken snap file", {"broken-path": f"{SNAP}.broken"}),
    ):
        disk.fail_at = fail_at
        assert Snapshotter("/snap", disk=disk).load_newest() is None
        assert logged() == [unread, (message, {"path": SNAP, **fields})]


def test_a_scrub_lists_its_files_and_pauses_between_slices(disk, wal):
    files, pauses = LogFiles("/wal", "/snap", FIRST, 1000), count()
    wal.flush(wal.prepare(HardState(1, 1, 0), [Entry(1, index) for index in range(1, 1001)]))
    Snapshotter("/snap", disk=disk).save(SNAPSHOT)
    assert check_log(files, disk, pauses.__next__) == ([*wal.segment_paths(), SNAP], [])
    assert next(pauses) == 2
    assert "with entry 1000, although" in check_log(files._replace(durable_index=1001), disk).faults[0]
    assert check_log(files, MemoryDisk()).faults == [f"the log segment {FIRST} is missing"]
