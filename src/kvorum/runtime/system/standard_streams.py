"""The standard streams of a process that was started without them."""

import os
import sys


def open_standard_streams() -> None:
    """Open /dev/null for each standard stream that was closed at startup, as Go does.

    Otherwise the next opened file, perhaps the log, would get the stream's number and its output.
    """
    for number in (0, 1, 2):
        try:
            os.fstat(number)
        except OSError:
            os.open(os.devnull, os.O_RDWR)  # this gets the lowest free number, which is ``number``
    if sys.stdin is None:
        sys.stdin = os.fdopen(0, closefd=False)
    if sys.stdout is None:
        sys.stdout = os.fdopen(1, "w", closefd=False)
    if sys.stderr is None:
        sys.stderr = os.fdopen(2, "w", closefd=False)
