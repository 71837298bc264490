"""Rebuilds the records that a database has lost, where the result can be proved.

A damaged record still has its checksum, which covers table, key and value. A candidate with that checksum is
the original, except for a chance of one in four billion. Candidates come from three places:

- The record itself, with one bit flipped. The CRC tells which bit. This is done only for short records, in
  which CRC-32C keeps all errors of up to four bits apart from those of one. Arbitrary damage passes for one
  bit in about one of a million such records.
- The requests in the log.
- A *donor*: an earlier state of this member, which the archive or the start of the log has given.

A destroyed page leaves no checksums. But a revision never changes, so a donor's records can fill that range.
"""

from collections import defaultdict
from collections.abc import Iterator, Sized
from contextlib import suppress
from functools import cache
from typing import Final

from crc32c import crc32c

from kvorum.base.keyset import name_of
from kvorum.proto.go_messages import parse_from_go
from kvorum.proto.rpc_pb2 import LeaseGrantRequest
from kvorum.proto.wire import read_varint
from kvorum.raft.codec import encode_conf_state
from kvorum.state import request_numbers
from kvorum.state.apply.operations import DeleteOp, PutOp
from kvorum.state.lease import codec
from kvorum.storage.mvcc import keyvalue
from kvorum.storage.mvcc.backend import CONF_STATE, CONSISTENT_INDEX, TERM
from kvorum.storage.mvcc.checksum import CHECKSUM_BYTES, KEY_TABLE, META_TABLE, RESIDUE, seal, start_of
from kvorum.storage.mvcc.lmdb.walk import Lost
from kvorum.storage.mvcc.revision import REVISION_BYTES, main_of
from kvorum.storage.mvcc.store import Store
from kvorum.tools.utl.repair.database import DamagedRecord, Salvaged, readable_key
from kvorum.tools.utl.repair.log import SalvagedLog
from kvorum.tools.utl.repair.requests import request_of, writes_of

_CORRECTED_BYTES: Final = 640
"""Up to 5,243 bits, two messages with the same CRC-32C differ in at least six bits."""
_SEARCHED_RECORDS: Final = 32
"""Records whose keys match no request are compared with each write, so their number is limited."""


