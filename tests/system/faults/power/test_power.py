"""The model of the disk and the ledger, which need no root. ``make power-cuts`` has the real controls."""

import asyncio
import random
import subprocess
import sys
from pathlib import Path

import pytest

from tests.system.faults.power.ledger import Ledger, Stored, group_keys
from tests.system.faults.power.write_cache import PAGE_BYTES, CachedContents


def test_a_cut_keeps_flushed_writes_some_unflushed_ones_and_no_later_ones() -> None:
    unflushed = set()
    for seed in range(40):
        contents = CachedContents(3 * PAGE_BYTES)
        contents.write(0, b"f" * 3 * PAGE_BYTES)
        contents.flush()
        contents.write(PAGE_BYTES, b"u" * PAGE_BYTES)
        contents.cut()
        contents.write(2 * PAGE_BYTES, b"l" * PAGE_BYTES)
        contents.flush()
        contents.power_on(random.Random(seed))
        assert contents.read(0, PAGE_BYTES) == contents.read(2 * PAGE_BYTES, PAGE_BYTES) == b"f" * PAGE_BYTES
        unflushed.add(frozenset(contents.read(PAGE_BYTES, PAGE_BYTES)))
    assert unflushed == {frozenset(b"f"), frozenset(b"u"), frozenset(b"fu")}


def _ledger_with_an_unanswered_write() -> Ledger:
    async def time_out() -> None:
        raise TimeoutError

    ledger = Ledger({"k": Stored(1, 5)})
    with pytest.raises(TimeoutError):
        asyncio.run(ledger.write({"k": 2}, time_out))
    return ledger


@pytest.mark.parametrize("found", [Stored(1, 5), Stored(2, 6)])
def test_an_unanswered_write_may_be_applied_but_only_on_all_members(found: Stored) -> None:
    ledger = _ledger_with_an_unanswered_write()
    ledger.settle("m1", {"k": found})
    with pytest.raises(AssertionError, match="lost: m2"):
        ledger.settle("m2", {"k": Stored(3 - found.checksum, 6)})


@pytest.mark.parametrize("found", [{}, {"k": Stored(1, 4)}, {"k": Stored(1, 5), "deleted": Stored(1, 2)}])
def test_the_ledger_finds_a_lost_write(found: dict[str, Stored]) -> None:
    with pytest.raises(AssertionError, match="lost: m1"):
        _ledger_with_an_unanswered_write().settle("m1", found)


def test_the_ledger_finds_a_part_of_a_transaction() -> None:
    with pytest.raises(AssertionError, match="a part of a transaction"):
        Ledger(undecided=dict.fromkeys(group_keys(0), 1)).settle("m1", {group_keys(0)[0]: Stored(1, 2)})


@pytest.mark.long
def test_a_run_names_what_the_machine_lacks(tmp_path: Path) -> None:
    command, root = [sys.executable, "-m", "tests.system.faults.power"], Path(__file__).parents[4]
    done = subprocess.run(
        command, cwd=root, env={"PATH": str(tmp_path)}, capture_output=True, text=True, check=False
    )
    assert done.returncode == 2
    assert "mkfs.ext4 (Debian's package e2fsprogs)" in done.stdout
