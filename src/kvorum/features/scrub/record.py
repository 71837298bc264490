"""The file ``member/scrub``: the schedule, and the verdict of the last comparison.

Unlike in other small files, the checksum is a field of the JSON object, and release 0.3.0 expects it there.
"""

import json
import math
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from kvorum.server.checks.state_hash import USERS
from kvorum.storage import small_files
from kvorum.storage.wal.disk import Disk

_OLD_FIELDS: Final = frozenset(("member", "due", "unchecked_since", "has_succeeded", "outvoted"))
"""The fields of the first release with a scrubber. Only a file with exactly these needs no checksum."""


class Record(NamedTuple):
    """The content. Times are seconds since 1970."""

    member: str
    due: float
    """When the next regular scrub begins."""
    unchecked_since: float
    """The end of the last complete scrub, or else the first start with a scrubber."""
    has_succeeded: bool
    outvoted: str
    """How the member's data differs from that of a majority, as a sentence for the operator, or ""."""
    parts: tuple[str, ...]
    """The parts of the data that differ. They decide what the member refuses."""


def load(disk: Disk, path: Path, member: str) -> Record | None:
    """Return a member's record, or None if there is no file, or only that of another member.

    Raises:
        OSError, ValueError: the file cannot be read, so the verdict is unknown.
    """
    content = small_files.read_bytes(disk, path)
    if content is None:
        return None
    try:
        record = _parse(json.loads(content), member)
    except (ValueError, KeyError, TypeError, AttributeError, OverflowError, RecursionError) as error:
        raise ValueError(f"it is damaged: {error}") from error
    return record if record.member == member else None


def save(disk: Disk, path: Path, record: Record) -> None:
    """Replace the file durably. Raises OSError, but a verdict of wrong data may still outlast a restart."""
    fields = record._asdict()
    line = json.dumps(fields | {"checksum": _checksum(fields)}).encode() + b"\n"
    try:
        small_files.replace(disk, path, lambda _unfinished: line)
    except OSError:
        with suppress(OSError, ValueError):  # a file that cannot be read leaves the member in doubt, too
            if record.parts and not ((old := load(disk, path, record.member)) and old.parts == record.parts):
                _leave_in_doubt(disk, path)
        raise


def _leave_in_doubt(disk: Disk, path: Path) -> None:
    """Empty the file, which needs no free space. After a start, the member then has to compare its data."""
    handle = disk.open(str(path), write=True, create=True)
    try:
        disk.truncate(handle, 0)
        disk.fdatasync(handle)
    finally:
        disk.close(handle)
    disk.sync_dir(str(path.parent))


def _parse(fields: dict[str, Any], member: str) -> Record:
    if fields.keys() == _OLD_FIELDS:
        if fields["outvoted"] and fields["member"] != member:
            raise ValueError("it has no checksum, and a verdict on another member")
        fields["parts"] = [USERS] if fields["outvoted"] else []  # the worst case, until the next comparison
    elif fields.pop("checksum", None) != _checksum(fields):
        raise ValueError("the checksum does not match")
    due, since = float(fields["due"]), float(fields["unchecked_since"])
    if not math.isfinite(due + since):
        raise ValueError("a time is not finite")
    verdict = str(fields["outvoted"]), tuple(fields["parts"])
    return Record(fields["member"], due, since, bool(fields["has_succeeded"]), *verdict)


def _checksum(fields: dict[str, Any]) -> str:
    return small_files.encode(fields).partition(b" ")[0].decode()
