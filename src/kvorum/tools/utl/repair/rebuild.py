"""Chooses the sources of the new database, and builds it. Each source is tried only if the one before fails.

1. The member's database, if it is intact, or whole again after ``proofs.py``.
2. An earlier state: the newest snapshot of the archive, or an empty store if the first entry is there.
3. What is left of the member's database, with the records that the earlier state, ``rewind.py`` and
   ``carving.py`` can add. If it still lacks some, ``remains.py`` lists them.

The entries of the log and the archive are then applied to it.
"""

from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import final

from kvorum.base.presence import is_file
from kvorum.cluster.membership import Cluster
from kvorum.proto.go_messages import parse_from_go
from kvorum.proto.rpc_pb2 import CompactionRequest
from kvorum.raft.types import ENTRY_NORMAL
from kvorum.server.clocks.revision_times import TimesFile
from kvorum.state import request_numbers
from kvorum.storage.mvcc.backend import CONSISTENT_INDEX
from kvorum.storage.mvcc.checksum import KEY_TABLE, META_TABLE
from kvorum.storage.mvcc.revision import MAX_MAIN, main_of
from kvorum.storage.mvcc.store import Store
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.utl.backup import warn
from kvorum.tools.utl.datadir import DataDirError
from kvorum.tools.utl.repair import carving, losses, proofs, remains, rewind
from kvorum.tools.utl.repair.database import Salvaged, opened, remove_database
from kvorum.tools.utl.repair.losses import Loss
from kvorum.tools.utl.repair.replay import Doubts, Replay, Sources
from kvorum.tools.utl.repair.requests import request_of


@dataclass(frozen=True)
class Base:
    """A database to which the later entries are applied."""

    path: Path
    origin: str
    """Where it comes from, for the user."""
    doubts: Doubts


