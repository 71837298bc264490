"""A database keeps its records through a migration or an export, and damage gets no checksum."""

import hashlib
import json
from itertools import count
from types import SimpleNamespace

import pytest

from kvorum.storage.mvcc.errors import DamagedDatabaseError
from kvorum.storage.mvcc.file_format import FORMAT_VERSION
from kvorum.storage.mvcc.keyvalue import encode, encode_key
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.mvcc.lmdb.library import open_file
from kvorum.storage.mvcc.revision import MAX_MAIN, revision
from kvorum.storage.snapshot.bbolt_format import BboltError
from kvorum.storage.snapshot.bbolt_reader import check_digest, is_bbolt_file
from kvorum.storage.snapshot.export_bbolt import export
from kvorum.storage.snapshot.import_bbolt import import_database
from kvorum.storage.snapshot.migration import migrate
from kvorum.storage.snapshot.plausibility import is_plausible
from kvorum.telemetry.logging import Logger

RECORDS = [(revision(main, 0), encode(b"k", 2, main, main - 1, b"v", 0)) for main in range(2, 301)]
INDEX = b"consistent_index", (7).to_bytes(8, "big")


def without_checksums(path, records):
    with open_file(str(path), sync=False, lock=False) as env, env.begin(write=True) as txn:
        txn.put(*INDEX, db=env.open_db(b"meta", txn))
        txn.cursor(env.open_db(b"key", txn)).putmulti(records)
    return str(path)


def records_in(path):
    with CommittedReader(path, 1 << 24, None) as view:
        assert view.has_checksums
        assert view.get(b"meta", INDEX[0]) == INDEX[1]
        return list(view.records(b"key"))


def test_an_old_database_is_migrated_once(tmp_path):
    path, lines = without_checksums(tmp_path / "db", RECORDS), []
    log = Logger([SimpleNamespace(write=lambda _level, line: lines.append(json.loads(line)))])
    (tmp_path / "empty").touch()
    for name in ("missing", "empty", "db", "db"):
        migrate(str(tmp_path / name), log, count(5, 5).__next__)
    assert records_in(path) == RECORDS
    start, progress, end = lines
    assert (start["records"], progress["records"], progress["percent"]) == (300, 256, 85)
    assert {(line["path"], line["format"]) for line in (start, end)} == {(path, FORMAT_VERSION)}


def test_a_damaged_database_is_left_as_it_is(tmp_path):
    path = without_checksums(tmp_path / "db", [*RECORDS, (revision(999, 0), RECORDS[0][1])])
    before = (tmp_path / "db").read_bytes()
    with pytest.raises(DamagedDatabaseError, match=f"{path} is damaged.*in the table key is invalid"):
        migrate(path, Logger([]), float)
    assert [file.read_bytes() for file in tmp_path.iterdir()] == [before]


def test_only_what_a_member_may_have_written_is_plausible():
    put, tombstone = revision(3, 0), revision(3, 0, True)
    for record in (
        (put, encode(b"k", 1, 3, 1, b"", 0)),
        (tombstone, encode_key(b"k")),
        (revision(MAX_MAIN, 0), b""),
    ):
        assert is_plausible(b"key", *record), record
    for record in (
        *((put, encode(b"k", *numbers, b"", 0)) for numbers in ((0, 3, 1), (4, 3, 1), (2, 2, 1), (3, 3, 0))),
        *((tombstone, encode(b"k", *numbers, b"", 0)) for numbers in ((1, 0, 0), (0, 1, 0), (0, 0, 1))),
        (put, encode(b"", 3, 3, 1, b"", 0)),
        (put, b"\n\xff"),
        (put[:-1], b""),
        (tombstone, b""),
        (revision(MAX_MAIN + 1, 0), b""),
    ):
        assert not is_plausible(b"key", *record), record
    assert [is_plausible(b"lease", b"k", value) for value in (b"\x08\x01", b"\x08")] == [True, False]


@pytest.mark.parametrize("with_v3", [False, True])
def test_an_export_keeps_the_log_position_with_or_without_the_keys(tmp_path, with_v3):
    records, sizes = [*RECORDS, (revision(999, 0), b"")], []
    path, backup = without_checksums(tmp_path / "db", records), str(tmp_path / "backup")
    with CommittedReader(path, 1 << 24, None) as view, open(backup, "wb") as file:
        export(view, file, with_v3=with_v3)
    assert [*map(is_bbolt_file, (backup, path, f"{path}.new"))] == [True, False, False]
    import_database(backup, f"{path}.new", None, b"", sizes.append)
    assert records_in(f"{path}.new") == records * with_v3
    assert (sum(sizes) >= sum(len(key + value) for key, value in records)) is with_v3


def test_the_digest_of_a_backup_is_checked_if_it_has_one(tmp_path):
    path, data = tmp_path / "backup", bytes(1024)
    for content, has_digest in ((b"", False), (data, False), (data + hashlib.sha256(data).digest(), True)):
        path.write_bytes(content)
        assert check_digest(str(path)) is has_digest
    path.write_bytes(b"x" + content[1:])
    with pytest.raises(BboltError, match="expected sha256"):
        check_digest(str(path))
