"""``verify``: check a member's files, and name each damaged file, the problem and the remedy.

It reads three parts completely: the database (``storage/mvcc/maintenance/check.py``, the store's own
invariants, then the other tables), every record of the log, and every ``.snap`` file. Then it compares them
as a member does when it starts (``server/checks/log_check.py``).
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Final

from kvorum.base.presence import is_file
from kvorum.proto.etcdserver_pb2 import Metadata
from kvorum.raft.codec import decode_entry
from kvorum.raft.types import SnapshotMetadata
from kvorum.server.checks.log_check import find_mismatch
from kvorum.server.checks.table_check import check_tables
from kvorum.storage.damage import REMEDY, without_remedy
from kvorum.storage.mvcc.errors import BackendError, DamagedDatabaseError, NewerFormatError
from kvorum.storage.mvcc.maintenance.check import Report, check_database
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.snap_file import SnapFileError, read_snap_file, snap_name
from kvorum.storage.v2.store import V2Store
from kvorum.storage.wal.errors import CorruptWalError, WalError
from kvorum.storage.wal.record import ENTRY_TYPE, WalSnapshot
from kvorum.storage.wal.recovery import read_log, verify
from kvorum.storage.wal.wal import Wal
from kvorum.tools.utl.datadir import DataDir
from kvorum.tools.utl.stopped_member import checked_folders

SNAP_REMEDY: Final = (
    "move the file away: the member starts from an older one if the log still reaches back to it"
)
_LOST_SNAP_REMEDY: Final = f"start the member, which tries an older file; if that fails, {REMEDY}"
TOGETHER_REMEDY: Final = f"check --wal-dir, or restore the member's directory as a whole; otherwise, {REMEDY}"


@dataclass(frozen=True)
class FileFault:
    file: str
    problem: str
    remedy: str


@dataclass(frozen=True)
class VerifyResult:
    records: int
    keys: int
    revision: int
    consistent_index: int
    last_index: int
    snapshots: int
    findings: tuple[FileFault, ...]


def verify_data_dir(data: DataDir, on_record: Callable[[], None] = lambda: None) -> VerifyResult:
    """Check all files. Raises DataDirError if there is no database, and PermissionError."""
    findings: list[FileFault] = []
    with ExitStack() as stack:
        report, store = _database(data, findings, on_record, stack)
        snapshot_index, last_index = _log(data, findings)
        names = data.snap_names()
        findings += _snapshots(data, names)
        if store is not None and not findings:
            findings += _together(data, snapshot_index, store)
    return VerifyResult(
        records=report.records if report else 0,
        keys=report.keys if report else 0,
        revision=report.revision if report else 0,
        consistent_index=report.consistent_index if report else 0,
        last_index=last_index,
        snapshots=len(names),
        findings=tuple(findings),
    )


def _database(
    data: DataDir, findings: list[FileFault], on_record: Callable[[], None], stack: ExitStack
) -> tuple[Report | None, Store | None]:
    file = str(data.database)
    report = store = None
    try:
        if is_file(data.database):
            data.database.open("rb").close()  # LMDB's error would not tell a missing permission from damage
            report = check_database(file, on_record)
            findings += [FileFault(file, problem, REMEDY) for problem in report.problems]
        if not findings:
            store = stack.enter_context(data.copy_of_store())
            store.check_invariants()
            check_tables(store)
            V2Store(store, lambda: 0).check_invariants()
    except NewerFormatError:
        raise
    except DamagedDatabaseError as error:
        findings.append(FileFault(file, f"the database is damaged: {error.fault}", REMEDY))
    except (BackendError, AssertionError) as error:
        findings.append(FileFault(file, str(error), REMEDY))
    return report, store


def _log(data: DataDir, findings: list[FileFault]) -> tuple[int, int]:
    """Decode every entry. Returns the index of the newest committed snapshot, and the last index."""
    folder, last_entry = str(data.wal), 0

    def note(_path: str, _offset: int, kind: int, record: bytes) -> None:
        nonlocal last_entry  # without a start, the reader skips the entries
        if kind == ENTRY_TYPE:
            last_entry = decode_entry(record).index

    try:
        reader = read_log(folder, on_record=note)
        reader.finish(folder)
        committed = (marker for marker in reader.markers if marker.index <= reader.state.commit)
        # The marker of a slow, older snapshot can follow that of a newer one.
        newest = max(committed, key=lambda marker: marker.index, default=WalSnapshot())
        verify(folder, newest)  # after it, no committed entry may be missing
    except CorruptWalError as error:
        findings.append(_in_segment(error))
    except WalError as error:
        findings.append(FileFault(folder, without_remedy(error), REMEDY))
    except PermissionError:
        raise
    except OSError as error:
        findings.append(FileFault(error.filename or folder, error.strerror or str(error), REMEDY))
    else:
        return newest.index, max(last_entry, newest.index)
    return 0, 0


def _in_segment(error: CorruptWalError) -> FileFault:
    return FileFault(error.path, f"{error.reason} at byte offset {error.offset}", REMEDY)


def _snapshots(data: DataDir, names: list[str]) -> Iterator[FileFault]:
    for name in names:
        path = str(data.snap / name)
        try:
            metadata = read_snap_file(path).metadata
        except PermissionError:
            raise
        except (SnapFileError, OSError) as error:
            yield FileFault(path, without_remedy(error), SNAP_REMEDY)
            continue
        if snap_name(metadata.term, metadata.index) != name:
            yield FileFault(path, "its content is another snapshot than its name says", SNAP_REMEDY)


def _together(data: DataDir, newest: int, store: Store) -> Iterator[FileFault]:
    start = SnapshotMetadata()
    if newest:
        path = max(data.snap.glob(f"*-{newest:016x}.snap"), default=None)
        if path is None:
            problem = f"the log has a marker of a snapshot at index {newest}, but there is no such file"
            yield FileFault(str(data.snap), problem, _LOST_SNAP_REMEDY)
            return
        start = read_snap_file(str(path)).metadata
    try:
        wal = Wal.open_for_read(str(data.wal), WalSnapshot(start.index, start.term))
        metadata, _, entries = wal.read_all(checked_folders(data).expected)
    except CorruptWalError as error:
        yield _in_segment(error)
        return
    except WalError as error:
        yield FileFault(str(data.wal), without_remedy(error), TOGETHER_REMEDY)
        return
    if mismatch := find_mismatch(store, Metadata.FromString(metadata).NodeID, start, entries):
        yield FileFault(str(data.database), mismatch, TOGETHER_REMEDY)
