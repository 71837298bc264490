"""What a disk does to one place of one file."""

import os
import random
from collections import defaultdict
from contextlib import closing
from pathlib import Path

from kvorum.base.steps import finish
from kvorum.storage.mvcc.lmdb.pages import PageFile
from kvorum.storage.mvcc.lmdb.walk import Walk
from tests.tools.utl.repair.conftest import PAGE, database_of, log_of

_FAULTS = ("bit", "bit", "zero", "junk", "stale", "stale", "misplaced", "misplaced", "truncated", "deleted")


def choose_file(dice: random.Random, root: Path) -> Path:
    small = [path for path in sorted(root.glob("member/*")) if path.is_file()] + [
        root / "member/snap/db-lock"
    ]
    files = database_of(root), log_of(root), max(root.glob("member/snap/*.snap")), dice.choice(small)
    return dice.choices(files, (72, 18, 5, 5))[0]


def _pages_in_use(path: Path) -> dict[str, list[int]]:
    """Return the pages by table. Free pages are with those that list them."""
    pages, seen = defaultdict(list, {"meta pages": [0, 1]}), {0, 1}
    with closing(PageFile(str(path))) as file:
        walk = Walk(file, file.newest_meta(as_synced=False))

        def note(name):
            for number, is_found in enumerate(walk.found):
                if is_found and number not in seen:
                    seen.add(number)
                    pages[name].append(number)

        trees = walk.tables()
        note("tables")
        for table, tree in trees.items():
            list(walk.records(tree))
            note(table.decode())
        finish(walk.check_free_list())
        note("free")
    return pages


def damage(dice: random.Random, path: Path, earlier: list[bytes]) -> str:
    """Damage a file in place, and return how. ``earlier`` are versions of the database."""
    fault = dice.choice(_FAULTS)
    with path.open("r+b", buffering=0) as file:
        data = file.read(4 << 20)
        if fault == "deleted" or not data:
            path.unlink()
            return "deleted"
        blocks = range(len(data.rstrip(b"\0")[1:]) // PAGE + 1)
        places = (
            _pages_in_use(path) if path.name == "db" else {"start": [0], "any": blocks, "end": blocks[-1:]}
        )
        (place,) = dice.choices(list(places), [8 if name == "key" else 1 for name in places])
        at = dice.choice(places[place]) * PAGE
        old = data[at : at + PAGE] or bytes(PAGE)
        new = bytearray(len(old))
        if fault == "truncated":
            file.truncate(size := dice.choice((0, at, at + dice.randrange(len(old)))))
            return f"truncated to {size}"
        if fault == "bit":
            used = [offset for offset in range(len(old)) if any(old[offset & ~7 :][:8])] or [0]
            new[:] = old
            new[dice.choice(used[:48] if dice.random() < 0.25 else used)] ^= 1 << dice.randrange(8)
        elif fault == "junk":
            new = dice.randbytes(len(old))
        elif fault == "misplaced":
            other = dice.choice(places[place] if len(places[place]) > 1 else blocks) * PAGE
            new = data[other : other + PAGE].ljust(len(old), b"\0")
        elif fault == "stale" and path.name == "db":
            versions = [each[at : at + PAGE] for each in earlier]
            new = dice.choice([each for each in versions if each not in (b"", old)] or [new])
        os.pwrite(file.fileno(), new, at)
    return f"{fault} at {at} ({place})"
