"""A start on damaged files ends in a DamageError, or with exactly the right data. Nothing else is damage."""

import errno
import os
import random
import shutil
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import pytest

from kvorum.config.sources import load
from kvorum.member.start.bootstrap import Bootstrap, BootstrapError, Machine, OpenedFiles
from kvorum.storage.damage import REMEDY, DamageError
from kvorum.storage.mvcc.lmdb.walk import check_structure
from kvorum.storage.mvcc.sync_record import skip_sync
from kvorum.storage.wal.disk import OsDisk
from kvorum.telemetry.logging import Logger
from kvorum.tools.utl.main import main as kvorumutl
from tests.support import process
from tests.support.client import Client, op_put
from tests.support.process import Member

pytestmark = pytest.mark.long

PAGE = 4096
SEGMENT_BYTES = 1 << 20
DATABASE = Path("member/snap/db")


@dataclass(frozen=True)
class Used:
    """A directory after an orderly stop, and its database at earlier moments."""

    root: Path
    earlier: list[bytes]


def work(client: Client, dice: random.Random, rounds: int) -> None:
    for _ in range(rounds):
        keys = dice.sample(range(400), 20)
        sizes = (dice.choice((1, 30, 30, 200, 200, 200, 900, 2500)) for _ in keys)
        client.txn(
            success=[op_put(b"%d" % key, dice.randbytes(size)) for key, size in zip(keys, sizes, strict=True)]
        )
        client.put(b"leased", dice.randbytes(9000), lease=client.grant(3600).ID)
        revision = client.delete(b"%d" % keys[0]).header.revision
        if dice.random() < 0.4:
            client.compact(revision, physical=True)


