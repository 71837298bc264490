"""The disk under a member's database.

The database is a real LMDB file, so this disk cannot hold its writes back. It remembers the file's contents
at each sync instead. A power cut then returns some of the sectors that have changed since to those contents.
"""

import errno
import os
import random
from typing import Final, final

_SECTOR_BYTES: Final = 512


@final
class DatabaseDisk:
    """The synced contents of the databases that one process has open."""

    def __init__(self) -> None:
        self.fail_at = -1
        """The number of syncs that still succeed, or -1 for all."""
        self._synced: Final[dict[int, bytes]] = {}

    def sync(self, handle: int) -> None:
        """Sync an open file. Raises OSError as ``fail_at`` says."""
        if self.fail_at == 0:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        self.fail_at = max(self.fail_at - 1, -1)
        status = os.fstat(handle)
        self._synced[status.st_ino] = os.pread(handle, status.st_size, 0)

    def cut_power(self, path: str, dice: random.Random) -> None:
        """Lose each unsynced sector of a closed database, or keep it, at random."""
        synced = self._synced.get(os.stat(path).st_ino) if os.path.exists(path) else None
        if synced is None:
            return
        lost_share = dice.choice((0.1, 0.5, 1.0))
        with open(path, "r+b") as file:
            contents = bytearray(file.read())
            for at in range(0, len(contents), _SECTOR_BYTES):
                if dice.random() < lost_share:
                    contents[at : at + _SECTOR_BYTES] = synced[at : at + _SECTOR_BYTES] or bytes(
                        _SECTOR_BYTES
                    )
            file.seek(0)
            file.write(contents)
