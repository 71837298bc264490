"""Opens files that should be regular ones.

Opening a named pipe waits for another process, and some devices never end. So both are refused, with an error
that names the path.
"""

import errno
import os
import stat
from typing import Final

from kvorum.base.limits import SETTINGS_FILE_BYTES

_STREAMS: Final = ("/dev/", "/proc/")


def check_regular(path: str) -> None:
    """Check that a path leads to a regular file.

    Raises:
        OSError: it does not, or there is no such file.
    """
    mode = os.stat(path).st_mode
    if stat.S_ISDIR(mode):
        raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), path)
    if not stat.S_ISREG(mode):
        raise OSError(errno.EINVAL, "Not a regular file", path)


def check_readable(path: str) -> None:
    """Check a file that a library is to read. The content of a pipe stays for the library.

    Raises:
        OSError: the file cannot be opened, or is not regular.
    """
    if not path.startswith(_STREAMS):
        check_regular(path)
    with open(path, "rb"):
        pass


def read_file(path: str) -> bytes:
    """Return the content of a file that a flag names, such as a certificate.

    A shell passes the output of a command as ``/dev/fd/63``. Such a path may lead to a pipe.

    Raises:
        OSError: the file cannot be read, is too large, or is not regular.
    """
    if not path.startswith(_STREAMS):
        check_regular(path)
    with open(path, "rb") as file:
        data = file.read(SETTINGS_FILE_BYTES + 1)
    if len(data) > SETTINGS_FILE_BYTES:
        raise OSError(errno.EFBIG, os.strerror(errno.EFBIG), path)
    return data
