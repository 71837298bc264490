"""Checks that a copy of a running member's database fits on its disk.

A copy that fills the disk would end the member, because the next write to its log or database would fail.
"""

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from kvorum.base.golang import human_bytes
from kvorum.base.limits import WAL_SEGMENT_BYTES
from kvorum.runtime.system.disk_space import disk_space, stored_bytes
from kvorum.storage.layout import database_file
from kvorum.storage.own_directory import check_not_replaced

_reserved: Final[list[int]] = []


@contextmanager
def room_for_copy(directory: str, copy_bytes: int) -> Iterator[None]:
    """Reserve room for a copy of this size while the ``with`` block writes it.

    Room must remain for all of the other copies that are being written, and for what clients write meanwhile.
    That is a quarter of the copy or the log's next segment, but no more than the size of the copy.

    Raises:
        OSError: there is not enough space, or the member's directory is replaced.
    """
    check_not_replaced(directory)
    spare = max(copy_bytes // 4, min(copy_bytes, WAL_SEGMENT_BYTES))
    with suppress(FileNotFoundError):
        database = database_file(Path(directory))
        if (stored := stored_bytes(database)) < database.stat().st_size:
            copy_bytes = min(copy_bytes, stored)  # a file system that compresses will compress the copy, too
    needed = sum(_reserved) + copy_bytes + spare
    if disk_space(directory).free < needed:
        reason = os.strerror(errno.ENOSPC)
        raise OSError(errno.ENOSPC, f"{reason}: a copy needs {human_bytes(needed)}, with room for new writes")
    _reserved.append(copy_bytes)
    try:
        yield
    finally:
        _reserved.remove(copy_bytes)
