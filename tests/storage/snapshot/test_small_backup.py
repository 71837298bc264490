"""The member exports a small database itself, and the result is that of the process."""

import asyncio
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from kvorum.storage.snapshot.bbolt_reader import BboltReader
from tests.storage.snapshot.test_transfer import SnapshotMember, content_of, exports, run

pytestmark = pytest.mark.long


@pytest.fixture
def member(tmp_path: Path) -> Iterator[SnapshotMember]:
    with closing(SnapshotMember(tmp_path / "member")) as made:
        made.fill(3000)
        yield made


def test_a_small_backup_needs_no_process_and_has_one_state(member: SnapshotMember) -> None:
    async def test() -> None:
        by_process = await member.source.open_with_v2()
        opening, turns = asyncio.ensure_future(member.source.open()), 0
        while not opening.done():
            await asyncio.sleep(0)
            assert not exports()
            member.fill(1, 5000 + turns)
            member.store.commit()
            turns += 1
        assert turns > 3
        assert await content_of(opening.result()) == await content_of(by_process)
        assert not member.store.backend.snapshots
        opening.result().close()
        by_process.close()

    run(test())


@pytest.mark.parametrize("event", ["growth", "cancellation"])
def test_a_small_backup_is_interrupted(member: SnapshotMember, tmp_path: Path, event: str) -> None:
    async def test() -> None:
        opening, snapshots = asyncio.ensure_future(member.source.open()), member.store.backend.snapshots
        while not (snapshots or opening.done()):  # noqa: ASYNC110 - no event tells it
            await asyncio.sleep(0)
        if event == "growth":
            next(iter(snapshots)).close()  # as when the map grows
        else:
            opening.cancel()
            await asyncio.wait([opening])
            opening = asyncio.ensure_future(member.source.open())
        outgoing = await opening
        (tmp_path / "db").write_bytes(await content_of(outgoing))
        outgoing.close()
        assert (member.others(), snapshots) == ([], {})
        with BboltReader(str(tmp_path / "db")) as reader:
            assert sum(1 for _ in reader.records(b"key")) == 3000

    run(test())
