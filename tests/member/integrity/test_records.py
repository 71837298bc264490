"""The small files that the checks keep."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from kvorum.config.sources import load
from kvorum.member.integrity.records import FileSystem, LastStart, MemberRecords, SavedHistory
from kvorum.member.integrity.status import FileState
from kvorum.storage import small_files
from kvorum.storage.wal.disk import OsDisk
from kvorum.telemetry.logging import Logger


@pytest.fixture
def records(tmp_path):
    config = load([f"--data-dir={tmp_path}"], {}, Logger([]))
    config.member_path.mkdir()
    return MemberRecords(config, FileSystem(OsDisk()))


def test_files_without_records_are_intact(records):
    assert records.condition((2, 10)).files is FileState.INTACT
    assert not records.has_restored_peers


def test_the_loss_that_release_0_3_has_recorded_counts_until_the_log_reaches_it(records, tmp_path):
    path = tmp_path / "member" / "lost-log"
    small_files.write(records.disk, path, (2, 10))
    assert records.condition((2, 9)).files is FileState.OUTDATED
    assert records.condition((2, 10)).files is FileState.INTACT
    path.write_bytes(b"damaged")
    assert records.condition((2, 10)).files is FileState.OUTDATED
    records.save_identity(LastStart(1, records.condition((2, 9))))
    assert path.exists(), "a rollback to that release needs it"
    records.save_identity(LastStart(1))
    assert records.condition((2, 9)).files is FileState.INTACT


def test_the_restore_that_release_0_3_has_recorded_counts(records, tmp_path):
    small_files.write(records.disk, tmp_path / "member" / "restored-peers", [2, 3])
    assert records.has_restored_peers


def test_two_threads_can_save_the_history_at_once(records):
    """A member that stops saves it while the thread of the periodic check may still do so."""

    def save(member_id):
        records.save_history(SavedHistory(member_id))
        return records.history().member_id

    with ThreadPoolExecutor(2) as threads:
        assert all(threads.map(save, range(1, 31)))