@pytest.fixture(scope="module", params=["0", pytest.param("1", marks=pytest.mark.slow)], ids="LMDB {}".format)
def used(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Used:
    root, dice, earlier = tmp_path_factory.mktemp("used") / "m.etcd", random.Random(1), []
    flags, env = ["--snapshot-count=25"], {"LMDB_DEFAULT_LIB_VERSION": request.param}
    with Member(process.kvorum(), root, flags=flags, env=env) as member, Client(member.endpoint) as client:
        for rounds in (15, 8, 1):
            work(client, dice, rounds)
            earlier.append((root / DATABASE).read_bytes())
        member.stop()
    (segment,) = (root / "member/wal").glob("*.wal")
    assert not any(segment.read_bytes()[SEGMENT_BYTES : SEGMENT_BYTES + PAGE])
    os.truncate(segment, SEGMENT_BYTES)
    return Used(root, earlier)


@pytest.fixture
def root(used: Used, tmp_path: Path) -> Path:
    return Path(shutil.copytree(used.root, tmp_path / "m.etcd"))


def start(root: Path, wal_dir: str = "") -> closing[OpenedFiles]:
    machine = Machine(disk=OsDisk(synced=False), segment_bytes=SEGMENT_BYTES, sync_database=skip_sync)
    config = load([f"--data-dir={root}", f"--wal-dir={wal_dir}"], {}, Logger([]))
    return closing(Bootstrap(config, Logger([]), clock=lambda: 0.0, machine=machine).open())


def state_of(root: Path) -> tuple[object, dict[bytes, list[tuple[bytes, bytes]]]]:
    """Start, reuse the free pages, and return the end of the log and the tables."""
    with start(root) as parts:
        backend = parts.store.backend
        names = sorted(backend.table_names())
        for number in range(3):
            backend.table(b"filler").put(b"%d" % number, bytes(3000))
            for key in range(100):
                backend.table(b"filler").put(b"%d-%d" % (number, key), bytes(500))
            backend.commit()
        tables = {name: list(backend.table(name).iterate()) for name in names}
        return (parts.raft.last_index, parts.wal.state), tables


def damage_database(data: bytearray, earlier: list[bytes], dice: random.Random) -> str:
    pages = len(data) // PAGE
    at = PAGE * dice.choice((dice.randrange(2), *(dice.randrange(2, pages) for _ in range(9))))
    kind = dice.choice(
        ("cut", "zero", "sector", "random", "moved", "stale", "stale", "header", "node", "node", "bit")
    )
    if kind == "cut":
        del data[dice.choice((at, dice.randrange(len(data)), dice.randrange(200))) :]
    elif kind == "sector":
        at += 512 * dice.randrange(8)
        data[at : at + 512] = bytes(512)
    elif kind in ("zero", "random", "moved", "stale"):
        other = PAGE * dice.randrange(pages)
        new = {"zero": b"", "random": dice.randbytes(PAGE), "moved": data[other : other + PAGE]}
        data[at : at + PAGE] = new.get(kind, dice.choice(earlier)[at : at + PAGE]).ljust(PAGE, b"\0")
    else:
        header = 16 if data[16:20] == bytes.fromhex("dec0efbe") else 24
        slot = at + header + 2 * dice.choice((0, 0, 1, 2, 5))
        node = int.from_bytes(data[slot : slot + 2], "little") + (header if header == 24 else 0)
        within = {"header": dice.randrange(32), "node": node + dice.randrange(dice.choice((8, 64)))}
        offset = dice.randrange(160) if at < 2 * PAGE else within.get(kind, dice.randrange(PAGE))
        data[at + offset % PAGE] ^= 1 << dice.randrange(8)
    return f"{kind} of the database"


def damage_file(data: bytearray, dice: random.Random) -> str:
    end = len(data.rstrip(b"\0"))
    at = dice.choice(
        (dice.randrange(end), max(0, end - 1 - dice.randrange(600)), dice.randrange(min(end, 80)))
    )
    kind = dice.choice(("cut", "sector", "zero end", "bit"))
    if kind == "cut":
        del data[at:]
    elif kind == "bit":
        data[at] ^= 1 << dice.randrange(8)
    else:
        first = at - at % 512 if kind == "sector" else at
        last = min(len(data), first + 512) if kind == "sector" else end
        data[first:last] = bytes(last - first)
    return kind


def damage(root: Path, used: Used, dice: random.Random) -> str:
    others = sorted([*root.glob("member/wal/*.wal")] * 4 + [*root.glob("member/snap/*.snap")])
    path = root / DATABASE if dice.random() < 0.8 else dice.choice(others)
    data = bytearray(path.read_bytes())
    if dice.random() < 0.02:
        path.unlink()
        return f"deletion of {path.suffix or 'the database'}"
    kind = (
        f"{damage_file(data, dice)} of {path.suffix}"
        if path.suffix
        else damage_database(data, used.earlier, dice)
    )
    path.write_bytes(data)
    return kind


@pytest.mark.parametrize("seeds", [range(60), pytest.param(range(60, 2000), marks=pytest.mark.slow)], ids=str)
def test_random_damage_is_refused_or_harmless(used: Used, root: Path, seeds: range) -> None:
    log, tables = state_of(root)
    results: Counter[str] = Counter()
    for seed in seeds:
        shutil.rmtree(root)
        shutil.copytree(used.root, root)
        kind = f"seed {seed}: {damage(root, used, random.Random(seed))}"
        has_same_meta = meta_pages(root) == meta_pages(used.root)
        try:
            found = state_of(root)
        except DamageError as error:
            text = str(error)
        except Exception as error:
            raise AssertionError(kind) from error
        else:
            assert found[0] == log, kind
            assert found[1] == tables or (not has_same_meta and is_previous_commit(root)), kind
            results["harmless"] += 1
            continue
        assert str(root) in text, kind
        assert text.endswith(REMEDY), kind
        results["refused"] += 1
    assert min(results["harmless"], results["refused"]) > len(seeds) // 10, results


def meta_pages(root: Path) -> bytes:
    return (root / DATABASE).read_bytes()[: 2 * PAGE] if (root / DATABASE).exists() else b""


def is_previous_commit(root: Path) -> bool:
    """Return whether a lost meta page has led to an earlier state, to which the log adds the rest."""
    with start(root) as parts:
        index = parts.store.applied.index
        parts.store.check_invariants()
        return parts.snapshot_index <= index < parts.raft.last_index


def cut_in_half(path: Path) -> None:
    os.truncate(path, path.stat().st_size // 2 // PAGE * PAGE)


def zero_pages(path: Path) -> None:
    size = path.stat().st_size
    os.truncate(path, 2 * PAGE)
    os.truncate(path, size)


def zero_first_page(path: Path) -> None:
    path.write_bytes(bytes(PAGE) + path.read_bytes()[PAGE:])


@pytest.mark.parametrize(
    "spoil", [cut_in_half, zero_pages, zero_first_page, lambda path: os.truncate(path, 0), Path.unlink]
)
def test_every_tool_names_the_file_and_the_remedy(root: Path, spoil: Callable[[Path], None], capfd) -> None:
    spoil(root / DATABASE)

    def content() -> bytes | None:
        return (root / DATABASE).read_bytes() if (root / DATABASE).exists() else None

    before, out = content(), root.parent / "out"
    for words in (
        ["verify", root],
        ["status", root],
        ["hashkv", root],
        ["dump", "keys", root],
        ["defrag", "--data-dir", root],
        ["backup", "--data-dir", root, "--backup-dir", out],
        ["convert", "--to-etcd", "--data-dir", root, "--out", out],
        ["convert", "--to-etcd", "--data-dir", root],
    ):
        assert kvorumutl([str(word) for word in words]) == 1, words
        said = "".join(capfd.readouterr())
        assert str(root / DATABASE) in said, words
        assert REMEDY in said, words
        assert content() == before, words


@pytest.fixture
def bad_sector(monkeypatch: pytest.MonkeyPatch) -> Callable[[Path, int], None]:
    """Return a function that makes the operating system fail to read one byte of a file."""
    bad, pread, sendfile = [(0, 0)], os.pread, os.sendfile

    def check(handle: int, size: int, offset: int) -> None:
        if os.fstat(handle).st_ino == bad[0][0] and offset <= bad[0][1] < offset + size:
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(os, "pread", lambda *given: check(*given) or pread(*given))
    monkeypatch.setattr(
        os, "sendfile", lambda to, of, at, size: check(of, size, at) or sendfile(to, of, at, size)
    )
    return lambda path, offset: bad.__setitem__(0, (path.stat().st_ino, offset))


def test_a_bad_sector_is_damage(root: Path, bad_sector: Callable[[Path, int], None]) -> None:
    with start(root) as parts:
        value = max((value for _, value in parts.store.backend.table(b"key").iterate()), key=len)
    database, snap = root / DATABASE, max(root.glob("member/snap/*.snap"))
    in_value = database.read_bytes().index(value) + len(value) - 1
    for path, offset in (
        (database, 0),
        (database, 600),
        (database, in_value),
        (snap, 0),
        (segment_of(root), 999),
    ):
        bad_sector(path, offset)
        with pytest.raises(DamageError, match="the disk cannot read") as caught:
            start(root)
        assert str(path) in str(caught.value)


def segment_of(root: Path) -> Path:
    return max(root.glob("member/wal/*.wal"))


def test_a_damaged_sync_record_is_damage(used: Used, root: Path) -> None:
    with start(root):
        running = (root / DATABASE).read_bytes()
    for offset in (512, 520, 600, 910):
        (root / DATABASE).write_bytes(running[:offset] + bytes([running[offset] ^ 4]) + running[offset + 1 :])
        with pytest.raises(DamageError, match=f"{root / DATABASE} is damaged: the record of its last synced"):
            start(root)


def test_a_missing_or_empty_last_segment_is_damage(root: Path) -> None:
    with start(root) as parts:
        while len(parts.wal.segment_paths()) == 1:  # no entries, so the database cannot prove the loss
            parts.wal.flush(parts.wal.prepare(parts.wal.state, ()))
    last = segment_of(root)
    os.truncate(last, 0)
    with pytest.raises(DamageError, match="no metadata record"):
        start(root)
    last.unlink()
    with pytest.raises(DamageError, match=r"the segment 0+1-\*\.wal is missing"):
        start(root)


def refusal(root: Path, wal_dir: Path | str = "") -> BootstrapError:
    with pytest.raises(BootstrapError) as caught:
        start(root, str(wal_dir))
    return caught.value


def test_a_wrong_wal_dir_is_no_damage(root: Path, tmp_path: Path) -> None:
    wal, outdated = tmp_path / "wal", tmp_path / "outdated"
    shutil.copytree(root / "member/wal", outdated)
    (root / "member/wal").rename(wal)
    with start(root, str(wal)) as parts:
        parts.wal.flush(parts.wal.prepare(parts.wal.state, ()))
    for wrong in ("", tmp_path / "typo", outdated):
        error = refusal(root, wrong)
        assert not isinstance(error, DamageError)
        assert f"check --wal-dir and that its volume is mounted (the last start used {wal})" in str(error)
    with start(root, str(wal)):
        check_structure(str(root / DATABASE))
    shutil.rmtree(wal)
    assert isinstance(refusal(root, wal), DamageError)
