"""The walk over LMDB's pages accepts every valid file, and LMDB reads every file that the walk accepts."""

import random
from contextlib import closing
from itertools import product
from pathlib import Path

import lmdb
import pytest

from kvorum.storage.mvcc.errors import BackendError, DamagedDatabaseError
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.mvcc.lmdb.pages import PageFile
from kvorum.storage.mvcc.lmdb.salvage import DamagedFile
from kvorum.storage.mvcc.lmdb.walk import Lost, check_structure
from kvorum.storage.mvcc.store import Store

pytestmark = pytest.mark.long

PAGE = 4096
TABLES = (b"key", b"meta", b"lease")
RELEASES = [{"lib_version": 0}, {"lib_version": 1}] if hasattr(lmdb.Environment, "lib_version") else [{}]
Contents = dict[bytes, dict[bytes, bytes]]
each_release = pytest.mark.parametrize("release", RELEASES, ids=str)


def open_env(path: Path, **options: object) -> lmdb.Environment:
    return lmdb.open(str(path), subdir=False, max_dbs=8, map_size=1 << 30, sync=False, **options)


def change(env: lmdb.Environment, contents: Contents, dice: random.Random) -> None:
    """Commit random puts and deletions, with values that grow and shrink within the transaction."""
    with env.begin(write=True) as txn:
        for name in TABLES:
            db, table = env.open_db(name, txn), contents.setdefault(name, {})
            for _ in range(dice.choice((0, 3, 150))):
                key = b"%d" % dice.randrange(900) * dice.choice((1, 1, 30))
                for _ in range(dice.choice((1, 1, 2))):
                    table[key] = dice.randbytes(dice.choice((0, 7, 90, 90, 90, 90, 701, 2100, 9000)))
                    txn.put(key, table[key], db=db)
            for key in dice.sample(sorted(table), int(len(table) * dice.choice((0, 0, 0, 0.1, 0.5, 1)))):
                txn.delete(key, db=db)
                del table[key]


def used_file(path: Path, release: dict[str, int]) -> Contents:
    contents: Contents = {}
    dice = random.Random(1)
    with open_env(path, **release) as env:
        while not contents or min(map(len, contents.values())) < 150:
            change(env, contents, dice)
    return contents


def salvaged(path: Path) -> tuple[Contents, dict[bytes, list[Lost]]]:
    with DamagedFile(str(path)) as file:
        items = {name: list(file.records(name)) for name in file.tables}
    return (
        {name: dict(item for item in found if not isinstance(item, Lost)) for name, found in items.items()},
        {name: [item for item in found if isinstance(item, Lost)] for name, found in items.items()},
    )


@each_release
@pytest.mark.parametrize("seeds", [range(1), pytest.param(range(1, 60), marks=pytest.mark.slow)], ids=str)
def test_every_commit_of_a_valid_file_passes(tmp_path: Path, release: dict[str, int], seeds: range) -> None:
    for seed in seeds:
        path, copy, dice, contents = tmp_path / "db", tmp_path / "copy", random.Random(seed), {}
        with open_env(path, **release) as env:
            check_structure(str(path))
            reader = env.begin()
            for _ in range(40):
                change(env, contents, dice)
                check_structure(str(path))
                if dice.random() < 0.2:  # an old reader makes the free list long
                    reader.abort()
                    reader = env.begin()
            reader.abort()
            with copy.open("wb") as file:
                env.copyfd(file.fileno(), compact=True)
        check_structure(str(copy))
        check_structure(str(path), may_map=True)
        assert salvaged(path) == salvaged(copy) == (contents, {name: [] for name in TABLES})
        path.unlink()


@each_release
def test_a_zeroed_page_loses_only_the_keys_that_are_named(tmp_path: Path, release: dict[str, int]) -> None:
    path = tmp_path / "db"
    contents, good = used_file(path, release), path.read_bytes()
    flags = 18 if release.get("lib_version") else 10
    pages = [
        at
        for at in range(2 * PAGE, len(good), PAGE)
        if good[at : at + 8] == (at // PAGE).to_bytes(8, "little")
    ]
    branches = [at for at in pages if good[at + flags] == 1]
    damaged = adopted = 0
    for at in branches + random.Random(2).sample(pages, 40):
        path.write_bytes(good[:at] + bytes(PAGE) + good[at + PAGE :])
        found, lost = salvaged(path)
        missing = {}
        for name in found:
            assert found[name].items() <= contents[name].items()
            for key in contents[name].keys() - found[name].keys():
                assert any(part.start <= key and (part.end is None or key < part.end) for part in lost[name])
                missing[key] = contents[name][key]
        if missing:
            damaged += 1
            for may_map in (False, True):
                with pytest.raises(DamagedDatabaseError, match=f"page {at // PAGE} is zeroed .in the table"):
                    check_structure(str(path), may_map=may_map)
        if missing and at in branches:
            adopted += 1
            with DamagedFile(str(path)) as file:
                assert dict(file.orphans()) == missing
    assert damaged > adopted >= len(TABLES)


@each_release
@pytest.mark.slow
def test_each_flipped_bit_in_the_roots_is_damage_or_harmless(tmp_path: Path, release: dict[str, int]) -> None:
    """The bits are those of both meta pages, and of the table of tables."""
    path = tmp_path / "db"
    open_env(path, **release).close()
    with closing(Store.open(str(path), clock=lambda: 0.0, synced=False)) as store:
        for number in range(200):
            with store.write() as txn:
                txn.put(b"%d" % number, bytes(number * 20))
            if number % 50 == 49:
                store.commit()
    with closing(PageFile(str(path))) as file:
        main = file.newest_meta().main.root * PAGE
    good = path.read_bytes()
    offsets = [
        *range(160),
        *range(PAGE, PAGE + 160),
        *range(main, main + 32),
        *range(main + PAGE - 130, main + PAGE),
    ]
    for offset, bit in product(offsets, range(8)):
        path.write_bytes(good[:offset] + bytes([good[offset] ^ 1 << bit]) + good[offset + 1 :])
        try:
            CommittedReader(str(path), 1 << 20, None, [b"meta"]).close()
            with closing(Store.open(str(path), clock=lambda: 0.0, synced=False)) as store:
                assert store.revision == 201 or (offset < 2 * PAGE and store.revision == 151), (offset, bit)
            check_structure(str(path))
        except DamagedDatabaseError:
            pass
        except BackendError as error:
            raise AssertionError((offset, bit)) from error