@final
class Rebuilder:
    """Builds databases in the folder ``work``. Its methods raise the errors of the archive and the disk."""

    def __init__(self, sources: Sources, work: Path, bump: int | None) -> None:
        self._sources = sources
        self._work = work
        self._bump = bump
        self.own_index = 0
        """The index that the member's database has reached, if it is known."""

    def from_intact(self, path: Path) -> Base:
        """Return the best base for a member whose database is intact. ``path`` is a copy of it."""
        with opened(path, with_keys=False) as store:
            self._check_belongs(store)
            self.own_index = index = store.applied.index
        own, log, archive = Base(path, "the database", Doubts()), self._sources.log, self._sources.archive
        if archive is None or log.count(index + 1, log.last_index) >= log.last_index - index:
            return own
        if any(each.position.mark.entry > index for each in archive.snapshots):
            earlier = self._earlier_state()
            if earlier is not None and earlier[1] > index:
                remove_database(path)
                return earlier[0]
        return own

    def _check_belongs(self, store: Store) -> None:
        member_id, entry = self._sources.ids.NodeID, self._sources.log.get(store.applied.index)
        cluster = Cluster(0, member_id, store)
        is_foreign = bool(cluster.members) and cluster.local is None and not cluster.is_removed(member_id)
        if is_foreign or (entry is not None and entry.term != store.applied.term):
            raise DataDirError("the database and the log are not from the same member: check --wal-dir")

    def from_damaged(self, source: Path) -> Base:
        with ProgressLine(f"Reading {source}"):
            database = Salvaged(source, self._work / "salvaged")
        with closing(database):
            earlier = self._restore(database, source)
            self.own_index = database.index or 0
            if earlier is None:
                is_whole = database.check_digests()
                doubts = Doubts() if is_whole else remains.prepare(database, self._bump)
                if database.index is None:
                    self._guess_index(database, doubts)
                elif any(lost.end is None for lost in database.damage[KEY_TABLE].ranges):
                    doubts.retry_after = self._index_of_last_put(database, 0)
        if earlier is not None:
            remove_database(database.path)
            return earlier
        if is_whole:
            with opened(database.path, with_keys=False) as store:
                self._check_belongs(store)
        return Base(database.path, "the intact and the rebuilt records of the database", doubts)

    def _restore(self, database: Salvaged, source: Path) -> Base | None:
        """Restore what a database lacks. Returns another base if that one has everything that it had."""
        if database.has_checksums:
            proofs.correct_single_bits(database)
            if not database.check_digests():
                proofs.rebuild_from_log(database, self._sources.log)
            if database.check_digests():
                database.check_history()
        if not database.has_checksums and database.check_digests():
            database.damage[KEY_TABLE].is_stale = True  # ``verify`` has found a fault, but not its place
        if database.check_digests():
            return None
        if (earlier := self._earlier_state()) is not None:
            base, index = earlier
            if database.has_lost_all and index < self._sources.last_index and is_file(source):
                self._carve(database, source)  # its pages may have more than the earlier state
            with opened(base.path) as donor:
                is_later = database.index is None or index >= database.index
                agrees, has_all = _compare(database, donor)
                if agrees and is_later and has_all:
                    return base
                if agrees:
                    proofs.rebuild_from_donor(database, donor)
                else:
                    warn(f"{base.origin} leads to other keys than the database has, and is not used")
            remove_database(base.path)
        if not database.check_digests():
            rewind.rebuild_revisions(database, self._sources, self._work / "rewound")
        if not database.check_digests() and database.has_checksums and is_file(source):
            self._carve(database, source)
        return None

    def _carve(self, database: Salvaged, source: Path) -> None:
        with ProgressLine(f"Searching the pages of {source}"), closing(carving.Leaves(source)) as leaves:
            carving.carve_small_tables(database, leaves, self._sources.log.start_of_last_run(0) - 1)
            for is_compacted in (False, True):
                if not database.check_digests():
                    carving.carve_keys(database, leaves, is_compacted=is_compacted)
        if not database.check_digests():
            rewind.rebuild_revisions(database, self._sources, self._work / "rewound")

    def _earlier_state(self) -> tuple[Base, int] | None:
        """Build the member's state without its database, up to the first gap. Returns it with its index."""
        path, archive, origin = self._work / "earlier", self._sources.archive, ""
        for number in reversed(range(len(archive.snapshots) if archive else 0)):
            if archive is not None and archive.restore_snapshot(path, number):
                origin = f"the archive {archive.files.url}"
                break
        if not origin and not self._begins_empty():
            return None
        with opened(path) as store:
            Replay(store, self._sources, Doubts()).run(stops_at_gap=True)
            return Base(path, origin or "the whole log", Doubts()), store.applied.index

    def _begins_empty(self) -> bool:
        """Return whether the log has its first entry, and the store was empty before it.

        ``etcdutl snapshot restore`` also writes a log from the first entry: the additions of the members, and
        then the marker of a snapshot, which has the keys of the backup.
        """
        log = self._sources.log
        founding = next(
            (entry.index - 1 for entry in log.entries() if entry.type == ENTRY_NORMAL), log.last_index
        )
        return log.first_index == 1 and all(not 0 < marker.index <= founding for marker in log.markers)

    def _guess_index(self, database: Salvaged, doubts: Doubts) -> None:
        """Choose an index that is not after the lost one. Applying some entries twice loses the least."""
        log = self._sources.log
        index = log.first_index - 1
        if rewind.last_put(database, None) is not None:
            index = self._index_of_last_put(database, log.newest_marker.index)
            if database.damage[KEY_TABLE] and index == log.newest_marker.index:
                doubts.retry_after = self._index_of_last_put(database, 0)
        elif index:
            note = "the database had their changes, and the log does not reach back to them"
            doubts.losses.append(Loss(losses.LOG_ENTRIES, note, first=1, last=index))
        database.put(META_TABLE, CONSISTENT_INDEX, index.to_bytes(8, "big"))
        doubts.has_lost_v2 = doubts.is_index_guessed = True

    def _index_of_last_put(self, database: Salvaged, after: int) -> int:
        """Return the first entry after an index that may have made the newest intact put, or that index."""
        newest = rewind.last_put(database, None)
        return (
            after if newest is None else next(rewind.entries_with(self._sources.log, newest[1], after), after)
        )

    def highest_revision(self, times_file: Path) -> int:
        """Return a revision that the member may have reached, from other sources than its database."""
        archive, ids = self._sources.archive, self._sources.ids
        found = [self._sources.last_index + 1, archive.last_revision if archive else 0]
        if times := TimesFile(times_file, ids.ClusterID, ids.NodeID).read():
            found.append(times[len(times) - 1].revision)
        for number, body, _ in map(request_of, self._sources.log.entries()):
            if number == request_numbers.COMPACTION:
                with suppress(Exception):  # applying such an entry changes nothing either
                    found.append(parse_from_go(CompactionRequest, body).revision)
        return max(each for each in found if each < MAX_MAIN // 4)


def _compare(database: Salvaged, donor: Store) -> tuple[bool, bool]:
    """Return whether a donor agrees with the intact records, and whether it reaches them all."""
    table = donor.table(KEY_TABLE)
    for packed, kv in database.backend.table(KEY_TABLE).iterate():
        if main_of(packed) > donor.revision:
            return True, False
        found = table.get(packed)
        if found != kv and (found is not None or main_of(packed) > donor.compact_revision):
            return not database.has_checksums, True
    return True, True
