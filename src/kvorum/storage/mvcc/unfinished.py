"""Revisions of which the database holds only a part.

A log entry can change a million keys in one revision. A single commit of all these changes would block the
event loop until the disk has written tens of megabytes. So ``Store.commit_part`` commits such a revision in
parts while the entry is still being applied. A crash must leave no trace of it:

- The first part also contains a marker in the table ``meta``: the packed revision at which the unfinished
  changes begin. The consistent index remains that of the entry before.
- The commit that completes the entry removes the marker.
- If a start finds the marker, it removes the changes, and the log applies the entry again. They are the last
  records of the table ``key``, because revisions ascend.
- Other readers of a database file must ignore the marker and what comes after it (``without_unfinished``).
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Final

from kvorum.storage.mvcc.backend import Backend
from kvorum.storage.mvcc.checksum import KEY_TABLE, META_TABLE

UNFINISHED_REVISION: Final = b"unfinishedRevision"
_REMOVED_AT_ONCE: Final = 1000


def remove_unfinished(backend: Backend) -> None:
    """Remove an unfinished revision in the open transaction. Call it before anything else is written.

    Raises BackendError.
    """
    meta = backend.table(META_TABLE)
    begin = meta.get(UNFINISHED_REVISION)
    if begin is None:
        return
    table = backend.table(KEY_TABLE)
    while keys := [key for key, _ in islice(table.iterate(begin), _REMOVED_AT_ONCE)]:
        for key in keys:
            table.delete(key)
    meta.delete(UNFINISHED_REVISION)


def without_unfinished(
    table: bytes, records: Iterable[tuple[bytes, bytes]], get: Callable[[bytes], bytes | None]
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the records of a table up to an unfinished revision. ``get`` returns a record of ``meta``."""
    if table == META_TABLE:
        return (record for record in records if record[0] != UNFINISHED_REVISION)
    begin = get(UNFINISHED_REVISION) if table == KEY_TABLE else None
    # The rest is read as well, because the digest of a table is verified at its end.
    return iter(records) if begin is None else (record for record in records if record[0] < begin)
