"""The file ``unfinished-command``, which a data directory has while ``kvorumutl`` creates its member.

It keeps the service from starting empty, and tells it which command to name. The command holds a lock on it.
"""

import fcntl
import json
from contextlib import suppress
from typing import IO, Final, NamedTuple

PASSABLE_MODE: Final = 0o711
"""The mode of root's new data directory until it is complete, so that the member's user can read the file."""


class UnfinishedCommand(NamedTuple):
    """The content of the file. The paths are absolute, and have no links."""

    shell_line: str = ""
    data_dir: str = ""
    wal_dir: str = ""
    reads_pipe: bool = False

    def encode(self) -> bytes:
        return json.dumps(self._asdict()).encode() + b"\n"


def read_command(file: IO[bytes]) -> UnfinishedCommand:
    """Return the content, which is empty if the command ended before it wrote any."""
    with suppress(ValueError, TypeError):
        return UnfinishedCommand(**json.load(file))
    return UnfinishedCommand()


def is_running(file: IO[bytes]) -> bool:
    """Return whether the command still runs, as it may after its connection broke. If not, take its lock."""
    try:
        fcntl.flock(file, (fcntl.LOCK_EX if file.writable() else fcntl.LOCK_SH) | fcntl.LOCK_NB)
    except OSError as error:  # some file systems have no locks
        return isinstance(error, BlockingIOError)
    return False
