"""A disk that fails, fills up or loses unsynced data, at every single call."""

import errno
import os
import random
from pathlib import Path

import pytest

from kvorum.raft.types import Entry, HardState
from kvorum.storage.wal.disk import OsDisk
from kvorum.storage.wal.errors import WalError, WalFailedError
from kvorum.storage.wal.expected import Expected
from kvorum.storage.wal.memdisk import MemoryDisk
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.recovery import recover
from kvorum.storage.wal.segments import exists
from kvorum.storage.wal.wal import Wal
from tests.storage.wal.logs import (
    CONF_STATE,
    METADATA,
    VOTE,
    WAL_DIR,
    create,
    entry,
    fill,
    last_path,
    reopen,
    save,
)

SEGMENT_BYTES = 2048


class FaultyMember:
    """Writes until the disk fails, and records what was acknowledged."""

    def __init__(self, disk: MemoryDisk, seed: int) -> None:
        self.disk = disk
        self.chance = random.Random(seed)
        self.tried: list[Entry] = []
        self.acknowledged = 0
        self.marker = WalSnapshot()
        self.created = False
        self.wal: Wal | None = None

    def run(self, steps: int) -> None:
        self.wal = wal = create(self.disk, segment_bytes=SEGMENT_BYTES)
        self.created = True
        for _ in range(steps):
            if self.chance.random() < 0.2 and self.acknowledged > self.marker.index:
                marker = WalSnapshot(self.acknowledged, 2, CONF_STATE)
                wal.save_snapshot(marker)
                self.marker = marker
                continue
            if self.chance.random() < 0.3:
                wal.make_next_segment()
            state = HardState(2, VOTE, self.acknowledged)
            fresh = [
                entry(len(self.tried) + 1 + n, self.chance.randint(0, 900))
                for n in range(self.chance.randint(0, 3))
            ]
            self.tried += fresh
            batch = wal.prepare(state, fresh)
            if batch.must_sync:
                wal.flush(batch)
                self.acknowledged = len(self.tried)
        wal.close()


def check_after(member: FaultyMember, disk: MemoryDisk, why: object) -> None:
    """Check that all acknowledged entries exist, that no partial entry does, and that writing continues."""
    if not exists(WAL_DIR, disk):
        assert not member.created, why
        create(disk, segment_bytes=SEGMENT_BYTES).close()
        return
    log = reopen(disk, member.marker, segment_bytes=SEGMENT_BYTES)
    after = member.marker.index
    assert log.metadata == METADATA
    assert len(log.entries) >= member.acknowledged - after, why
    assert log.entries == member.tried[after : after + len(log.entries)], why
    fresh = [entry(after + len(log.entries) + 1 + n, 500) for n in range(5)]
    for one in fresh:
        log.wal.flush(log.wal.prepare(HardState(3, VOTE, log.state.commit), [one]))
    log.wal.close()
    again = reopen(disk, member.marker, segment_bytes=SEGMENT_BYTES)
    assert again.entries == log.entries + fresh, why
    again.wal.close()


def calls_of_a_run(seed: int, steps: int) -> int:
    disk = MemoryDisk()
    FaultyMember(disk, seed).run(steps)
    return disk.calls


@pytest.mark.parametrize("number", [errno.EIO, errno.ENOSPC])
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.long
def test_a_failure_at_any_call_stops_the_log_and_loses_nothing(number: int, seed: int) -> None:
    for at in range(calls_of_a_run(seed, 25)):
        disk = MemoryDisk()
        disk.fail_errno = number
        disk.fail_at = at
        member = FaultyMember(disk, seed)
        with pytest.raises((OSError, WalFailedError)) as caught:
            member.run(25)
        if isinstance(caught.value, OSError):
            assert caught.value.errno == number
        disk.fail_at = -1
        wal = member.wal
        if wal is not None and wal.failure is not None and not isinstance(wal.failure, WalError):
            with pytest.raises(WalFailedError, match="earlier failure"):
                wal.prepare(HardState(9, VOTE, 0), [])
            with pytest.raises(WalFailedError):
                wal.save_snapshot(WalSnapshot(1, 2, CONF_STATE))
            wal.close()
            assert disk.open_handles() == 0
        check_after(member, disk.copy(), (at, "restarted"))
        check_after(member, disk.crash(random.Random(at)), (at, "after a power cut"))


