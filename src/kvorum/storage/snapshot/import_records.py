"""Creates a database from a snapshot in the direct form (``record_stream.py``), in a separate process.

The stream comes on standard input, while the member receives it. If the member ends, the stream is
incomplete, and this process ends too. The v2 tree, the members and the log position are written as by
``import_bbolt.py``.
"""

import sys
from collections.abc import Sequence
from contextlib import nullcontext

from kvorum.runtime.helpers.child import NICENESS, STANDARD_INPUT, end_with_member
from kvorum.runtime.system.priority import lower_priority
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.snapshot.import_bbolt import ImportResult, run_import, write_database
from kvorum.storage.snapshot.record_stream import RecordReader
from kvorum.storage.snapshot.schema import SnapshotPosition


def main(argv: Sequence[str]) -> int:
    """Import a stream. The arguments are those of ``import_bbolt.main``; the file may be STANDARD_INPUT."""
    source, target = argv[:2]

    def create(position: SnapshotPosition, sent_v2: bytes, v2: bytes | CommittedReader) -> ImportResult:
        with nullcontext(sys.stdin.buffer) if source == STANDARD_INPUT else open(source, "rb") as file:
            reader = RecordReader(file, position, sent_v2)
            return write_database(target, reader.size_bytes, reader.tables(), position, v2)

    return run_import(argv, create)


if __name__ == "__main__":
    if sys.argv[1] == STANDARD_INPUT:
        lower_priority(NICENESS)
    else:
        end_with_member()
    sys.exit(main(sys.argv[1:]))
