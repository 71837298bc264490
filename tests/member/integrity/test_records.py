"""The small files of self-repair."""

from concurrent.futures import ThreadPoolExecutor

from kvorum.config.sources import load
from kvorum.member.integrity.records import FileSystem, MemberRecords, SavedHistory
from kvorum.storage.wal.disk import OsDisk
from kvorum.telemetry.logging import Logger


def test_two_threads_can_save_the_history_at_once(tmp_path):
    """A member that stops saves it while the thread of the periodic check may still do so."""
    config = load([f"--data-dir={tmp_path}"], {}, Logger([]))
    config.member_path.mkdir()
    records = MemberRecords(config, FileSystem(OsDisk()))

    def save(member_id):
        records.save_history(SavedHistory(member_id))
        return records.history().member_id

    with ThreadPoolExecutor(2) as threads:
        assert all(threads.map(save, range(1, 31)))