@pytest.mark.parametrize("seed", range(40))
@pytest.mark.long
def test_a_power_cut_at_any_call_loses_nothing_acknowledged(seed: int) -> None:
    chance = random.Random(seed)
    total = calls_of_a_run(seed, 30)
    for at in sorted(chance.sample(range(total), min(total, 20))):
        disk = MemoryDisk()
        disk.fail_at = at
        member = FaultyMember(disk, seed)
        with pytest.raises((OSError, WalFailedError)):
            member.run(30)
        check_after(member, disk.crash(chance), (seed, at))


def test_the_log_recovers_from_a_full_disk_once_there_is_space() -> None:
    disk = MemoryDisk(capacity_bytes=3 * SEGMENT_BYTES)
    member = FaultyMember(disk, 1)
    with pytest.raises(OSError, match="No space") as caught:
        member.run(200)
    assert caught.value.errno == errno.ENOSPC
    disk.capacity_bytes = 1 << 30
    check_after(member, disk.copy(), "space again")


def test_without_syncs_the_simulated_disk_loses_entries() -> None:
    """The simulated disk must be able to fail: without syncs, acknowledged entries are lost."""
    lost = 0
    for seed in range(20):
        disk = MemoryDisk()
        wal = Wal.create(WAL_DIR, METADATA, disk=disk, segment_bytes=1 << 14, unsafe_no_fsync=True)
        for n in range(1, 9):
            wal.flush(wal.prepare(HardState(2, VOTE, n - 1), [entry(n, 900)]))
        try:
            lost += len(reopen(disk.crash(random.Random(seed))).entries) < 8
        except WalError:
            lost += 1
    assert lost > 10


@pytest.mark.parametrize("size", [40, 6000])
def test_entries_read_after_a_process_was_killed_are_durable(size: int) -> None:
    """The next process acts on these entries, so a power cut must not remove them."""
    disk = MemoryDisk()
    wal = create(disk)
    entries = fill(wal, 3, size=size)
    late = entry(len(entries) + 1)
    batch = wal.prepare(None, [late])
    assert not batch.next_head
    wal.write_unsynced(batch)
    disk.kill()
    found = reopen(disk).entries
    assert found == [*entries, late]
    for seed in range(20):
        after = disk.crash(random.Random(seed))
        assert reopen(after).entries == found


def test_a_partial_preallocation_is_undone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """ext4 reserves the remaining space before it fails, and then no write would succeed."""

    def half(handle: int, offset: int, size: int) -> None:
        os.pwrite(handle, bytes(size // 2), offset)
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "posix_fallocate", half, raising=False)
    path = tmp_path / "segment"
    path.write_bytes(b"records")
    disk = OsDisk()
    handle = disk.open(str(path), write=True)
    with pytest.raises(OSError, match="No space"):
        disk.preallocate(handle, 1 << 20)
    disk.close(handle)
    assert path.stat().st_size == len(b"records")


@pytest.mark.parametrize("size", [40, 6000])
def test_a_restart_after_a_failed_sync_leaves_no_hole_in_the_log(size: int) -> None:
    """The next process reads the unwritten entry from the cache, and acknowledges others behind it."""
    disk = MemoryDisk()
    wal = create(disk)
    entries = fill(wal, 3)
    unwritten, later = entry(len(entries) + 1, size), entry(len(entries) + 2, 2000)
    wal.write_unsynced(wal.prepare(None, [unwritten]))
    disk.fail_sync(last_path(disk))
    disk.kill()
    log = reopen(disk)
    assert disk.crash(random.Random(0)).content(last_path(disk)) == disk.content(last_path(disk))
    save(log.wal, None, [later])
    assert reopen(disk.crash(random.Random(0))).entries == [*entries, unwritten, later]


def test_a_torn_first_write_of_a_segment_is_not_taken_for_a_truncation():
    disk = MemoryDisk()
    wal = create(disk, segment_bytes=SEGMENT_BYTES)
    filling = entry(1, SEGMENT_BYTES)
    wal.flush(wal.prepare(HardState(2, VOTE, 0), [filling]))
    wal.write_unsynced(wal.prepare(None, [entry(2, 900)]))
    for seed in range(20):
        after = disk.crash(random.Random(seed))
        log = recover(
            WAL_DIR, WalSnapshot(), disk=after, segment_bytes=SEGMENT_BYTES, expected=Expected(SEGMENT_BYTES)
        )
        assert log.entries[0] == filling
