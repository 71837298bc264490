"""The size of the last segment shows a lost end, and no crash leaves such a size."""

import random
from contextlib import suppress

import pytest

from kvorum.raft.types import HardState
from kvorum.storage.wal.errors import CorruptWalError
from kvorum.storage.wal.expected import Expected
from kvorum.storage.wal.memdisk import MemoryDisk
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.recovery import recover
from tests.storage.wal.logs import VOTE, WAL_DIR, create, entry, fill, last_path, record_ends, save

SEGMENT_BYTES = 4096
OWN = Expected(SEGMENT_BYTES, is_preallocated=True)


def start(disk, expected=OWN):
    return recover(WAL_DIR, WalSnapshot(), disk=disk, segment_bytes=SEGMENT_BYTES, expected=expected)


def written(batches):
    """Return a disk after a kill, and the entries of its log."""
    disk = MemoryDisk()
    entries = fill(create(disk, segment_bytes=SEGMENT_BYTES), batches)
    disk.kill()
    return disk, entries


def truncated(disk, size):
    copy = disk.copy()
    copy.set_content(last_path(disk), disk.content(last_path(disk))[:size])
    return copy


def end_of(disk):
    return record_ends(disk.content(last_path(disk)))[-1]


def interrupted(size, lost):
    """Return a disk whose last write, of an entry of ``size`` bytes, lacks a slice. Also the entries."""
    disk, entries = written(3)
    log, end, path = start(disk), end_of(disk), last_path(disk)
    batch = log.wal.prepare(HardState(2, VOTE, 6), [entry(7, size)])
    data, content = bytearray(batch.data), bytearray(disk.content(path))
    data[lost(end)] = bytes(len(data[lost(end)]))
    content[end : end + len(data)] = data
    disk.set_content(path, bytes(content))
    return disk.copy(), entries


WRITES = {
    "torn": (2000, lambda _end: slice(1500, None)),
    "without its first sector": (2000, lambda end: slice(0, -end % 512)),
    "torn beyond the preallocated space": (5000, lambda _end: slice(4500, None)),
}


@pytest.mark.parametrize("batches", [3, 25], ids=["first segment", "later segment"])
def test_a_truncation_at_any_record_is_damage(batches):
    disk, _ = written(batches)
    for size in (0, *record_ends(disk.content(last_path(disk)))):
        damaged = truncated(disk, size)
        with pytest.raises(CorruptWalError) as raised:
            start(damaged)
        assert (raised.value.path, raised.value.offset) == (last_path(disk), size)
        assert len(damaged.content(last_path(disk))) == size, "the evidence stays"


def test_a_truncation_of_only_unused_space_loses_nothing():
    disk, entries = written(3)
    for unused in (8, 9, 1000):
        assert start(truncated(disk, end_of(disk) + unused)).entries == entries


def test_a_deleted_last_segment_is_damage():
    disk, _ = written(25)
    disk = disk.crash(random.Random(0))
    disk.unlink(last_path(disk))
    with pytest.raises(CorruptWalError, match=r"0000000000000001-\*\.wal is missing"):
        start(disk)


def test_a_short_segment_of_etcd_is_accepted_and_preallocated():
    """etcd appends to a segment that its repair has truncated."""
    disk, entries = written(3)
    disk = truncated(disk, end_of(disk))
    assert start(disk, Expected(SEGMENT_BYTES)).entries == entries
    assert start(disk.crash(random.Random(0))).entries == entries


def test_an_interrupted_repair_of_an_earlier_release_is_completed():
    torn, entries = interrupted(*WRITES["torn"])
    ends = record_ends(written(3)[0].content(last_path(torn)))
    torn.set_content(last_path(torn) + ".broken", torn.content(last_path(torn)))
    assert start(truncated(torn, ends[-1])).entries == entries
    with pytest.raises(CorruptWalError, match="truncation"):
        start(truncated(torn, ends[-2]))


def test_an_earlier_repair_excuses_no_later_truncation():
    disk, _ = interrupted(*WRITES["torn"])
    fill(start(disk).wal, 2, first=7)
    with pytest.raises(CorruptWalError, match="truncation"):
        start(truncated(disk, record_ends(disk.content(last_path(disk)))[-2]))


def after_each_failure(disk, work):
    """Yield what a kill and some power cuts leave at each call of the disk."""
    counted = disk.copy()
    work(counted)
    for at in range(counted.calls + 1):
        failing = disk.copy()
        failing.fail_at = at
        with suppress(OSError):
            work(failing)
        yield failing.copy()
        yield from (failing.crash(random.Random(seed)) for seed in range(4))


@pytest.mark.parametrize("write", WRITES)
def test_a_crash_during_a_repair_is_no_damage(write):
    disk, entries = interrupted(*WRITES[write])
    for after in after_each_failure(disk, start):
        assert len(after.content(last_path(after))) >= SEGMENT_BYTES
        assert start(after).entries == entries
        assert not any(after.content(last_path(after))[end_of(after) :])


def test_a_crash_during_a_cut_is_no_damage():
    disk, entries = written(3)
    for after in after_each_failure(disk, lambda disk: save(start(disk).wal, None, [entry(7, 5000)])):
        log = start(after)
        assert log.entries[:6] == entries
        fill(log.wal, 1, first=len(log.entries) + 1)
        assert len(start(after.copy()).entries) == len(log.entries) + 2
