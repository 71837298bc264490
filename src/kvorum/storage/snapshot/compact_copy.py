"""Copies a member's committed state to a new file without free pages, in a separate process."""

import sys
from collections.abc import Sequence

from kvorum.runtime.helpers.child import DATABASE_DAMAGED, NICENESS, end_with_member
from kvorum.storage.damage import DamageError
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.lmdb.files import CommittedReader, FileIdentity


def main(argv: Sequence[str]) -> int:
    """Copy a database. Errors go to standard error.

    The arguments are ``<database> <map bytes> <inode of the database> <inode of its lock> <file to create>``.
    The niceness of the process may follow.
    """
    path, target = argv[0], argv[4]
    map_bytes, data, lock = map(int, argv[1:4])
    try:
        with CommittedReader(path, map_bytes, FileIdentity(data, lock)) as view:
            view.copy_to(target)
    except (BackendError, OSError) as error:
        sys.stderr.write(f"{error}\n")
        return DATABASE_DAMAGED if isinstance(error, DamageError) else 1
    return 0


if __name__ == "__main__":
    end_with_member(niceness=int(sys.argv[6]) if sys.argv[6:] else NICENESS)
    sys.exit(main(sys.argv[1:]))
