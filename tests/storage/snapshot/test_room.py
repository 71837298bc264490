"""A copy of the database begins only if the disk has room for it, for other copies, and for new writes."""

import errno

import pytest

from kvorum.base.golang import human_bytes
from kvorum.runtime.system.disk_space import disk_space
from kvorum.storage.snapshot.room import room_for_copy


def test_a_copy_needs_a_quarter_more_than_its_size_besides_other_copies(tmp_path):
    total, free = disk_space(tmp_path)

    def refusal():
        with pytest.raises(OSError) as raised, room_for_copy(str(tmp_path), total):
            pass
        assert raised.value.errno == errno.ENOSPC
        return str(raised.value)

    with room_for_copy(str(tmp_path), free // 4):
        assert f"needs {human_bytes(free // 4 + total + total // 4)}," in refusal()
    assert f"needs {human_bytes(total + total // 4)}," in refusal()
