"""The standard streams of a process: they are always open, and can print any text."""

import codecs
import io
import os
import sys
from contextlib import suppress


def open_standard_streams(*, buffered: bool = False) -> None:
    """Open /dev/null for each standard stream that was closed at startup, as Go does.

    Otherwise the next opened file, perhaps the log, would get the stream's number and its output.
    Also make stdout accept the characters that the locale's encoding lacks. With ``buffered``, give it a
    buffer whatever the environment says.
    """
    for number in (0, 1, 2):
        try:
            os.fstat(number)
        except OSError:
            os.open(os.devnull, os.O_RDWR)  # this gets the lowest free number, which is ``number``
    if sys.stdin is None:
        sys.stdin = os.fdopen(0, closefd=False)
    # With PYTHONUNBUFFERED, a write that only partly fits on the disk would pass for a complete one.
    if sys.stdout is None or (buffered and isinstance(getattr(sys.stdout, "buffer", None), io.RawIOBase)):
        sys.stdout = os.fdopen(1, "w", closefd=False)
    if sys.stderr is None:
        sys.stderr = os.fdopen(2, "w", closefd=False)
    if isinstance(sys.stdout, io.TextIOWrapper):
        codecs.register_error("kvorum.as_utf8", _as_utf8)
        with suppress(OSError):  # it cannot seek if a forked member has replaced the file by a pipe
            sys.stdout.reconfigure(errors="kvorum.as_utf8")


def _as_utf8(error: UnicodeError) -> tuple[str | bytes, int]:
    """Print a character that the locale lacks in UTF-8, as Go does. File names keep their own bytes."""
    if not isinstance(error, UnicodeEncodeError):  # a program that captures stdout also reads from it
        return codecs.replace_errors(error)
    return error.object[error.start : error.end].encode("utf-8", "surrogateescape"), error.end
