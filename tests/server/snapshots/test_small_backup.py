"""The member exports a small database itself, and the result is that of the process."""

import asyncio
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from kvorum.storage.snapshot.bbolt_reader import BboltReader
from kvorum.storage.snapshot.v2_buckets import read_v2
from kvorum.storage.v2.store import V2Store
from kvorum.storage.v2.tables import NODE_TABLE
from tests.server.snapshots.test_transfer import SnapshotMember, content_of, exports, run


@pytest.fixture
def member(tmp_path: Path) -> Iterator[SnapshotMember]:
    with closing(SnapshotMember(tmp_path / "member")) as made:
        made.fill(3000)
        yield made


@pytest.mark.long
def test_a_small_backup_needs_no_process_and_has_one_state(member: SnapshotMember) -> None:
    async def test() -> None:
        by_process = await member.source.open_with_v2()
        opening, turns = asyncio.ensure_future(member.source.open()), 0
        while not opening.done():
            await asyncio.sleep(0)
            assert not exports("export_bbolt")
            member.fill(1, 5000 + turns)
            member.store.commit()
            turns += 1
        assert turns > 3
        assert await content_of(opening.result()) == await content_of(by_process)
        assert not member.store.backend.snapshots
        opening.result().close()
        by_process.close()

    run(test())


@pytest.mark.long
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


def test_a_small_backup_has_the_v2_keys(tmp_path: Path) -> None:
    async def save(member: SnapshotMember) -> None:
        with closing(await member.source.open()) as outgoing:
            (tmp_path / "db").write_bytes(await content_of(outgoing))

    with closing(SnapshotMember(tmp_path / "member")) as member:
        V2Store(member.store, time.time_ns).set("/1/colour", value="green")
        member.fill(1)
        run(save(member))
    with BboltReader(str(tmp_path / "db")) as reader:
        assert any(b"green" in node for _, node in read_v2(reader).get(NODE_TABLE, ()))
