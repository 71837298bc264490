"""Describes the data in a member's files without changing them, in a separate process.

The database alone may lack the last writes, so the rest of the log is applied to a temporary copy. A running
member uses this for the files that have replaced its own (``member/integrity/replaced_directory.py``). They
may be damaged, which can crash their reader.
"""

import shutil
import sys
import time
from pathlib import Path

from kvorum.base.limits import INITIAL_MAP_BYTES
from kvorum.member.migrate.member_folders import MemberFolders, apply_entries, replica_of
from kvorum.runtime.helpers.child import end_with_member
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.mvcc.store import Store


def describe_store(store: Store) -> str:
    count = len(store.index)
    return f"revision {store.revision} and {count} key{'' if count == 1 else 's'}"


def _describe_files(database: str, wal: str, member: Path, scratch: Path) -> str:
    """Describe a database with its log. ``wal`` is empty if there is none."""
    with CommittedReader(database, INITIAL_MAP_BYTES, None) as view:
        view.copy_to(str(scratch / "db"))
    store = Store.open(str(scratch / "db"), clock=time.monotonic, synced=False)
    if not wal:
        return f"{describe_store(store)}, but no log of their own"
    log = MemberFolders(member, Path(wal)).read_log()
    if not log.snapshot.metadata.index <= store.applied.index <= log.last_index:
        return f"{describe_store(store)}, and a log that does not continue their database"
    later = log.entries[store.applied.index - log.snapshot.metadata.index :]
    apply_entries(replica_of(store, log.metadata), later)
    return describe_store(store)


if __name__ == "__main__":
    end_with_member(lambda: shutil.rmtree(sys.argv[4], ignore_errors=True), niceness=0)
    sys.stdout.write(_describe_files(sys.argv[1], sys.argv[2], Path(sys.argv[3]), Path(sys.argv[4])))
