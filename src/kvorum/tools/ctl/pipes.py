"""Output files that are written in place, because a finished file must not be renamed over them."""

import os
import stat
from typing import BinaryIO, Final

from kvorum.tools.cli.errors import EXIT_ERROR, CtlError

_STDOUT: Final = ("/dev/stdout", "/dev/fd/1", "/proc/self/fd/1")


def names_stdout(path: str) -> bool:
    """Return whether a path means the command's own output, whatever that is connected to."""
    return path in _STDOUT


def is_pipe(path: str) -> bool:
    """Return whether a path is a named pipe, or one of the shell's ``>(...)``."""
    try:
        return stat.S_ISFIFO(os.stat(path).st_mode)
    except OSError:
        return False


def open_pipe(path: str) -> BinaryIO:
    """Open a pipe for writing, which waits for its reader. Raises CtlError."""
    try:
        return open(path, "wb")
    except OSError as error:
        raise CtlError(EXIT_ERROR, f"cannot write {path}: {(error.strerror or str(error)).lower()}") from None
