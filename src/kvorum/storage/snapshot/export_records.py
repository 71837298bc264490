"""Streams a member's committed state in the direct form (``record_stream.py``), in a separate process.

Standard output receives the same as from ``export_bbolt.py``, and then the stream. The exit codes are the
same, too. The process keeps its read transaction until the member has taken the whole stream.
"""

import os
import sys
from collections.abc import Sequence

from kvorum.runtime.helpers.child import end_with_member
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.snapshot.export_bbolt import report, run_export
from kvorum.storage.snapshot.record_stream import write_records


def main(argv: Sequence[str]) -> int:
    """Export a database. The arguments are those of ``export_bbolt.main``, without a descriptor."""

    def write(view: CommittedReader, v2: bytes) -> None:
        size = os.path.getsize(argv[1])
        write_records(view, sys.stdout.buffer, size, report(view, size, v2), v2)

    return run_export(argv, write)


if __name__ == "__main__":
    end_with_member()
    sys.exit(main(sys.argv[1:]))
