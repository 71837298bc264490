"""The two records of ``meta`` that describe a database file: its format version, and its digests.

The digest of a table is the sum of its records' checksums (``checksum.py``). Each commit stores the name and
the digest of every table. A lost write leaves an old page whose records are intact, but changes that sum.

Formats 1 to 4 have no checksums, so damage must never make a file pass as one of them. A file is older only
if it has a table ``meta``, all records of that table can be counted, neither of the two says otherwise, and
no table begins with a record that has a checksum.
"""

from struct import Struct
from typing import Final

import lmdb

from kvorum.storage.mvcc.checksum import META_TABLE, seal, unseal
from kvorum.storage.mvcc.errors import DamagedDatabaseError, NewerFormatError
from kvorum.storage.mvcc.lmdb.library import stored_table_names

FORMAT_KEY: Final = b"kvorumFormat"
"""The key of the format version, in decimal and without a checksum."""
DIGESTS_KEY: Final = b"kvorumDigests"
"""The key of the digests: a byte with the format version, then ``_DIGEST`` and the name of each table."""
FILE_KEYS: Final = (DIGESTS_KEY, FORMAT_KEY)
"""Readers of ``meta`` do not get these records, so they enter no digest, hash, backup or snapshot."""

FORMAT_VERSION: Final = 5
"""The version of a member's files. Raise it with each change that the previous release would misread.

1 and 2 are not recorded. 2 has other records for the v2 tree, 3 other paths (``storage/layout.py``), 4 may
have commits that a start must undo (``sync_record.py``), and 5 has checksums and digests."""
_FIRST_CHECKED_VERSION: Final = 5

STRUCTURE_ERRORS: Final = (lmdb.CorruptedError, lmdb.PageNotFoundError, lmdb.IncompatibleError)
"""The errors with which LMDB reports a page or a table that it cannot have written."""

_DIGEST: Final = Struct("<QH")
"""A digest, and the length of the table's name."""


def printable(name: bytes) -> str:
    """Return the name of a table or a key for a message of one line."""
    return repr(name[:64])[2:-1]


def file_records(digests: dict[bytes, int]) -> list[tuple[bytes, bytes]]:
    """Return both records, as LMDB stores them, for a file whose tables have these digests."""
    tables = b"".join([_DIGEST.pack(digest, len(name)) + name for name, digest in digests.items()])
    stored = seal(META_TABLE, DIGESTS_KEY, bytes([FORMAT_VERSION]) + tables)
    return [(DIGESTS_KEY, stored), (FORMAT_KEY, b"%d" % FORMAT_VERSION)]


def read_digests(path: str, env: lmdb.Environment, txn: lmdb.Transaction[bytes]) -> dict[bytes, int] | None:
    """Return the digest of each table: none for a new file, and None for a format without checksums.

    Raises:
        NewerFormatError: a later release has written the file.
        DamagedDatabaseError: the two records, or the list of the tables, are damaged.
        lmdb.Error: the file cannot be read.
    """
    try:
        names = stored_table_names(txn)
        if not names and not env.info()["last_txnid"]:
            return {}
        if META_TABLE not in names:
            raise DamagedDatabaseError(path, f"it lacks the table meta, and has {_listed(names)}")
        meta = env.open_db(META_TABLE, txn, create=False)
        records = dict(txn.cursor(meta).iternext())  # a damaged key could mislead a search for another
        if len(records) != txn.stat(meta)["entries"]:
            raise DamagedDatabaseError(path, "its table meta has another number of records than was written")
    except (lmdb.NotFoundError, *STRUCTURE_ERRORS) as error:
        raise DamagedDatabaseError(path, f"its table meta cannot be read ({error})") from error
    digests = _digests_in(path, records.get(FORMAT_KEY), records.get(DIGESTS_KEY))
    if digests is None and FORMAT_KEY not in records and any(_is_sealed(env, txn, name) for name in names):
        raise DamagedDatabaseError(path, "its table meta has lost the records kvorumFormat and kvorumDigests")
    if digests is not None and sorted(digests) != names:
        raise DamagedDatabaseError(
            path, f"it should have the tables {_listed(sorted(digests))}, but has {_listed(names)}"
        )
    return digests


def _is_sealed(env: lmdb.Environment, txn: lmdb.Transaction[bytes], table: bytes) -> bool:
    try:
        cursor = txn.cursor(env.open_db(table, txn, create=False))
        return cursor.first() and unseal(table, cursor.key(), cursor.value()) is not None
    except (lmdb.NotFoundError, *STRUCTURE_ERRORS):
        return False  # the reader of that table reports it


def _listed(names: list[bytes]) -> str:
    return ", ".join(map(printable, names)) or "no tables"


def _digests_in(path: str, version: bytes | None, stored: bytes | None) -> dict[bytes, int] | None:
    value = None if stored is None else unseal(META_TABLE, DIGESTS_KEY, stored)
    written = b"%d" % value[0] if value else b""
    is_flipped = bool(written) and (int.from_bytes(written) ^ int.from_bytes(version or b"")).bit_count() == 1
    if version is not None and not is_flipped and not (version.isdigit() and int(version) <= FORMAT_VERSION):
        raise NewerFormatError(
            f"the database {path} has format {version.decode('ascii', 'replace')}, but this release of"
            f" Kvorum reads only formats up to {FORMAT_VERSION}: use a newer release, or restore a snapshot"
        )
    if stored is None and int(version or b"0") < _FIRST_CHECKED_VERSION:
        return None
    if not value:
        raise DamagedDatabaseError(path, "the record kvorumDigests of its table meta is missing or changed")
    if version != written:
        raise DamagedDatabaseError(path, "the record kvorumFormat of its table meta is missing or changed")
    return parse_digests(value)


def parse_digests(value: bytes) -> dict[bytes, int]:
    digests: dict[bytes, int] = {}
    at = 1
    while at < len(value):
        digest, size = _DIGEST.unpack_from(value, at)
        at += _DIGEST.size + size
        digests[value[at - size : at]] = digest
    return digests
