"""Writes a member's committed state as a bbolt file, in a separate process.

Copying a million keys must not delay the member, and a thread beside the event loop would compete for the
interpreter lock. LMDB lets another process read the last committed state for as long as that takes. The
arguments identify the database (``mvcc.lmdb.files.FileIdentity``). The result says which state was exported:
consistent index, term and configuration are read in the same transaction as everything else.

An export is complete, or it fails. The reader verifies each record, and the count and digest of each table.
The member compares the result with its store (``server/snapshots/transfer.py``).

The bbolt file is written to an inherited file descriptor. Standard output receives a line of JSON
(``ExportResult``), then the v2 tree as JSON. Exit codes: 0; 3: the database was replaced, so try again; 4:
it is damaged; 1: any other error. The last two come with a line on standard error.
"""

import json
import os
import sys
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from typing import BinaryIO

from kvorum.base.steps import Steps
from kvorum.raft.codec import CodecError, decode_conf_state, encode_conf_state
from kvorum.runtime.helpers.child import DATABASE_DAMAGED, DATABASE_REPLACED, end_with_member
from kvorum.storage.damage import DamageError
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.lmdb.files import CommittedReader, CommittedTables, FileIdentity, FileReplacedError
from kvorum.storage.snapshot.bbolt_writer import BboltWriter, in_batches
from kvorum.storage.snapshot.schema import (
    BUCKETS,
    CLUSTER_VERSION,
    KEY,
    META,
    SnapshotPosition,
    keys_to_etcd,
    own_position,
    to_etcd,
    with_storage_version,
    without_v3,
)
lazy from kvorum.storage.snapshot.v2_buckets import write_v2
lazy from kvorum.storage.v2 import dump


@dataclass(frozen=True)
class ExportResult:
    size: int
    """Size of the bbolt file in bytes; for the direct form, that of the database."""
    index: int
    term: int
    conf_state: str
    """Raft's configuration as protobuf, in hex."""
    v2_bytes: int
    revision: int

    @classmethod
    def of(cls, view: CommittedTables, size: int, v2_bytes: int) -> ExportResult:
        position = own_position(lambda key: view.get(META, key))
        conf_state = encode_conf_state(position.conf_state).hex()
        return cls(size, position.index, position.term, conf_state, v2_bytes, view.revision())

    @classmethod
    def from_line(cls, line: bytes) -> ExportResult:
        return cls(**json.loads(line))

    @property
    def position(self) -> SnapshotPosition:
        return SnapshotPosition(self.index, self.term, decode_conf_state(bytes.fromhex(self.conf_state)))


def export(view: CommittedReader, file: BinaryIO, *, with_v3: bool = True, with_v2: bool = False) -> int:
    """Write the committed state into a file; return the file's size in bytes.

    Without ``with_v3``, the file has only the members and the log position. ``with_v2`` is for a backup,
    which has no other place for the v2 tree. Raises OSError, BackendError or CodecError.
    """
    writer = BboltWriter(file)
    for _ in export_in_steps(view, writer, with_v3=with_v3, with_v2=with_v2):
        writer.flush()
    return writer.finish()


def export_in_steps(
    view: CommittedTables, writer: BboltWriter, *, with_v3: bool, with_v2: bool
) -> Steps[None]:
    """Pass the buckets of ``export`` to a writer, which the caller flushes after each step, and finishes."""
    view.check_is_store()
    for bucket in BUCKETS:
        if bucket == KEY:
            yield from writer.bucket_in_steps(KEY, map(keys_to_etcd, view.revisions() if with_v3 else ()))
            continue
        records = to_etcd(bucket, view.records(bucket))
        if not with_v3:
            records = without_v3(bucket, records)
        if bucket == META:
            records = with_storage_version(records, view.get(b"cluster", CLUSTER_VERSION))
        yield from writer.bucket_in_steps(bucket, in_batches(records))
    if with_v2:
        yield from write_v2(view, writer)


def v2_tree(view: CommittedReader, form: str) -> bytes:
    """Return the v2 tree. Raises OSError if it is too large.

    The form is ``json`` or ``members`` for another member's snapshot, with or without clients' keys;
    ``records`` for ``server/v2/recovery.py``; or ``none`` for a client's snapshot, whose file has the tree.
    """
    if form == "none":
        return b""
    v2 = (
        dump.pack_records(view) if form == "records" else dump.save_json(view, members_only=form == "members")
    )
    dump.check_size(len(v2))
    return v2


def main(argv: Sequence[str]) -> int:
    """Export a database.

    The arguments are ``<form of the v2 tree> <database> <map bytes> <inode of the database> <inode of its
    lock> <descriptor to write to>``. Without the last one, only the v2 tree is exported. The inodes are 0
    for a file that no process has open.
    """

    def write(view: CommittedReader, v2: bytes) -> None:
        size = 0
        for descriptor in argv[5:]:
            with os.fdopen(int(descriptor), "wb") as file:
                size = export(view, file, with_v2=argv[0] == "none")
        report(view, size, v2)

    return run_export(argv, write)


def report(view: CommittedReader, size: int, v2: bytes) -> SnapshotPosition:
    """Write the result and the v2 tree to standard output. Returns the log position in the result."""
    result = ExportResult.of(view, size, len(v2))
    sys.stdout.buffer.write(json.dumps(asdict(result)).encode() + b"\n")
    sys.stdout.buffer.write(v2)
    return result.position


def run_export(argv: Sequence[str], write: Callable[[CommittedReader, bytes], None]) -> int:
    """Call ``write`` with the database and the v2 tree that the arguments name. Returns the exit code."""
    v2_form, path = argv[:2]
    map_bytes, data, lock = map(int, argv[2:5])
    try:
        with CommittedReader(path, map_bytes, FileIdentity(data, lock) if data else None) as view:
            view.check_is_store()
            write(view, v2_tree(view, v2_form))
        sys.stdout.buffer.flush()
    except FileReplacedError:
        return DATABASE_REPLACED
    except (BackendError, OSError, CodecError) as error:
        sys.stderr.write(f"{error}\n")
        return DATABASE_DAMAGED if isinstance(error, DamageError) else 1
    return 0


if __name__ == "__main__":
    end_with_member()
    sys.exit(main(sys.argv[1:]))
