"""The paths of a member's files below its data directory.

| path | content |
|---|---|
| ``member/wal``, or ``--wal-dir`` | the log, in the same format for etcd and Kvorum |
| ``member/snap`` | the snapshots and the database |
| ``member/snap/db`` | the database: a bbolt file for etcd, an LMDB file for Kvorum |
| ``member/revision-times`` | when the revisions were made; the member works without this file |
| ``member/scrub`` | the scrubber's schedule, and whether it has found the member's data to be wrong |
| ``member/skip-revisions`` | asks the first start after a restore to skip revisions |
| ``set-aside`` and five small files in ``member`` | self-repair (``member/integrity/records.py``) |
| ``member/etcd-original`` | etcd's files at the time of a takeover; the member never reads them |
| ``unfinished-command`` | the call of ``kvorumutl`` that creates ``member``, until it has done so |

The type of the database says whose member it is. So one rename hands a member over, and etcd refuses to start
on a member of Kvorum.

Formats 1 and 2 have other paths, which a member leaves at its start (``member/migrate/old_layout.py``). The
tools read such files where they are.
"""

from pathlib import Path
from typing import Final

from kvorum.base.presence import exists, is_dir

MEMBER: Final = "member"
CONVERTED_SUFFIX: Final = ".kvorum"
UNFINISHED_SUFFIX: Final = ".tmp"
LOCK_NAME: Final = "lock"
"""The lock file in the member directory; it has the PID of the process that uses the directory."""
DATABASE_FILE: Final = "db"
OLD_DATABASE_FILE: Final = "kvorum.lmdb"
REVISION_TIMES_FILE: Final = "revision-times"
REVISION_CLOCK_FILE: Final = "revision-clock"
SCRUB_FILE: Final = "scrub"
ARCHIVE_BEHIND_FILE: Final = "archive-behind"
ARCHIVE_CLOCK_FILE: Final = "archive-clock"  # only release 0.2.0 wrote it
ARCHIVE_TIMELINE_FILE: Final = "archive-history"
ARCHIVE_EMPTY_START_FILE: Final = "archive-empty-start"
IDENTITY_FILE: Final = "identity"
HISTORY_FILE: Final = "history"
PEERS_FILE: Final = "peers"
REJOINED_FILE: Final = "rejoined"
RETIRED_FILE: Final = "retired"
LOST_LOG_FILE: Final = "lost-log"
RESTORED_PEERS_FILE: Final = "restored-peers"
SKIP_REVISIONS_FILE: Final = "skip-revisions"
V2_REPLACED_PREFIX: Final = "v2-replaced-"
NEVER_SERVED_FILE: Final = "never-served"
NEXT_START_FILE: Final = "next-start"
SET_ASIDE: Final = "set-aside"
ETCD_ORIGINAL: Final = "etcd-original"
UNFINISHED_COMMAND_FILE: Final = "unfinished-command"
LOST_AND_FOUND: Final = "lost+found"
"""A new file system has this folder, so a directory with nothing else counts as empty."""


def database_file(snap: Path) -> Path:
    """Return the database in a folder of snapshots of any format."""
    old = snap / OLD_DATABASE_FILE
    return old if exists(old) else snap / DATABASE_FILE


def converted_folder(root: Path) -> Path:
    """Return the folder in which formats 1 and 2 keep a member that was taken over."""
    return root / (MEMBER + CONVERTED_SUFFIX)


def unfinished(folder: Path) -> Path:
    """Return the name that a folder has until it is converted completely."""
    return folder.with_name(folder.name + UNFINISHED_SUFFIX)


def is_vacant(root: Path) -> bool:
    """Return whether a data directory is missing, empty, or has only the files of an unfinished command."""
    own = {root / name for name in (UNFINISHED_COMMAND_FILE, NEXT_START_FILE, LOST_AND_FOUND)}
    own.add(unfinished(root / MEMBER))
    return not exists(root) or (is_dir(root) and own.issuperset(root.iterdir()))


def converted_wal_dir(wal_dir: str) -> str:
    """Return the folder of the log that belongs to ``converted_folder``, for a member with ``--wal-dir``."""
    return wal_dir.rstrip("/") + CONVERTED_SUFFIX


def member_folder(root: Path) -> Path:
    converted = converted_folder(root)
    return converted if is_dir(converted) else root / MEMBER


def wal_folder(root: Path, wal_dir: str) -> Path:
    """Return the folder of the log that Kvorum works on. ``wal_dir`` is ``--wal-dir``, or empty."""
    if not wal_dir:
        return member_folder(root) / "wal"
    return Path(converted_wal_dir(wal_dir) if is_dir(converted_folder(root)) else wal_dir)
