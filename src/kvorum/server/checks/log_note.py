"""A note in the database about the member's log: where it is, and where it ended at the last orderly stop.

The place tells a log that is lost from a wrong ``--wal-dir`` or a volume that is not mounted. The end tells a
damaged last record from a torn write (``storage/wal/expected.py``).

The note has a sector of its own in the unused rest of the first page, like the sync record. So it stays with
the file that it describes, and no backup or snapshot contains it. It is never synced and may be missing,
because it only adds evidence: an older note is true as well.
"""

import os
import struct
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from kvorum.storage.own_directory import is_replaced
from kvorum.storage.wal.expected import LogEnd

_OFFSET: Final = 1024
_MAGIC: Final = b"kvorumLN"
_PLACE_BYTES: Final = 400
_NOTE: Final = struct.Struct(f"<8sQQ64p{_PLACE_BYTES}s")
_CRC_BYTES: Final = 4


class LogNote(NamedTuple):
    """The contents of a note. Both are empty if the database has none."""

    place: str = ""
    end: LogEnd = LogEnd()


def place_of(wal: Path, member: Path) -> str:
    """Describe where a log is. The text stays the same if a data directory moves together with its log."""
    wal, member = Path(os.path.realpath(wal)), Path(os.path.realpath(member))
    place = str(wal.relative_to(member.parent) if wal.is_relative_to(member) else wal)
    mount = next(folder for folder in (wal, *wal.parents) if os.path.ismount(folder))
    if not member.is_relative_to(mount) or os.stat(mount).st_dev != os.stat(member).st_dev:
        place += f" on the volume at {mount}"
    return os.fsencode(place)[-_PLACE_BYTES:].decode("utf-8", "ignore")


def read_note(database: str) -> LogNote:
    """Return the note of a database, which may be missing or damaged."""
    data = b""
    if os.path.isfile(database):
        with suppress(OSError), open(database, "rb", buffering=0) as file:
            data = os.pread(file.fileno(), _NOTE.size + _CRC_BYTES, _OFFSET)
    if not data.startswith(_MAGIC) or data != _sealed(data[: _NOTE.size]):
        return LogNote()
    _, sequence, offset, metadata, place = _NOTE.unpack_from(data)
    return LogNote(place.rstrip(b"\0").decode(), LogEnd(metadata, sequence, offset))


def update_note(database: str, *, place: str = "", end: LogEnd | None = None) -> None:
    """Change a part of the note. A failure is ignored: the database's own writes report a failing disk."""
    old = read_note(database)
    place, end = place or old.place, end or old.end
    if LogNote(place, end) != old and not is_replaced(database):
        fields = _NOTE.pack(_MAGIC, end.sequence, end.offset, end.metadata, place.encode())
        with suppress(OSError), open(database, "r+b", buffering=0) as file:
            os.pwrite(file.fileno(), _sealed(fields), _OFFSET)


def _sealed(fields: bytes) -> bytes:
    return fields + zlib.crc32(fields).to_bytes(_CRC_BYTES, "little")
