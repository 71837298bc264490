"""Each rule of the walk over LMDB's pages refuses a file that breaks only this rule."""

import mmap
import os
import re
from contextlib import closing

import pytest

from kvorum.storage.mvcc.errors import BackendError, DamagedDatabaseError
from kvorum.storage.mvcc.lmdb.pages import PageFile, is_lmdb_file
from kvorum.storage.mvcc.lmdb.salvage import DamagedFile
from kvorum.storage.mvcc.lmdb.walk import Walk, check_structure
from tests.storage.mvcc.test_lmdb_walk import RELEASES, open_env

PAGE = mmap.PAGESIZE


class Database:
    """A file whose table has a branch, some leaves and a large value. ``at`` has the offsets of its parts."""

    def __init__(self, path, release):
        with open_env(path, **release) as env, env.begin(env.open_db(b"keys"), write=True) as txn:
            for number in range(10, 40):
                txn.put(b"%d" % number, bytes(PAGE if number == 12 else PAGE // 10))
        self.path, self.good, large = path, path.read_bytes(), []
        with closing(PageFile(str(path))) as file:
            meta = file.newest_meta()
            branch = Walk(file, meta).tables()[b"keys"].root
            leaf, second, *_ = file.branch(branch)[1]
            file.leaf(leaf, False, large, None)
        self.header = meta.header_bytes
        pages = {"meta": 0, "older meta": 1, "branch": branch, "leaf": leaf, "overflow": large[0][1]}
        self.at = {name: page * PAGE + self.header for name, page in pages.items()}
        self.at |= {
            "child": self.node(branch),
            "record": self.node(leaf),
            "large record": self.node(leaf, 2),
            "later record": self.node(second),
            "table": self.node(meta.main.root),
            "tree": (meta.main.root + 1) * PAGE - 48,
            "free": self.node(meta.free.root),
        }

    def node(self, page, position=0):
        slot = page * PAGE + self.header + 2 * position
        return page * PAGE + int.from_bytes(self.good[slot : slot + 2], "little") + 24 * (self.header == 24)

    def change(self, *changes):
        """Write the intact file with a number added to some bytes."""
        data = bytearray(self.good)
        for part, offset, added in changes:
            data[self.at[part] + offset] = (data[self.at[part] + offset] + added) % 256
        self.path.write_bytes(data)
        return str(self.path)


@pytest.fixture(params=RELEASES, ids=str)
def database(tmp_path, request):
    return Database(tmp_path / "db", request.param)


FAULTS = [
    ("meta", -6, 1, "meta page 0 is invalid"),
    ("meta", 0, 1, "meta page 0 is invalid"),
    ("meta", 24, 1, "meta page 0 is invalid"),
    ("meta", 28, 1, "meta page 0 is invalid"),
    ("older meta", 128, 1, "meta page 1 is invalid"),
    ("meta", 4, 1, "consecutive commits"),
    ("meta", 128, 2, "consecutive commits"),
    ("meta", 120, 1, "1 of its pages are neither in use nor free$"),
    ("branch", -6, 1, "wrong header"),
    ("branch", -4, 1, "wrong header"),
    ("leaf", -1, 128, "wrong header"),
    ("overflow", -6, 1, "wrong header"),
    ("branch", 1, 128, "outside its bounds"),
    ("leaf", 1, 128, "outside its bounds"),
    ("child", 6, 2, "do not fill it"),
    ("child", 4, 1, "reference to page 42949"),
    ("record", 0, 2, "do not fill it"),
    ("record", 4, 2, "wrong flags"),
    ("record", 9, 1, "out of order"),
    ("later record", 8, -1, "belong elsewhere"),
    ("large record", 2, 4, "too short for its value"),
    ("table", 8, -ord("k"), "invalid name.*in the table of tables"),
    ("table", 0, -1, "a value of 47 bytes"),
    ("tree", 0, 1, "flags are wrong"),
    ("tree", 4, 1, "flags are wrong"),
    *(("tree", offset, 1, "number of pages is wrong") for offset in (8, 16, 24)),
    ("tree", 32, 1, "30 records instead of 31 .in the table keys"),
    ("free", 8, 1, "record is invalid .in the list of free pages"),
    ("free", 16, 1, "record is invalid"),
    ("free", 25, 1, "out of order"),
    ("free", 24, 1, "listed as free, but is in use"),
]


def test_each_fault_is_named(database):
    check_structure(database.change())
    for *change, fault in FAULTS:
        with pytest.raises(DamagedDatabaseError) as raised:
            check_structure(database.change(change))
        assert re.search(fault, raised.value.fault), change
        assert raised.value.path == str(database.path)


def test_a_truncated_file_is_damaged(database):
    for size in (3 * PAGE, PAGE + 159, 159):
        os.truncate(database.path, size)
        with pytest.raises(DamagedDatabaseError, match=f"truncated to {size} bytes"):
            check_structure(str(database.path))


def test_a_later_version_of_lmdb_is_refused(database):
    with pytest.raises(BackendError, match="unknown LMDB data version"):
        check_structure(database.change(("meta", 4, 1), ("older meta", 4, 1)))


def test_one_meta_page_is_enough_to_salvage_its_commit(database):
    for number, (lost, records) in enumerate([("meta", 0), ("older meta", 30)]):
        path = database.change((lost, 0, 1))
        assert is_lmdb_file(path)
        with DamagedFile(path) as file:
            assert file.faults == [f"meta page {number} is invalid"]
            assert (file.tables, len([*file.records(b"keys")])) == ([b"keys"], records)
            assert file.has_free_list()
    assert not is_lmdb_file(database.change(("meta", 0, 1), ("older meta", 0, 1)))
    assert not is_lmdb_file(f"{path}.missing")
    with pytest.raises(DamagedDatabaseError, match="both of its meta pages are lost"):
        DamagedFile(path)


@pytest.mark.parametrize("has_free_list", [False, True])
def test_leaves_without_a_table_are_salvaged_only_with_the_free_list(database, has_free_list):
    with DamagedFile(database.change(("table", 0, 2), ("free", 16, not has_free_list))) as file:
        assert "in the table of tables" in file.faults[0]
        assert file.tables == [*file.records(b"keys")] == []
        assert (file.has_free_list(), len([*file.orphans()])) == (has_free_list, 30 * has_free_list)
