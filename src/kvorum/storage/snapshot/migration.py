"""Converts a member's database of the formats 1 to 4 to format 5, which has checksums.

All records are written to a new file, which is synced and then takes the place of the old one with a single
rename. Before the rename, the old file is complete and the previous release can still use it. Both releases
remove the new file at their next start, because its name marks it as temporary (``pending_install.py``).

Free space is not estimated beforehand: the member does not serve yet, so a copy that fails does it no harm.
"""

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from kvorum.base.limits import INITIAL_MAP_BYTES
from kvorum.base.presence import is_file
from kvorum.runtime import failpoint
from kvorum.runtime.system.file_sync import sync_path
from kvorum.storage.mvcc.backend import recover_file
from kvorum.storage.mvcc.checksum import META_TABLE
from kvorum.storage.mvcc.errors import BackendError, DamagedDatabaseError
from kvorum.storage.mvcc.file_format import FORMAT_VERSION
from kvorum.storage.mvcc.lmdb.files import BulkWriter, CommittedReader
from kvorum.storage.snapshot.pending_install import TEMPORARY_PREFIX
from kvorum.storage.snapshot.plausibility import is_plausible
from kvorum.telemetry.logging import Logger

_PROGRESS_SECONDS: Final = 5.0
_RECORDS_PER_CHECK: Final = 256


def migrate(path: str, log: Logger, clock: Callable[[], float]) -> None:
    """Convert a database that no process has open, unless it is missing or has the current format.

    Raises:
        DamagedDatabaseError: the database is damaged.
        BackendError: the disk failed, or lacks the space for a second copy.
    """
    if not is_file(path) or not os.path.getsize(path):
        return
    with CommittedReader(path, INITIAL_MAP_BYTES, None, only=[META_TABLE]) as old:
        if old.has_checksums:
            return
    directory, started = os.path.dirname(path), clock()
    target = Path(directory, f"{TEMPORARY_PREFIX}-format-{FORMAT_VERSION}")
    try:
        recover_file(path)
        target.unlink(missing_ok=True)
        with CommittedReader(path, INITIAL_MAP_BYTES, None) as old:
            log.info("migrating the database", path=path, format=FORMAT_VERSION, records=old.count_records())
            _copy(old, path, str(target), log, clock)
        if failpoint.enabled:
            failpoint.hit("migration_before_rename")
        target.rename(path)
    except DamagedDatabaseError:
        raise
    except (BackendError, OSError) as error:
        raise BackendError(
            f"cannot migrate the database {path} to format {FORMAT_VERSION}: {error}; the database is"
            " unchanged, so correct the cause and start again, or start the previous release"
        ) from error
    finally:
        target.unlink(missing_ok=True)
    if failpoint.enabled:
        failpoint.hit("migration_after_rename")
    sync_path(directory)
    log.info("migrated the database", path=path, format=FORMAT_VERSION, took=f"{clock() - started:.3f}s")


def _copy(old: CommittedReader, path: str, target: str, log: Logger, clock: Callable[[], float]) -> None:
    """Write all records durably. An unfinished revision keeps its marker, so the start removes it."""
    done, total, reported_at = 0, old.count_records(), clock()

    def counted(table: bytes) -> Iterator[tuple[bytes, bytes]]:
        nonlocal done, reported_at
        for record in old.all_records(table):
            if not is_plausible(table, record[0], record[1]):  # a checksum would hide the damage
                name = table.decode(errors="replace")
                raise DamagedDatabaseError(
                    path, f"the record {record[0].hex()} in the table {name} is invalid"
                )
            yield record
            done += 1
            if not done % _RECORDS_PER_CHECK and clock() >= reported_at + _PROGRESS_SECONDS:
                reported_at = clock()
                log.info("still migrating the database", percent=100 * done // total, records=done)

    writer = BulkWriter(target, old.size_in_use)
    try:
        for table in old.tables:
            writer.append(table, counted(table))
            if failpoint.enabled:
                failpoint.hit("migration_after_table")
        writer.finish()
    except BaseException:
        writer.abandon()
        raise
