"""Damage that no checksum shows: it is older than the checksum, or the log ends after a whole record."""

import errno
import os
from contextlib import closing

import pytest

from kvorum.config.sources import load
from kvorum.member.start.bootstrap import Bootstrap
from kvorum.server.checks.log_note import read_note, update_note
from kvorum.storage.damage import DamageError
from kvorum.storage.mvcc import keyvalue
from kvorum.storage.mvcc.backend import Backend
from kvorum.storage.mvcc.lmdb.pages import PageFile
from kvorum.storage.mvcc.lmdb.salvage import DamagedFile
from kvorum.storage.mvcc.revision import etcd_key, revision
from kvorum.storage.wal.expected import LogEnd
from kvorum.telemetry.logging import Logger
from tests.support.database import rewrite
from tests.tools.utl.repair.conftest import PAGE, contents, database_of, log_of

pytestmark = pytest.mark.long


def start(root):
    config = load([f"--data-dir={root}"], {}, Logger([]))
    Bootstrap(config, Logger([]), clock=lambda: 0.0).open().close()


def seal(root, change):
    """Change a record of the key "new/39", and give it a valid checksum."""
    backend = Backend(str(database_of(root)), clock=lambda: 0.0, synced=False)
    table = backend.table(b"key")
    packed, kv = next(each for each in table.iterate() if keyvalue.key_of(each[1]) == b"new/39")
    table.put(packed, change(kv))
    backend.close()


def longer_key(kv):
    return b"\x0a\x46" + kv[2:]


def other_version(kv):
    view = keyvalue.parse(kv)
    return keyvalue.encode(view.key, view.create_revision, view.mod_revision, 9, b"", 0)


@pytest.mark.parametrize("change", [longer_key, other_version])
def test_damage_with_a_valid_checksum_is_repaired(whole, repair, out, sample, change):
    seal(whole, change)
    assert repair(whole)["result"] == "complete"
    assert contents(out).keys == sample.contents.keys


def test_a_malformed_record_with_a_valid_checksum_is_damage(purged, repair):
    seal(purged, longer_key)
    with pytest.raises(DamageError, match="a record in the table key is invalid"):
        start(purged)
    assert repair(purged)["result"] == "incomplete"


def test_a_log_that_ends_after_a_record_is_in_doubt_without_its_database(whole, repair):
    os.truncate(log_of(whole), read_note(str(database_of(whole))).end.offset)
    os.truncate(database_of(whole), 0)
    with pytest.raises(DamageError, match="the log is truncated or lacks its next segment"):
        start(whole)
    assert "log entries" in [each["kind"] for each in repair(whole)["losses"]]


def test_the_note_confirms_the_end_of_such_a_log(whole, repair):
    os.truncate(log_of(whole), read_note(str(database_of(whole))).end.offset)
    os.truncate(database_of(whole), 10000)
    assert repair(whole)["result"] == "complete"


def test_such_a_log_is_damage_beside_its_database_too(whole, repair, kvorumutl):
    os.truncate(log_of(whole), read_note(str(database_of(whole))).end.offset)
    update_note(str(database_of(whole)), end=LogEnd())
    with pytest.raises(DamageError, match="a truncation has removed"):
        start(whole)
    assert "a truncation has removed" in kvorumutl("verify", whole).stdout
    assert "log entries" in [each["kind"] for each in repair(whole)["losses"]]


@pytest.fixture
def torn(whole):
    with log_of(whole).open("r+b") as file:
        file.seek(read_note(str(database_of(whole))).end.offset)
        file.write((2000).to_bytes(8, "little") + b"\x08\x02\x10")
        file.truncate(64_000_000)
    database_of(whole).unlink()
    return whole


def test_a_torn_record_is_dropped_with_a_warning(torn, kvorumutl, out):
    done = kvorumutl("repair", torn, "--out", out)
    assert "complete" in done.stdout
    assert done.stderr.startswith("warning: the log ends in a torn record")
    assert len(done.stderr.splitlines()) == 1
    for snapshot in torn.glob("member/snap/*.snap"):
        snapshot.unlink()
    start(torn)  # it truncates the segment itself, which is no sign of a lost end


@pytest.mark.parametrize("suffix", [".wal", ".snap"])
def test_a_missing_permission_is_no_damage(whole, kvorumutl, monkeypatch, suffix):
    def open_unless_denied(path, *more, real=os.open, **options):
        if str(path).endswith(suffix):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), path)
        return real(path, *more, **options)

    monkeypatch.setattr(os, "open", open_unless_denied)
    done = kvorumutl("verify", whole)
    assert (done.status, done.stdout) == (1, "")
    assert "permission denied" in done.stderr.lower()


@pytest.mark.parametrize(("text", "kind"), [(b"consistent_index", "metadata"), (b"permitted-key", "role")])
def test_a_lost_write_has_left_a_page_of_another_table(purged, repair, out, sample, text, kind):
    data = bytearray(database_of(purged).read_bytes())
    at, other = (data.index(each) // PAGE * PAGE for each in (text, b"<new 69>"))
    data[at + 8 : at + PAGE] = data[other + 8 : other + PAGE]  # it has the right page number
    database_of(purged).write_bytes(data)
    assert kind in {loss["kind"] for loss in repair(purged)["losses"]}
    assert contents(out).keys.keys() >= sample.contents.keys.keys()


def test_outdated_pages_have_records_that_a_compaction_has_removed(purged, repair, out, sample):
    for marker in (b"scheduledCompactRev", b"finishedCompactRev"):
        rewrite(database_of(purged), b"meta", marker, etcd_key(revision(sample.contents.revision, 0)))
    assert repair(purged)["losses"]
    assert contents(out).keys == sample.contents.keys


def test_an_old_page_of_meta_in_place_of_the_list_of_tables_is_not_used(purged, repair, out, sample):
    data, old = bytearray(database_of(purged).read_bytes()), sample.old_database.read_bytes()
    with closing(PageFile(str(database_of(purged)))) as file:
        at = file.newest_meta(as_synced=True).main.root * PAGE
    other = old.index(b"consistent_index") // PAGE * PAGE
    data[at + 8 : at + PAGE] = old[other + 8 : other + PAGE]
    database_of(purged).write_bytes(data)
    with DamagedFile(str(database_of(purged))) as damaged:
        assert [key for key, _ in damaged.orphans()].count(b"consistent_index") == 1
    assert not repair(purged)["losses"]
    assert contents(out) == sample.contents
