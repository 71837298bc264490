"""The disk in memory acts as the real one, and loses exactly what a real one may lose."""

import errno
import os
from contextlib import contextmanager
from random import Random

import pytest

from kvorum.storage.lock_files import lock_like_etcd
from kvorum.storage.wal.decoder import SECTOR_BYTES as SECTOR
from kvorum.storage.wal.disk import OsDisk
from kvorum.storage.wal.errors import WalLockedError
from kvorum.storage.wal.memdisk import MemoryDisk
from kvorum.storage.wal.segments import wait_for_lock


@contextmanager
def fails_with(number, path=None):
    with pytest.raises(OSError, match=os.strerror(number)) as raised:
        yield
    assert (raised.value.errno, raised.value.filename) == (number, path)


@pytest.fixture(params=["memory", "synced", "unsynced"])
def disk(request):
    return MemoryDisk() if request.param == "memory" else OsDisk(synced=request.param == "synced")


def test_a_missing_file_is_named(disk, tmp_path):
    path = f"{tmp_path}/missing"
    for call in (disk.open, disk.unlink, lambda old: disk.rename(old, f"{old}.new")):
        with fails_with(errno.ENOENT, path):
            call(path)


def test_a_file_grows_with_zeros_and_shrinks_only_by_truncation(disk, tmp_path):
    handle = disk.open(f"{tmp_path}/file", write=True, create=True)
    for call, arguments, content in (
        (disk.pwrite, (b"ab", 2), b"\0\0ab"),
        (disk.preallocate, (6,), b"\0\0ab\0\0"),
        (disk.preallocate, (3,), b"\0\0ab\0\0"),
        (disk.write_durable, (b"cd", 5), b"\0\0ab\0cd"),
        (disk.rewrite, (b"e", 0), b"e\0ab\0cd"),
        (disk.truncate, (3,), b"e\0a"),
    ):
        call(handle, *arguments)
        assert (disk.size(handle), disk.pread(handle, 99, 0)) == (len(content), content)
        assert (disk.pread(handle, 1, 2), disk.pread(handle, 99, 1)) == (b"a", content[1:])
    disk.close(handle)


def test_a_renamed_directory_keeps_its_files(disk, tmp_path):
    for folder in ("old", "older"):
        disk.make_dirs(f"{tmp_path}/{folder}")
        disk.close(disk.open(f"{tmp_path}/{folder}/file", write=True, create=True))
    disk.rename(f"{tmp_path}/old", f"{tmp_path}/new")
    assert disk.list(f"{tmp_path}/new") == disk.list(f"{tmp_path}/older") == ["file"]
    assert disk.exists(str(tmp_path))
    disk.unlink(f"{tmp_path}/new/file")
    assert [disk.exists(f"{tmp_path}/{name}") for name in ("old", "new", "new/file")] == [False, True, False]


def test_a_lock_ends_only_with_its_own_handle(disk, tmp_path):
    first, second, third = (disk.open(f"{tmp_path}/file", write=True, create=True) for _ in range(3))
    assert [*map(disk.try_lock, (first, first, second))] == [True, True, False]
    disk.close(second)
    assert not disk.try_lock(third)
    disk.close(first)
    assert disk.try_lock(third)
    disk.close(third)


def test_a_duplicate_of_a_closed_handle_keeps_no_lock_and_readers_share_theirs(tmp_path):
    disk, path = OsDisk(), tmp_path / "file"
    handle = disk.open(str(path), write=True, create=True)
    assert disk.try_lock(handle)
    with open(os.dup(handle)), path.open() as first, path.open("r+") as second:
        disk.close(handle)
        for reader in (first, second):
            lock_like_etcd(reader.fileno(), exclusive=False)
        assert not disk.try_lock(second.fileno())


def test_new_files_and_directories_are_private_and_replace_no_file(tmp_path):
    disk, path = OsDisk(synced=False), tmp_path / "a/b/file"
    disk.make_dirs(f"{path.parent}/")
    disk.close(disk.open(str(path), create=True))
    assert [one.stat().st_mode & 0o777 for one in (path, *path.parents[:2])] == [0o600, 0o700, 0o700]
    with fails_with(errno.ENOTDIR, str(path)):
        disk.make_dirs(f"{path}/below")