def correct_single_bits(database: Salvaged) -> None:
    """Restore the short records in which one bit has flipped."""
    for table, damage in database.damage.items():
        for record in list(damage.records):
            whole = bytearray(record.key + record.stored)
            bit = _bits_by_syndrome().get(crc32c(whole, start_of(table)) ^ RESIDUE, 8 * len(whole))
            if bit < 8 * len(whole) <= 8 * _CORRECTED_BYTES and len(record.stored) >= CHECKSUM_BYTES:
                whole[-1 - bit // 8] ^= 1 << bit % 8
                key, value = whole[: len(record.key)], whole[len(record.key) : -CHECKSUM_BYTES]
                database.put(table, bytes(key), bytes(value))
                del damage.records[record]


@cache
def _bits_by_syndrome() -> dict[int, int]:
    """Return the position of a flipped bit, from the end, by how it changes the CRC."""
    return {
        crc32c(bytes((1 << bit,)) + bytes(after)) ^ crc32c(bytes(after + 1)): 8 * after + bit
        for after in range(_CORRECTED_BYTES)
        for bit in range(8)
    }


def _offer(database: Salvaged, table: bytes, record: DamagedRecord, key: bytes, value: bytes) -> None:
    """Take a candidate if it has the record's checksum, or all its bytes but one of the checksum."""
    sealed, records = seal(table, key, value), database.damage[table].records
    checksums = sealed[-CHECKSUM_BYTES:], record.stored[-CHECKSUM_BYTES:]
    is_proved = checksums[0] == checksums[1] or (
        (key, value) == (record.key, record.stored[:-CHECKSUM_BYTES])
        and sum(one != other for one, other in zip(*checksums, strict=False)) == 1
    )
    if is_proved and record in records and len(sealed) == len(record.stored):
        database.put(table, key, value)
        del records[record]


def rebuild_from_log(database: Salvaged, log: SalvagedLog) -> None:
    """Restore the damaged records whose content the log has."""
    by_key = {(table, each.key): each for table in database.damage for each in database.damage[table].records}
    if any(table != KEY_TABLE for table, _ in by_key):
        for table, key, value in _small_records(log):
            if (record := by_key.get((table, key))) is not None:
                _offer(database, table, record, key, value)
    left = database.damage[KEY_TABLE].records
    named: defaultdict[bytes, list[DamagedRecord]] = defaultdict(list)
    for record in left:
        named[readable_key(record)].append(record)
    for write in _writes(log, left):
        for record in named.get(write.key, ()):
            _offer_write(database, record, write)
    searched = sorted(left)[-_SEARCHED_RECORDS:]
    for write in _writes(log, left):
        for record in searched:
            if write.key in record.stored or not isinstance(write, PutOp) or write.value in record.stored:
                _offer_write(database, record, write)


def _writes(log: SalvagedLog, left: Sized) -> Iterator[PutOp | DeleteOp]:
    """Yield the writes of the log until no damaged record is left."""
    for entry in log.entries():
        if not left:
            return
        yield from writes_of(entry)


def _small_records(log: SalvagedLog) -> Iterator[tuple[bytes, bytes, bytes]]:
    """Yield table, key and value of records that the log may have caused, apart from keys."""
    for flag in (b"\0", b"\1"):
        yield b"auth", b"authEnabled", flag
    for marker in log.markers:
        if marker.conf_state is not None:
            yield META_TABLE, CONF_STATE, encode_conf_state(marker.conf_state)
    for entry in log.entries():
        yield META_TABLE, CONSISTENT_INDEX, entry.index.to_bytes(8, "big")
        yield META_TABLE, TERM, entry.term.to_bytes(8, "big")
        number, body, _ = request_of(entry)
        if number == request_numbers.LEASE_GRANT:
            with suppress(Exception):  # applying such an entry changes nothing either
                grant = parse_from_go(LeaseGrantRequest, body)
                yield b"lease", name_of(grant.ID), codec.encode(grant.ID, grant.TTL, 0)


def _offer_write(database: Salvaged, record: DamagedRecord, write: PutOp | DeleteOp) -> None:
    if len(record.key) != REVISION_BYTES:
        return
    if isinstance(write, DeleteOp):
        _offer(database, KEY_TABLE, record, record.key, keyvalue.encode_key(write.key))
        return
    main = main_of(record.key)
    for create, version in _numbers(database, record, write):
        value = keyvalue.encode(write.key, create, main, version, write.value, write.lease)
        _offer(database, KEY_TABLE, record, record.key, value)


def _numbers(database: Salvaged, record: DamagedRecord, put: PutOp) -> Iterator[tuple[int, int]]:
    """Yield what the create revision and the version of a put may have been. The log has neither."""
    yield main_of(record.key), 1
    with suppress(IndexError):
        create, at = read_varint(record.stored, len(keyvalue.encode_key(put.key)) + 1)
        yield create, read_varint(record.stored, read_varint(record.stored, at + 1)[1] + 1)[0]
    if put.key in record.stored and put.value in record.stored:  # so the damage is in the numbers
        for step, kv in database.neighbours(put.key, record.key):
            yield keyvalue.create_revision_of(kv), keyvalue.version_of(kv) + step


def rebuild_from_donor(database: Salvaged, donor: Store) -> None:
    """Restore the damaged records and the destroyed revisions that an earlier state has."""
    for table, damage in database.damage.items():
        for record in list(damage.records):
            value = donor.table(table).get(record.key) if record.key else None
            if value is not None:
                _offer(database, table, record, record.key, value)
    ranges = database.damage[KEY_TABLE].ranges
    for lost in [each for each in ranges if _has_range(database, donor, each)]:
        for key, value in donor.table(KEY_TABLE).iterate(lost.start, lost.end):
            database.put(KEY_TABLE, key, value)
        ranges.remove(lost)


def _has_range(database: Salvaged, donor: Store, lost: Lost) -> bool:
    """Return whether a donor has exactly the records of a range. It may compact the donor for that."""
    if lost.end == lost.start + b"\0":  # one large value
        return donor.table(KEY_TABLE).get(lost.start) is not None
    if (compactions := database.compactions) is None or lost.end is None or len(lost.end) < REVISION_BYTES:
        return False
    finished, scheduled = compactions
    if donor.revision < main_of(lost.end):
        return False
    if len(lost.start) == REVISION_BYTES and main_of(lost.start) > scheduled:
        return True
    if finished != scheduled or donor.revision < scheduled:
        return False  # the donor has records that the compaction has removed, such as those of deleted keys
    if donor.compact_revision < scheduled:
        donor.compact(scheduled)
        donor.compactions.finish()
    return True
