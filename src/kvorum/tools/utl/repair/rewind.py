"""Rebuilds destroyed pages of the key table from a log that does not reach back to the first entry.

The table has all revisions since the last compaction. So its intact beginning is an earlier state of the
keys, and the log can make the later revisions again. The log does not say which entry has made which
revision, and the leases and users of that time are gone. So the entry is found by its key and value, all
leases exist, and the present permissions apply. The table's digest proves or rejects the result.
"""

import time
from collections import deque
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import islice
from pathlib import Path
from typing import Final

from kvorum.base.keyset import name_of
from kvorum.member.migrate.member_folders import replica_of
from kvorum.proto.go_messages import parse_from_go
from kvorum.proto.rpc_pb2 import LeaseRevokeRequest
from kvorum.state import request_numbers as numbers
from kvorum.state.apply.operations import PutOp
from kvorum.state.lease import codec
from kvorum.storage.mvcc.backend import Backend
from kvorum.storage.mvcc.checksum import KEY_TABLE, checksum_in, seal
from kvorum.storage.mvcc.keyvalue import key_of, value_of
from kvorum.storage.mvcc.revision import MAX_MAIN, REVISION_BYTES, after_main, is_tombstone, main_of
from kvorum.tools.utl.repair.database import Salvaged, opened, remove_database
from kvorum.tools.utl.repair.log import SalvagedLog
from kvorum.tools.utl.repair.replay import KEY_WRITES, Sources, apply_again
from kvorum.tools.utl.repair.requests import request_of, writes_of

_ATTEMPTS: Final = 3
"""Several entries may put the same key and value. Each attempt copies the table."""
_REPLAYED: Final = (*KEY_WRITES, numbers.LEASE_GRANT, numbers.LEASE_REVOKE)


def last_put(database: Salvaged, before: bytes | None) -> tuple[bytes, bytes] | None:
    """Return the last intact record of a put before a packed revision, or in the whole table."""
    records = database.backend.table(KEY_TABLE).iterate(b"", before)
    return next(iter(deque(((at, kv) for at, kv in records if kv and not is_tombstone(at)), 1)), None)


def entries_with(log: SalvagedLog, kv: bytes, after: int = 0) -> Iterator[int]:
    """Yield the indexes of the entries that put the key and the value of a record."""
    key, value = key_of(kv), value_of(kv)
    for entry in log.entries(after + 1):
        if key in entry.data and any(
            isinstance(write, PutOp) and (write.key, write.value) == (key, value)
            for write in writes_of(entry)
        ):
            yield entry.index


def rebuild_revisions(database: Salvaged, sources: Sources, path: Path) -> None:
    """Restore the key table if the log has all entries since its first damage. ``path`` is for a copy."""
    damage, index, compactions = database.damage[KEY_TABLE], database.index, database.compactions
    starts = [each.start for each in damage.ranges] + [each.key for each in damage.records]
    if not starts or index is None or compactions is None or database.lacking_sum(KEY_TABLE) is None:
        return
    first = min(starts)
    whole = main_of(first) - 1 if len(first) == REVISION_BYTES else _last_whole(database, compactions[1])
    anchor = last_put(database, after_main(max(0, min(whole, MAX_MAIN))))
    if anchor is None or (revision := main_of(anchor[0])) < compactions[1]:
        return
    for start in list(islice(entries_with(sources.log, anchor[1]), _ATTEMPTS)):
        if sources.log.count(start, index) == index - start + 1:
            try:
                _copy_up_to(database, revision, _revoked_leases(sources.log, start, index), path)
                if _replay(database, sources, path, revision, range(start + 1, index + 1)):
                    return
            finally:
                remove_database(path)


def _last_whole(database: Salvaged, compacted: int) -> int:
    """Return the last revision before the first gap. The one just before the gap may lack changes."""
    last = max(1, compacted)
    for packed, _ in database.backend.table(KEY_TABLE).iterate(after_main(last)):
        if main_of(packed) > last + 1:
            break
        last = main_of(packed)
    return last - 1


def _revoked_leases(log: SalvagedLog, first: int, last: int) -> set[int]:
    leases = set()
    for number, body, _ in map(request_of, log.entries(first, last)):
        if number == numbers.LEASE_REVOKE:
            with suppress(Exception):  # applying such an entry changes nothing either
                leases.add(parse_from_go(LeaseRevokeRequest, body).ID)
    return leases


def _copy_up_to(database: Salvaged, revision: int, revoked: set[int], path: Path) -> None:
    with closing(Backend(str(path), clock=time.monotonic, synced=False)) as copy:
        for record in database.backend.table(KEY_TABLE).iterate(b"", after_main(revision)):
            copy.table(KEY_TABLE).put(*record, True)
            if copy.due_in(time.monotonic()) <= 0:
                copy.commit()
        for table in (b"auth", b"authUsers", b"authRoles"):
            for record in database.backend.table(table).iterate():
                copy.table(table).put(*record)
        for lease in revoked.union(each[0] for each in codec.load(database.backend.table(b"lease"))):
            copy.table(b"lease").put(name_of(lease), codec.encode(lease, 1, 0))


def _replay(database: Salvaged, sources: Sources, path: Path, revision: int, indexes: range) -> bool:
    """Make the revisions after ``revision`` again. Returns whether they were right, and are taken."""
    with opened(path) as store:
        replica = replica_of(store, sources.ids, with_responses=False)
        deque(apply_again(replica, sources.log, indexes, _REPLAYED), 0)
        made, own = store.table(KEY_TABLE), database.backend.table(KEY_TABLE)
        lacking = (record for record in made.iterate(after_main(revision)) if own.get(record[0]) is None)
        if sum(checksum_in(seal(KEY_TABLE, *each)) for each in lacking) != database.lacking_sum(KEY_TABLE):
            return False
        for record in made.iterate(after_main(revision)):
            database.put(KEY_TABLE, *record)
    return True
