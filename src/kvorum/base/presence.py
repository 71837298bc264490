"""Whether a file or a directory exists.

``os.path`` and ``Path`` ignore every error. A file that the user may not reach, or that
the disk cannot read, would then count as missing. These functions raise OSError instead.
"""

import errno
import os
import stat
from pathlib import Path


def exists(path: str | Path) -> bool:
    return _mode(path) != 0


def is_dir(path: str | Path) -> bool:
    return stat.S_ISDIR(_mode(path))


def is_file(path: str | Path) -> bool:
    return stat.S_ISREG(_mode(path))


def matching(folder: str | Path, pattern: str) -> list[Path]:
    """Return the entries of a directory whose names match a pattern, sorted. A missing directory has none."""
    return sorted(path for path in Path(folder).iterdir() if path.match(pattern)) if is_dir(folder) else []


def _mode(path: str | Path) -> int:
    try:
        return os.stat(path).st_mode
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            return 0
        raise
    except ValueError:  # no file can have this name, as with a NUL or a character that the locale lacks
        return 0
