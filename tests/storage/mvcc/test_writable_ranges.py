"""After a crash, a start drops from the kernel's cache all that a failed sync may have left there."""

import mmap
from contextlib import closing

from kvorum.storage.mvcc.backend import Backend
from kvorum.storage.mvcc.lmdb.walk import writable_ranges

PAGE = mmap.PAGESIZE


def test_later_commits_write_only_within_the_ranges(tmp_path):
    path = tmp_path / "db"
    with closing(Backend(str(path), clock=float, synced=False)) as backend:
        table = backend.table(b"table")
        for number in range(1500):
            table.put(b"%04d" % number, bytes(8000))
        for number in range(700, 710):
            backend.commit()
            table.delete(b"%04d" % number)
        with backend.snapshot():  # as the reader that a member keeps on its synced commit
            before, ranges = path.read_bytes(), writable_ranges(str(path))
            for number in range(0, 1500, 50):
                table.put(b"%04d" % number, b"x" * 3000)
                backend.commit()
            after = path.read_bytes()
    pages = range(0, len(after), PAGE)
    dropped = {at for start, size in ranges for at in range(start, start + (size or len(after)), PAGE)}
    assert {at for at in pages if before[at : at + PAGE] != after[at : at + PAGE]} <= dropped
    # Each range is as long as a huge page. With pages above 4 KiB, one of those covers this whole file.
    if PAGE == 4096:
        assert not dropped.issuperset(pages), "a start after a crash would read the whole file again"


def test_all_of_a_damaged_file_is_dropped(tmp_path):
    (tmp_path / "db").write_bytes(bytes(4 * PAGE))
    assert writable_ranges(str(tmp_path / "db")) == [(0, 0)]
