"""A small file has its old or its new value after any fault, and damage is never read as a value."""

import errno
import random
from itertools import count
from pathlib import Path

import pytest

from kvorum.storage import damage, small_files
from kvorum.storage.wal.memdisk import MemoryDisk

PATH = Path("/data/identity")


def after_power_cuts(disk):
    return {small_files.read(disk.crash(random.Random(seed)), PATH) for seed in range(20)}


def test_a_failure_of_any_call_leaves_the_old_or_the_new_value():
    for call in count():
        disk = MemoryDisk()
        disk.make_dirs("/data")
        assert small_files.read(disk, PATH) is None
        small_files.write(disk, PATH, "old")
        disk.fail_at = call
        try:
            small_files.write(disk, PATH, "a longer value")
            break
        except OSError:
            assert after_power_cuts(disk) <= {"old", "a longer value"}
        disk.fail_at = -1
        small_files.write(disk, PATH, 1)
        assert after_power_cuts(disk) == {1}
    assert call > 3
    assert after_power_cuts(disk) == {"a longer value"}


def test_a_changed_or_truncated_file_has_no_value():
    content = small_files.encode({"id": 7})
    assert small_files.decode(content) == {"id": 7}
    for at in range(len(content)):
        assert small_files.decode(content[:at]) is None
        assert small_files.decode(content[:at] + b"x" + content[at + 1 :]) is None


@pytest.mark.parametrize(("number", "is_damage"), [(errno.EIO, True), (errno.EACCES, False)])
def test_only_a_bad_sector_makes_a_failed_read_damage(number, is_damage):
    with pytest.raises(OSError) as raised, damage.reading("file"):
        raise OSError(number, "why")
    assert (raised.value.errno, isinstance(raised.value, damage.DamageError)) == (number, is_damage)
    assert ("cannot read file (why)" in str(raised.value)) is is_damage
