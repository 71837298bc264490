"""The scrubber's check of the log finds damage in every segment, and none in a log that is being written."""

import os
import threading
from pathlib import Path

import pytest

from kvorum.features.scrub.log_files import LogFiles, check_log
from kvorum.raft.types import ENTRY_NORMAL, ConfState, Entry, HardState, Snapshot, SnapshotMetadata
from kvorum.runtime.system.uncached_reads import find_bad_block
from kvorum.storage.snapshot.snap_file import Snapshotter
from kvorum.storage.wal import segments
from kvorum.storage.wal.disk import OsDisk
from kvorum.storage.wal.wal import Wal


class Log:
    """An open log with segments of about ten entries."""

    def __init__(self, directory: Path):
        self.directory = directory
        disk = OsDisk(synced=False)
        self.wal = Wal.create(str(directory), b"member", disk=disk, segment_bytes=8192, unsafe_no_fsync=True)
        self.index = 0

    def append(self, count):
        for index in range(self.index + 1, self.index + count + 1):
            entry = Entry(term=1, index=index, type=ENTRY_NORMAL, data=b"%04d" % index * 200)
            self.wal.flush(self.wal.prepare(HardState(1, 1, index), [entry]))
            self.index = index

    @property
    def paths(self):
        return sorted(self.directory.glob("*.wal"))

    def faults(self):
        files = LogFiles(str(self.directory), str(self.directory), self.wal.segment_paths()[0], self.index)
        return check_log(files, OsDisk()).faults


@pytest.fixture
def log(tmp_path):
    log = Log(tmp_path)
    log.append(45)
    assert len(log.paths) == 5
    assert log.faults() == []
    yield log
    log.wal.close()


def overwrite(path, offset, data):
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)


def test_each_damaged_segment_is_named(log):
    for path in log.paths[::2]:
        overwrite(path, 500, b"X")
    assert [fault.split()[3] for fault in log.faults()] == [str(path) for path in log.paths[::2]]


@pytest.mark.parametrize("position", [0, 2, -1])
@pytest.mark.parametrize("kept", [0, 2048])
def test_a_segment_whose_end_is_lost(log, position, kept):
    path = log.paths[position]
    overwrite(path, kept, bytes(path.stat().st_size - kept))
    (fault,) = log.faults()
    assert str(path) in fault


def test_a_write_in_progress_is_no_fault(log):
    batch = log.wal.prepare(None, [Entry(term=1, index=46, type=ENTRY_NORMAL, data=b"x" * 2000)])
    overwrite(log.paths[-1], batch.offset, batch.data[:1000])
    assert log.faults() == []


def test_only_a_needed_segment_may_not_be_missing(log):
    log.wal.release_to(25)
    log.paths[1].unlink()
    assert log.faults() == []
    log.paths[-2].unlink()
    assert "a segment is missing" in log.faults()[0]


def test_a_damaged_snap_file(log):
    Snapshotter(str(log.directory)).save(Snapshot(b"tree" * 20, SnapshotMetadata(ConfState((1,)), 7, 1)))
    assert log.faults() == []
    (path,) = log.directory.glob("*.snap")
    overwrite(path, 30, b"X")
    assert log.faults() == [f"snap: crc mismatch in {path}"]


def test_appends_and_purges_meanwhile_are_no_fault(log):
    def write():
        for _ in range(100):
            log.append(7)
            log.wal.release_to(log.index - 5)
            segments.purge(str(log.directory), ".wal", 3)

    writer = threading.Thread(target=write)
    writer.start()
    while writer.is_alive():
        assert log.faults() == []
    assert log.index == 745


def test_a_file_that_is_being_written_equals_the_disk(tmp_path):
    path, pieces = tmp_path / "file", []
    path.write_bytes(os.urandom(3_000_001))

    def write(size):
        pieces.append(size)
        overwrite(path, len(pieces) * size - 5, os.urandom(10))

    assert find_bad_block(str(path), write) == ""


def test_files_that_only_resemble_snap_files_are_not_read(log):
    for name in ("copy.snap", f"{1:016x}-{7:016x}.part"):
        (log.directory / name).write_bytes(b"other")
    assert log.faults() == []
