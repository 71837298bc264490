"""A log is read in pieces, with the same result as if all of it were in memory."""

import random
import tracemalloc
from contextlib import closing, contextmanager

import pytest

from kvorum.features.scrub.log_files import LogFiles, check_log
from kvorum.raft.types import ENTRY_CONF_CHANGE, Entry, HardState
from kvorum.server.checks.log_note import LogNote
from kvorum.storage.wal.content import BLOCK_BYTES, SegmentContent
from kvorum.storage.wal.disk import OsDisk
from kvorum.storage.wal.entries import changes_among, count_dropped
from kvorum.storage.wal.errors import CorruptWalError, WalError
from kvorum.storage.wal.memdisk import MemoryDisk
from kvorum.storage.wal.reader import LogReader
from kvorum.storage.wal.record import ENTRY_TYPE, WalSnapshot
from kvorum.storage.wal.recovery import read_log, recover
from kvorum.storage.wal.segments import open_content
from kvorum.storage.wal.wal import Wal
from kvorum.tools.utl.repair.log import SalvagedLog
from tests.storage.wal.logs import METADATA, VOTE, WAL_DIR, create, entry, fill, last_path, save


def write_history(dice, wal, batches):
    """Write batches, some of which replace a tail. Returns the entries that remain."""
    entries, term = [], 2
    for _ in range(batches):
        if dice.random() < 0.2:
            term += 1
            del entries[dice.randint(len(entries) // 2, len(entries)) :]
        first = len(entries) + 1
        for index in range(first, first + dice.randint(1, 3)):
            data = dice.choice((bytes, dice.randbytes))(dice.choice((0, 30, 200, 1100)))
            entries.append(Entry(term, index, int(dice.random() < 0.1), data))
        save(wal, HardState(term, VOTE, 0), entries[first - 1 :])
    return entries


def damaged_segment(dice):
    disk = MemoryDisk()
    write_history(dice, create(disk, segment_bytes=1 << 15), dice.randint(1, 7))
    data = bytearray(disk.pread(disk.open(last_path(disk)), 1 << 15, 0).rstrip(b"\0") + bytes(600))
    for _ in range(dice.randint(1, 2)):
        at = dice.randrange(len(data))
        match dice.randrange(5):
            case 0:
                data[at] ^= 1 << dice.randrange(8)
            case 1:
                data[at & ~511 : (at & ~511) + 512] = bytes(512)
            case 2:
                data[at:] = bytes(len(data) - at)
            case 3:
                data[at & ~7 : (at & ~7) + 8] = bytes(8)
            case 4:
                del data[at + 1 :]
    return bytes(data)


def in_blocks(data, size):
    return SegmentContent(len(data), lambda start, end: data[start:end], size)


def outcome(reader, segment, is_last):
    try:
        verdict = reader.feed("segment", segment, is_last=is_last)
    except WalError as error:
        verdict = type(error), str(error)
    return verdict, reader.offset, reader.crc, reader.state, reader.entries, reader.tail_is_dirty


def test_the_size_of_blocks_does_not_change_what_damage_means():
    for seed in range(300):
        dice = random.Random(seed)
        data, is_last = damaged_segment(dice), dice.random() < 0.9
        content = in_blocks(data, dice.choice((8, 64, 512)))
        whole = outcome(LogReader(WalSnapshot()), data, is_last)
        assert outcome(LogReader(WalSnapshot()), content, is_last) == whole, seed


def test_dropped_entries_are_read_again():
    dropped = 0
    for seed in range(60):
        dice, disk = random.Random(seed), MemoryDisk()
        written = write_history(dice, create(disk), 40)
        wal = Wal.open_for_read(WAL_DIR, WalSnapshot(), disk=disk)
        _, _, entries = wal.read_all(kept_bytes=dice.choice((0, 500, 3000)))
        assert list(entries) == entries[::-1][::-1] == written, seed
        assert changes_among(entries) == [one for one in written if one.type == ENTRY_CONF_CHANGE]
        dropped += count_dropped(entries)
    assert dropped


def test_records_that_are_written_during_a_read_are_no_damage():
    disk, seen = MemoryDisk(), []
    wal = create(disk, segment_bytes=4 * BLOCK_BYTES)
    written = fill(wal, 1)

    def write_more(_path, _offset, kind, _data):
        if kind == ENTRY_TYPE and not seen:
            seen.extend(fill(wal, 20, size=BLOCK_BYTES // 20, first=3))

    assert read_log(WAL_DIR, start=WalSnapshot(), disk=disk, on_record=write_more).entries == written + seen


def test_bytes_that_change_between_two_reads_are_refused():
    disk = MemoryDisk()
    fill(create(disk), 5, size=1000)
    _, _, entries = Wal.open_for_read(WAL_DIR, WalSnapshot(), disk=disk).read_all(kept_bytes=0)
    handle = disk.open(last_path(disk), write=True)
    with open_content(disk, last_path(disk), handle) as content:
        content.byte(0)
        content.forget()
        disk.pwrite(handle, bytes(512), 512)
        with pytest.raises(OSError, match="other bytes"):
            content.byte(0)
    with pytest.raises(OSError, match="other bytes"):
        list(entries)


@contextmanager
def little_memory():
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < 12_000_000
    finally:
        tracemalloc.stop()


def test_no_reader_holds_a_segment_or_all_entries(tmp_path):
    folder = str(tmp_path)
    with closing(Wal.create(folder, METADATA, unsafe_no_fsync=True)) as wal:
        fill(wal, 100, size=100_000)
    (path,) = tmp_path.glob("*.wal")
    with little_memory():
        recovered = recover(folder, WalSnapshot())
        recovered.wal.close()
        assert sum(one == entry(one.index, 100_000) for one in recovered.entries) == 200
        assert not check_log(LogFiles(folder, folder, str(path), 200), OsDisk()).faults
    with path.open("r+b") as file:
        file.seek(3)
        file.write(b"\x02")  # the first record now claims half of the segment
    with little_memory():
        with pytest.raises(CorruptWalError):
            read_log(folder)
        assert SalvagedLog([path], LogNote(), had_peers=False).last_index == 200