def test_the_lock_of_a_directory_names_its_process(tmp_path):
    path = tmp_path / "lock"
    path.write_text("9" * 20)
    lock = wait_for_lock(str(tmp_path), 0)
    assert path.read_text() == f"{os.getpid()}\n"
    for content, end in ((b"12\n", r" \(pid 12\)"), (b"\xff", r" \(pid .\)"), (b"", "")):
        path.write_bytes(content)
        with pytest.raises(WalLockedError, match=f"another process{end}$"):
            wait_for_lock(str(tmp_path), 0)
    path.unlink()
    assert not lock.has_current_file()
    lock.release()
    lock.release()


def sectors(letters):
    return b"".join(letter.encode() * SECTOR for letter in letters)


def with_file(letters, **options):
    disk = MemoryDisk(**options)
    disk.set_content("/d/f", sectors(letters))
    return disk, disk.open("/d/f", write=True)


def after_power_cuts(disk):
    """Return the possible contents of the file, with a letter for each sector."""
    contents = {disk.crash(Random(seed)).content("/d/f") for seed in range(64)}
    letters = {content[::SECTOR].decode() for content in contents}
    assert contents == {*map(sectors, letters)}
    return letters


def test_a_power_cut_keeps_any_of_the_unsynced_sectors_and_either_size():
    disk, handle = with_file("ab")
    disk.pwrite(handle, sectors("BC"), SECTOR)
    assert disk.is_dirty("/d/f")
    assert after_power_cuts(disk) == {"ab", "aB", "ab\0", "aB\0", "abC", "aBC"}
    assert after_power_cuts(disk.copy()) == {"aBC"}
    disk.fdatasync(handle)
    assert (disk.is_dirty("/d/f"), after_power_cuts(disk)) == (False, {"aBC"})
    disk.truncate(handle, SECTOR)
    assert (disk.is_dirty("/d/f"), after_power_cuts(disk)) == (True, {"a", "aBC"})


@pytest.mark.parametrize("size", [1, SECTOR])
def test_a_durable_write_syncs_only_its_own_sectors(size):
    disk, handle = with_file("abc")
    disk.write_durable(handle, b"b" * size, SECTOR)
    assert not disk.is_dirty("/d/f")
    disk.pwrite(handle, sectors("ABC"), 0)
    disk.write_durable(handle, b"B" * size, SECTOR)
    assert after_power_cuts(disk) == {"aBc", "ABc", "aBC", "ABC"}


def test_the_sectors_of_a_failed_sync_stay_unwritten_until_they_change():
    disk, handle = with_file("abc")
    for sector in (1, 3):
        disk.pwrite(handle, sectors("X"), sector * SECTOR)
        disk.fail_sync("/d/f")
    for sector, durable in ((2, "abY\0"), (1, "aYY\0"), (3, "aYYY")):
        disk.pwrite(handle, sectors("Y"), sector * SECTOR)
        disk.fdatasync(handle)
        assert after_power_cuts(disk) == {durable}


def test_a_name_is_durable_after_the_sync_of_its_own_directory():
    disk, _ = with_file("a")
    disk.rename("/d/f", "/d/g")
    disk.open("/d/h", create=True)
    for folder, names in (("/other", {"f", "g", "gh"}), ("/d", {"gh"})):
        disk.sync_dir(folder)
        assert {"".join(disk.crash(Random(seed)).list("/d")) for seed in range(20)} == names
        assert disk.is_dirty("/d/g") is (folder != "/d")


def test_a_disk_is_full_at_its_capacity_also_after_a_crash():
    original, _ = with_file("a", capacity_bytes=SECTOR + 2)
    for disk in (original.copy(), original.crash(Random(0)), original):
        handle = disk.open("/d/g", write=True, create=True)
        disk.preallocate(handle, 1)
        disk.preallocate(handle, 2)
        with fails_with(errno.ENOSPC):
            disk.pwrite(handle, b"xy", 1)
        disk.capacity_bytes = 0
        disk.pwrite(handle, b"xy", 0)


def test_the_chosen_call_fails_after_half_of_its_write():
    disk, handle = with_file("")
    disk.fail_at = 2
    disk.pwrite(handle, b"abcdef", 0)
    disk.fdatasync(handle)
    with fails_with(errno.EIO):
        disk.pwrite(handle, b"ABCDEF", 0)
    assert (disk.content("/d/f"), disk.calls) == (b"ABCdef", 4)
