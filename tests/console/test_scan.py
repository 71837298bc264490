"""Reads of large ranges in slices, and the oldest revision."""

import asyncio
import random

import pytest

from kvorum.client import EVERYTHING, AsyncClient, Client, Put, prefix, span
from kvorum.console.revisions import oldest_revision
from kvorum.diagnosis import limits
from kvorum.diagnosis.scan import scan
from tests.support.process import Member

pytestmark = pytest.mark.long


def test_a_scan_yields_each_key_once_at_one_revision(member: Member, client: Client) -> None:
    draw = random.Random(1)
    stems = (b"\0", b"a/", b"a/" + b"x" * 600, b"b", b"\xff\xff")
    keys = sorted(
        {draw.choice(stems) + draw.randbytes(draw.randrange(5)) for _ in range(6000)}
        | {b"a/%05d" % number for number in range(3000)}
    )
    for at in range(0, len(keys), 128):
        revision = client.txn(then=[Put(key, "v") for key in keys[at : at + 128]]).revision
    below = [key for key in keys if key.startswith(b"a/")]

    async def check() -> None:
        async with AsyncClient(member.endpoint) as reader:
            for wanted, expected, asked in ((EVERYTHING, keys, 0), (prefix("a/"), below, revision)):
                found: list[bytes] = []
                async for part in scan(reader, wanted, revision=asked):
                    client.delete(EVERYTHING)
                    found += (kv.key for kv in part)
                    assert (part.total, part.revision, part.more) == (
                        len(expected),
                        revision,
                        found != expected,
                    )
                assert found == expected
            assert [len(part) async for part in scan(reader, span("x", "y"))] == [0]

    asyncio.run(check())


def test_a_scan_continues_after_an_answer_that_is_too_large(member: Member, client: Client) -> None:
    sizes = [1] * 10 + [1_000_000] * 7
    for number, size in enumerate(sizes):
        client.put(f"{number:02}", bytes(size))

    async def check() -> None:
        async with AsyncClient(member.endpoint, max_message_bytes=limits.SLICE_BYTES) as reader:
            assert [len(kv.value) async for part in scan(reader, EVERYTHING) for kv in part] == sizes

    asyncio.run(check())


def test_the_oldest_revision_is_that_of_the_compaction(member: Member, client: Client) -> None:
    revisions = [client.put("a", "").revision for _ in range(4)]

    async def check() -> None:
        async with AsyncClient(member.endpoint) as reader:
            for revision in revisions:
                client.compact(revision)
                assert await oldest_revision(reader, b"") == revision

    asyncio.run(check())
