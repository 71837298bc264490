"""A backup from a pipe. It is copied to a temporary file, because its pages are read in any order."""

import os
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import IO, Final

from kvorum.base.golang import human_bytes
from kvorum.base.presence import is_dir
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.utl.backup import BackupError

_STDIN: Final = ("-", "/dev/stdin")
_READ_BYTES: Final = 1 << 20
_SECTOR_BYTES: Final = 512
_DIGEST_BYTES: Final = 32
_COMPRESSED: Final = {b"\x1f\x8b": "gzip", b"\x28\xb5\x2f\xfd": "zstd", b"\xfd7zXZ": "xz", b"BZh": "bzip2"}
"""The first bytes of compressed files. A database begins with zeros."""


class PipeError(BackupError):
    """The backup has not arrived intact, for example because an SSH connection broke."""


def is_piped(word: str) -> bool:
    """Return whether a command's argument names stdin or a pipe."""
    return word in _STDIN or Path(word).is_fifo()


def backup_name(word: str) -> str:
    """Return the name of a command's argument in messages."""
    return "stdin" if word in _STDIN else str(Path(word))


@contextmanager
def backup_file(word: str, data_dir: Path | None = None, *, needs_checksum: bool = False) -> Iterator[Path]:
    """Yield a file with the backup that a command's argument names: a file, a pipe, or ``-`` for stdin.

    Args:
        word: The argument.
        data_dir: The copy of a pipe is on the disk of this directory, which need not exist. None is TMPDIR.
        needs_checksum: Whether a pipe must end with a checksum.

    Raises:
        PipeError: The pipe has ended too early, its backup is damaged, or the disk is full.
        BackupError: The input is a terminal, or is compressed.
        OSError: The pipe cannot be opened.
    """
    if not is_piped(word):
        yield Path(word)
        return
    name = backup_name(word)
    if word in _STDIN and sys.stdin.isatty():
        raise BackupError("stdin is a terminal: send the backup through a pipe, or name its file")
    folder = _nearest_folder(data_dir) if data_dir else Path(tempfile.gettempdir())
    with (
        nullcontext(sys.stdin.buffer) if word in _STDIN else open(word, "rb") as pipe,
        _temporary_file(folder) as (file, path),
    ):
        try:
            size = _copy(pipe, file, name)
        except OSError as error:
            with suppress(OSError):
                file.close()  # it tries to write its buffer again
            raise PipeError(f"cannot copy {name} to {folder}: {(error.strerror or '').lower()}") from None
        if not size:
            raise PipeError(f"{name} is empty: the command that writes the backup may have failed")
        if size % _SECTOR_BYTES not in ((_DIGEST_BYTES,) if needs_checksum else (0, _DIGEST_BYTES)):
            raise PipeError(f"the backup is incomplete: {name} ends after {size} bytes, without a checksum")
        try:
            yield path
        except BackupError as error:  # a backup that was cut between two pages looks damaged
            raise PipeError(str(error).replace(str(path), name)) from None


def _nearest_folder(path: Path) -> Path:
    path = Path(os.path.realpath(path))
    return next(folder for folder in (path, *path.parents) if is_dir(folder))


@contextmanager
def _temporary_file(folder: Path) -> Iterator[tuple[IO[bytes], Path]]:
    """Yield a file and its path. With ``/proc`` it needs no name, so a killed process leaves nothing."""
    descriptors = Path(os.path.realpath("/proc/self/fd"))
    if is_dir(descriptors):
        with tempfile.TemporaryFile(dir=folder) as file:
            yield file, descriptors / str(file.fileno())
    else:  # the folder may be the data directory, which must stay empty
        with tempfile.NamedTemporaryFile(prefix="kvorumutl-") as named:
            yield named, Path(named.name)


def _copy(pipe: IO[bytes], file: IO[bytes], name: str) -> int:
    """Copy the pipe to its end. Returns the number of bytes."""
    with ProgressLine(f"Reading {name}", form=human_bytes) as progress:
        while piece := pipe.read(_READ_BYTES):
            for start, program in _COMPRESSED.items():
                if not progress.done and piece.startswith(start):
                    raise BackupError(f"{name} is compressed: send it through {program} -d first")
            file.write(piece)
            progress.add(len(piece))
    file.flush()
    return progress.done
