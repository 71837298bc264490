"""Turn a crash of LMDB on a damaged database into a message.

The walk before a file is opened cannot prevent a later truncation, or a page that fails under the memory map.
LMDB then causes SIGBUS, SIGSEGV or SIGABRT. The database is blamed only with evidence: the address of a
SIGBUS is in its map, or a new walk finds damage. Any other crash takes its usual course.
"""

import os
import signal
from collections.abc import Callable, Collection
from contextlib import closing, suppress
from typing import NoReturn

from kvorum.runtime.system.fatal_signals import mapped_file, on_crash
from kvorum.storage.mvcc.errors import BackendError, DamagedDatabaseError
from kvorum.storage.mvcc.lmdb.pages import PageError, PageFile
from kvorum.storage.mvcc.lmdb.walk import Walk, check_structure


def explain_crashes(
    path: str, end: Callable[[DamagedDatabaseError], NoReturn], pause: Callable[[], None] = lambda: None
) -> None:
    """Call ``end`` if the database at ``path`` crashes this process. ``pause`` stops other threads' work."""

    def explain(number: int, address: int) -> None:
        with suppress(OSError):
            if number == signal.SIGBUS and mapped_file(address) == os.path.realpath(path):
                end(DamagedDatabaseError(path, "it is truncated, or the disk cannot read one of its pages"))
        pause()
        if (damage := proven_damage(path)) is not None:
            end(damage)

    on_crash(explain)


def proven_damage(path: str, tables: Collection[bytes] = ()) -> DamagedDatabaseError | None:
    """Return the damage that a walk finds in a file which is in use, and which must have ``tables``."""
    first = _damage(path, tables)
    # A commit during the walk can look like damage, but not twice like the same damage.
    return first if first is not None and str(first) == str(_damage(path, tables)) else None


def _damage(path: str, tables: Collection[bytes]) -> DamagedDatabaseError | None:
    try:
        check_structure(path)
        with closing(PageFile(path)) as file:
            if not {*tables} <= Walk(file, file.newest_meta(as_synced=False)).tables().keys():
                return DamagedDatabaseError(path, "it has lost one of its tables")
    except DamagedDatabaseError as error:
        return error
    except BackendError, OSError, PageError:
        pass
    return None
