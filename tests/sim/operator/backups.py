"""``snapshot save`` and ``snapshot restore``, by the functions that ``kvorumutl`` calls."""

import os
from pathlib import Path

from kvorum.base.limits import INITIAL_MAP_BYTES
from kvorum.member.migrate import new_cluster
from kvorum.member.start.initial_cluster import initial_members
from kvorum.sim.platform import programs
from kvorum.sim.platform.machine import SEGMENT_BYTES
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.lmdb.files import FileIdentity
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot import export_bbolt
from kvorum.storage.snapshot.import_bbolt import import_database
from tests.sim.storms.member import StormMember


def save(member: StormMember, backup: Path) -> bytes:
    """Write a backup of a running member, and return its content."""
    database = str(member.config.database_path)
    with backup.open("wb") as file:
        arguments = "none", database, INITIAL_MAP_BYTES, *FileIdentity.of(database), file.fileno()
        code, _, errors = programs.run(
            programs.PROGRAMS, ["-m", export_bbolt.__name__, *map(str, arguments)], b""
        )
    assert not code, errors
    return backup.read_bytes()


def restore(member: StormMember, backup: Path) -> None:
    """Replace the files of a stopped member by those of a new cluster with its flags."""
    config, database = member.config, str(member.config.database_path)
    member.volume.wipe()
    member.volume.make_dirs(str(config.snap_path))
    members = initial_members(config.initial_members(), config.initial_cluster_token)
    members = sorted(members, key=lambda one: one.id)
    import_database(str(backup), database, None, b"")
    store = Store.open(database, clock=float, with_keys=False)
    new_cluster.replace_members(store, members, lambda _warning: None)
    store.close()
    os.unlink(lock_path(database))
    local = next(one for one in members if one.name == config.name)
    new_cluster.make_log(config.wal_path, config.snap_path, members, local)
    for path in (*config.wal_path.glob("*.wal"), *config.snap_path.glob("*.snap")):
        with path.open("rb") as file:  # the rest of a segment is preallocated
            member.machine.disk.set_content(str(path), file.read(SEGMENT_BYTES))
        path.unlink()
