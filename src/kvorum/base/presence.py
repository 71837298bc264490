"""Whether a file or a directory exists.

From Python 3.14 on, the methods of ``Path`` return False for every error. A file that the user may not reach,
or that the disk cannot read, would then count as missing. These functions raise OSError instead.
"""

import errno
import stat
from pathlib import Path


def exists(path: Path) -> bool:
    """Return whether a path leads to anything."""
    return _mode(path) != 0


def is_dir(path: Path) -> bool:
    """Return whether a path leads to a directory."""
    return stat.S_ISDIR(_mode(path))


def is_file(path: Path) -> bool:
    """Return whether a path leads to a regular file."""
    return stat.S_ISREG(_mode(path))


def _mode(path: Path) -> int:
    try:
        return path.stat().st_mode
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            return 0
        raise
    except ValueError:  # no file can have this name, as with a NUL or a character that the locale lacks
        return 0
