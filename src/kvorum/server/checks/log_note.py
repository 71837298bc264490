"""A note in the database about the member's log: where it is, and how far it was durable.

The place tells a log that is lost from a wrong ``--wal-dir`` or a volume that is not mounted. The end tells a
damaged last record from a torn write (``storage/wal/expected.py``). The end at the last orderly stop also
shows that the database was complete then. A running member notes its synced end on each tick, which costs
far less than a commit that would give the same evidence.

The note has a sector of its own in the unused rest of the first page, like the sync record. So it stays with
the file that it describes, and no backup or snapshot contains it. It is never synced and may be missing,
because it only adds evidence: an older note is true as well.

A running member repeats the note's CRC after it. Release 0.4.0 does not know that mark, but makes it invalid
whenever it writes another end.
"""

import os
import struct
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from kvorum.storage.mvcc.sync_record import has_record
from kvorum.storage.own_directory import is_replaced
from kvorum.storage.wal.expected import LogEnd

_OFFSET: Final = 1024
_MAGIC: Final = b"kvorumLN"
_PLACE_BYTES: Final = 400
_NOTE: Final = struct.Struct(f"<8sQQ64p{_PLACE_BYTES}s")
_CRC_BYTES: Final = 4


class LogNote(NamedTuple):
    """The contents of a note. They are empty if the database has none."""

    place: str = ""
    least: LogEnd = LogEnd()
    """A position up to which the log was durable."""
    is_final: bool = True
    """Whether the member has stopped there in order, and the database has all writes of the log."""

    @property
    def end(self) -> LogEnd:
        """Where the log ended at an orderly stop, if the member has written nothing since."""
        return self.least if self.is_final else LogEnd()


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
            data = os.pread(file.fileno(), _NOTE.size + 2 * _CRC_BYTES, _OFFSET)
    if not data.startswith(_MAGIC) or not data.startswith(sealed := _sealed(data[: _NOTE.size])):
        return LogNote()
    _, sequence, offset, metadata, place = _NOTE.unpack_from(data)
    is_final = data != sealed + sealed[-_CRC_BYTES:]
    return LogNote(place.rstrip(b"\0").decode(), LogEnd(metadata, sequence, offset), is_final)


def update_note(database: str, *, place: str = "", end: LogEnd | None = None, is_final: bool = True) -> None:
    """Change a part of the note. A failure is ignored: the database's own writes report a failing disk."""
    old = read_note(database)
    new = LogNote(place or old.place, end or old.least, is_final and (end is not None or old.is_final))
    if new != old and not is_replaced(database):
        with suppress(OSError), open(database, "r+b", buffering=0) as file:
            write_note(file.fileno(), new)


def note_if_crashed(database: str) -> None:
    """Keep the fact that a member has crashed, because opening its database removes the sync record."""
    with suppress(OSError):
        if os.path.isfile(database) and has_record(database):
            update_note(database, is_final=False)


def write_note(database: int, note: LogNote) -> None:
    """Replace the note of an open database. Raises OSError."""
    end = note.least
    sealed = _sealed(_NOTE.pack(_MAGIC, end.sequence, end.offset, end.metadata, note.place.encode()))
    crc = sealed[-_CRC_BYTES:]
    os.pwrite(database, sealed + (bytes(byte ^ 0xFF for byte in crc) if note.is_final else crc), _OFFSET)


def _sealed(fields: bytes) -> bytes:
    return fields + zlib.crc32(fields).to_bytes(_CRC_BYTES, "little")
