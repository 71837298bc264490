"""Converts a bbolt file to a Kvorum database, in a separate process.

All pages and records of the file are checked, and so is its log position. The new database is durable, but
does not yet have the name under which a member opens it.

A member of etcd 3.6 or later sends no v2 tree, and a member of Kvorum may send one that lacks writes. Then
the receiving member copies its own tree from its present database, unless the sent one is newer. The new
database records that the tree lacks writes, so that ``server/v2/recovery.py`` replaces it.

The file must not be at a later log position than the snapshot's message. Otherwise the v2 tree, which came in
the message, would lack the entries in between. The file may be at an earlier position, because etcd before
3.5 does not record the index of every entry. The message's position is used.
"""

import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from kvorum.base.tables import CLUSTER_TABLE, V2_MEMBERS_KEY
from kvorum.raft.codec import encode_conf_state
from kvorum.runtime.helpers.child import DATABASE_DAMAGED, DATABASE_REPLACED, end_with_member
from kvorum.storage.mvcc.backend import CONF_STATE, CONSISTENT_INDEX, TERM
from kvorum.storage.mvcc.errors import BackendError, DamagedDatabaseError
from kvorum.storage.mvcc.lmdb.files import BulkWriter, CommittedReader, FileIdentity, FileReplacedError
from kvorum.storage.snapshot.bbolt_format import BboltError
from kvorum.storage.snapshot.bbolt_reader import BboltReader
from kvorum.storage.snapshot.import_members import adopt_members
from kvorum.storage.snapshot.record_stream import RecordStreamError
from kvorum.storage.snapshot.schema import (
    BUCKETS,
    META,
    SchemaError,
    SnapshotPosition,
    etcds_position,
    from_etcd,
    own_position,
)
from kvorum.storage.snapshot.snap_file import SnapFileError, read_snap_file
from kvorum.storage.snapshot.v2_buckets import read_v2
from kvorum.storage.v2.dump import TreeError, complete_up_to, copy_v2, lacks_after, load_v2

_COUNTED_BYTES: Final = 1024 * 1024
IMPORT_ERRORS: Final = (BboltError, SchemaError, TreeError, BackendError, OSError)


class ImportResult(NamedTuple):
    records: int
    unknown_buckets: tuple[bytes, ...]
    """Buckets that Kvorum does not know and that were skipped."""
    sync_seconds: float


def import_database(
    source: str,
    target: str,
    position: SnapshotPosition | None,
    v2: bytes | CommittedReader,
    count: Callable[[int], None] | None = None,
) -> ImportResult:
    """Create the database ``target`` from the bbolt file ``source``.

    Args:
        target: a path where no file exists. After an error, the caller must remove the file.
        position: the snapshot's log position; None to use the file's own.
        v2: etcd's JSON of the v2 tree, or the database to copy it from. Without either, and without a
            ``position``, the file is a backup, which may have the tree itself.
        count: called now and then with the size of the records that were read since.

    Raises:
        BboltError, SchemaError, TreeError: the file or the tree is invalid, or at another position.
        BackendError, OSError: the disk failed.
    """
    with BboltReader(source) as reader:
        meta = dict(reader.records(META))
        found = etcds_position(meta.get)
        if position is not None and found.index > position.index:
            raise SchemaError(f"{source} is at index {found.index}, its message at {position.index}")
        tables = read_v2(reader) if position is None and v2 == b"" else {}
        for name in BUCKETS:
            records = reader.records(name)
            tables[name] = from_etcd(name, records if count is None else _counting(records, count))
        written = write_database(target, reader.size_bytes, tables.items(), position, v2)
        return written._replace(unknown_buckets=tuple(name for name in reader.buckets if name not in tables))


def write_database(
    target: str,
    expected_bytes: int,
    tables: Iterable[tuple[bytes, Iterable[tuple[bytes, bytes]]]],
    position: SnapshotPosition | None,
    v2: bytes | CommittedReader,
) -> ImportResult:
    writer = BulkWriter(target, expected_bytes)
    try:
        count = sum(writer.append(name, records) for name, records in tables)
        if position is not None:
            writer.put(META, CONSISTENT_INDEX, position.index.to_bytes(8, "big"))
            writer.put(META, TERM, position.term.to_bytes(8, "big"))
            writer.put(META, CONF_STATE, encode_conf_state(position.conf_state))
        if isinstance(v2, bytes):
            load_v2(v2, writer)
        else:
            copy_v2(v2, writer, _complete_up_to(v2))
        if position is None or not isinstance(v2, bytes):
            writer.delete(CLUSTER_TABLE, V2_MEMBERS_KEY)  # etcd does not keep it up to date
        configured = () if position is None else (*position.conf_state.voters, *position.conf_state.learners)
        try:
            adopt_members(writer, configured)
        except (ValueError, TypeError) as error:
            raise TreeError(f"the members in the v2 tree are not etcd's: {error}") from error
        started = time.perf_counter()
        writer.finish()
    except BaseException:
        writer.abandon()
        raise
    return ImportResult(count, (), time.perf_counter() - started)


def _counting(
    records: Iterable[tuple[bytes, bytes]], count: Callable[[int], None]
) -> Iterator[tuple[bytes, bytes]]:
    size = 0
    for record in records:
        yield record
        size += len(record[0]) + len(record[1])
        if size >= _COUNTED_BYTES:
            count(size)
            size = 0
    count(size)


def _complete_up_to(own: CommittedReader) -> int:
    return complete_up_to(own, own_position(lambda key: own.get(META, key)).index)


def main(argv: Sequence[str]) -> int:
    """Convert a file. Errors go to standard error.

    The arguments are ``<bbolt file> <database to create> <.snap file of the message>``. If the message has no
    complete v2 tree, they continue with the member's present database: ``<database> <map bytes> <inode of the
    database> <inode of its lock>``.
    """
    return run_import(argv, lambda position, _sent_v2, v2: import_database(argv[0], argv[1], position, v2))


def run_import(
    argv: Sequence[str], create: Callable[[SnapshotPosition, bytes, bytes | CommittedReader], ImportResult]
) -> int:
    """Call ``create`` with the message's position, its v2 tree and the tree to use. Returns the exit code."""
    message, *present = argv[2:]
    try:
        snapshot = read_snap_file(message)
        metadata = snapshot.metadata
        position = SnapshotPosition(metadata.index, metadata.term, metadata.conf_state)
        if present:
            path, (map_bytes, data, lock) = present[0], map(int, present[1:])
            with CommittedReader(path, map_bytes, FileIdentity(data, lock)) as own:
                sent = lacks_after(snapshot.data)
                is_newer = sent is not None and sent > _complete_up_to(own)
                taken = create(position, snapshot.data, snapshot.data if is_newer else own)
        else:
            taken = create(position, snapshot.data, snapshot.data)
    except FileReplacedError:
        return DATABASE_REPLACED
    except (*IMPORT_ERRORS, SnapFileError, RecordStreamError) as error:
        sys.stderr.write(f"{error}\n")
        is_own = isinstance(error, DamagedDatabaseError) and error.path in present
        return DATABASE_DAMAGED if is_own else 1
    sys.stdout.write(f"{taken.records} {taken.sync_seconds}\n")
    sys.stdout.writelines(name.decode("utf-8", "backslashreplace") + "\n" for name in taken.unknown_buckets)
    return 0


if __name__ == "__main__":
    end_with_member()
    sys.exit(main(sys.argv[1:]))
