"""A note in the database about the member's log: where it is, and how far it was durable.

The place tells a log that is lost from a wrong ``--wal-dir`` or a volume that is not mounted. The end tells a
damaged last record from a torn write (``storage/wal/expected.py``). The end at the last orderly stop also
shows that the database was complete then. A running member notes its synced end on each tick, which costs
far less than a commit that would give the same evidence.

The note has two sectors in the unused rest of the first page, like the sync record. So it stays with the file
that it describes, and no backup or snapshot contains it. It is never synced and may be missing, because it
only adds evidence: an older note is true as well.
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
_SYNCED_OFFSET: Final = 1536
_SYNCED_MAGIC: Final = b"kvorumLS"
_CRC_BYTES: Final = 4


class LogNote(NamedTuple):
    """The contents of a note. They are empty if the database has none."""

    place: str = ""
    end: LogEnd = LogEnd()
    """Where the log ended at the last orderly stop."""
    synced: LogEnd = LogEnd()
    """How far it has been synced since."""

    @property
    def least(self) -> LogEnd:
        return max(self.end, self.synced, key=lambda end: (end.sequence, end.offset))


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
            data = os.pread(file.fileno(), _SYNCED_OFFSET + _NOTE.size + _CRC_BYTES, 0)
    place, end = _decode(data[_OFFSET:], _MAGIC)
    return LogNote(place, end, _decode(data[_SYNCED_OFFSET:], _SYNCED_MAGIC)[1])


def update_note(database: str, *, place: str = "", end: LogEnd | None = None) -> None:
    """Change a part of the note. A failure is ignored: the database's own writes report a failing disk."""
    old = read_note(database)
    new = LogNote(place or old.place, end or old.end, LogEnd() if end else old.synced)
    if new != old and not is_replaced(database):
        with suppress(OSError), open(database, "r+b", buffering=0) as file:
            os.pwrite(file.fileno(), _encode(_MAGIC, new.end, new.place), _OFFSET)
            note_synced(file.fileno(), new.synced)


def note_synced(database: int, end: LogEnd) -> None:
    """Note in an open database how far its log is synced. Raises OSError."""
    os.pwrite(database, _encode(_SYNCED_MAGIC, end, ""), _SYNCED_OFFSET)


def _encode(magic: bytes, end: LogEnd, place: str) -> bytes:
    return _sealed(_NOTE.pack(magic, end.sequence, end.offset, end.metadata, place.encode()))


def _decode(data: bytes, magic: bytes) -> tuple[str, LogEnd]:
    if not data.startswith(magic) or not data.startswith(_sealed(data[: _NOTE.size])):
        return "", LogEnd()
    _, sequence, offset, metadata, place = _NOTE.unpack_from(data)
    return place.rstrip(b"\0").decode(), LogEnd(metadata, sequence, offset)


def _sealed(fields: bytes) -> bytes:
    return fields + zlib.crc32(fields).to_bytes(_CRC_BYTES, "little")
