"""A file that cannot be reached never counts as missing.

Root may enter every directory, so these tests get their error from a name that is too long.
"""

import errno

import pytest

from kvorum.base import presence
from kvorum.storage.mvcc.lmdb.pages import is_lmdb_file
from kvorum.storage.snapshot.bbolt_reader import is_bbolt_file
from kvorum.storage.snapshot.pending_install import awaits_install
from kvorum.storage.wal import segments
from kvorum.storage.wal.disk import OsDisk

QUESTIONS = {
    "exists": presence.exists,
    "is_dir": presence.is_dir,
    "is_file": presence.is_file,
    "matching": lambda path: presence.matching(path, "*"),
    "a record of the member": OsDisk().exists,
    "the log": lambda path: segments.exists(path, OsDisk()),
    "a database of Kvorum": is_lmdb_file,
    "a database of etcd": is_bbolt_file,
    "the index of the database": lambda path: not awaits_install(path, 1),
}


@pytest.mark.parametrize("ask", QUESTIONS.values(), ids=QUESTIONS)
def test_only_a_missing_file_counts_as_missing(ask, tmp_path):
    (tmp_path / "file").touch()
    assert not ask(str(tmp_path / "missing"))
    assert not ask(str(tmp_path / "file/below"))
    with pytest.raises(OSError, match=rf"\[Errno {errno.ENAMETOOLONG}\]"):
        ask(str(tmp_path / ("x" * 300)))


def test_the_entries_that_match_a_pattern_are_sorted(tmp_path):
    for name in ("2.snap", "1.snap", "1.snap.db", "db"):
        (tmp_path / name).touch()
    assert presence.matching(tmp_path, "*.snap") == [tmp_path / "1.snap", tmp_path / "2.snap"]
