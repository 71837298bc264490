"""Ranges with many keys, and watches whose answers have very many events, or are too large."""

import asyncio
import copy
import pickle
import time
from typing import Final

import pytest

from kvorum.client import EVERYTHING, AsyncClient, Client, EtcdError, Put, prefix
from kvorum.net.http2 import frames
from kvorum.proto import kv_pb2
from kvorum.proto import rpc_pb2 as pb
from tests.client.scripted import Served, serving
from tests.conftest import StartMember
from tests.support import process
from tests.support.process import Member
from tests.support.waiting import wait_until

KEYS: Final = 150_000


@pytest.mark.slow
def test_the_deletion_of_very_many_keys_arrives_soon_and_in_steps(start_member: StartMember) -> None:
    """The time that etcd needs for a fragment grows with the square of its events: here, over a minute."""
    # The election timeout extends the request timeout, which the deletion may reach on a busy machine.
    member = start_member(process.etcd(), flags=["--max-txn-ops=5000", "--election-timeout=20000"])

    async def scenario() -> None:
        async with AsyncClient(member.endpoint, timeout=60) as client:
            for first in range(0, KEYS, 5000):
                await client.txn(then=[Put(f"{number:010}", "") for number in range(first, first + 5000)])
            async with client.watch(prefix("")) as watch:
                await client.delete(EVERYTHING)
                deadline = time.monotonic() + 30
                while not (events := await watch.batch(wait_seconds=0)):  # interrupts the watch at each step
                    assert time.monotonic() < deadline
        assert [event.key for event in events] == [b"%010d" % number for number in range(KEYS)]

    asyncio.run(scenario())


def _large_revisions(client: Client, name: str) -> int:
    """Write 5 MB in five revisions, and return the first one."""
    return min(client.put(f"{name}/{number}", "v" * 1_000_000).revision for number in range(5))


def test_a_range_is_a_plain_sequence_however_it_is_read(member: Member) -> None:
    with Client(member.endpoint) as client:
        _large_revisions(client, "plain")
        found = client.range(prefix("plain/"))
        kvs = [client.get(f"plain/{number}") for number in range(5)]
    begun = iter(found)
    assert next(begun) == kvs[0]
    assert [list(found) for _ in range(3)] == [kvs] * 3
    assert list(begun) == kvs[1:]
    for part in (slice(None), slice(1, -1), slice(None, None, -2), slice(9, None)):
        assert found[part] == kvs[part]
    assert (found[-1], found.index(kvs[2]), kvs[3] in found) == (kvs[-1], 2, True)
    assert list(reversed(found)) == kvs[::-1]
    assert repr(found).startswith(f"KeyValues({kvs!r}, total=5")
    assert list(pickle.loads(pickle.dumps(found))) == list(copy.deepcopy(found)) == kvs
    with pytest.raises(IndexError):
        found[5]


def test_an_answer_above_the_clients_limit_comes_in_parts(member: Member) -> None:
    with Client(member.endpoint, max_message_bytes=2_500_000) as client:
        first = _large_revisions(client, "parts")
        deleted = client.delete(prefix("parts/")).revision

        def read() -> list[int] | None:
            with client.watch(prefix("parts/"), start_revision=first, previous=True) as watch:
                try:
                    return [next(watch).revision for _ in range(10)]
                except EtcdError:
                    # etcd makes no fragments of a response that was ready before it confirmed the watch.
                    if member.program.name.startswith("etcd"):
                        return None
                    raise

        revisions = wait_until(read, "a watch with fragments")
    assert revisions == [*range(first, first + 5), *[deleted] * 5]


def test_such_an_answer_does_not_resume_from_a_compacted_revision(member: Member) -> None:
    with Client(member.endpoint, max_message_bytes=2_500_000) as client:
        _large_revisions(client, "idle")
        with client.watch(prefix("idle/"), previous=True) as watch:
            client.compact(max(client.put("elsewhere", "").revision for _ in range(3)))
            client.delete(prefix("idle/"))
            assert [next(watch).deleted for _ in range(5)] == [True] * 5


def test_a_watch_with_its_own_limit_ends_instead(client: Client) -> None:
    _large_revisions(client, "limit")
    with client.watch(prefix("limit/"), previous=True, max_bytes=2_500_000) as watch:
        client.delete(prefix("limit/"))
        with pytest.raises(EtcdError, match="larger than max"):
            next(watch)


def test_a_connection_that_breaks_in_a_large_answer_leads_to_fragments() -> None:
    """A bad connection may never carry the whole answer."""
    asked: list[bool] = []
    event = kv_pb2.Event(kv=kv_pb2.KeyValue(key=b"a", mod_revision=5))

    def answer(served: Served, stream: int, path: str) -> None:
        if path.endswith("Range"):
            served.reply(stream, pb.RangeResponse())
            return
        asked.append(pb.WatchRequest.FromString(served.requests[-1]).create_request.fragment)
        if asked[-1]:
            served.reply(
                stream, pb.WatchResponse(created=True), pb.WatchResponse(events=[event]), status=None
            )
            return
        served.reply(stream, pb.WatchResponse(created=True), status=None)
        served.flush()
        if len(asked) == 2:  # the first stream ends between two answers
            served.transport.write(
                frames.frame(frames.DATA, 0, stream, b"\0" + (5_000_000).to_bytes(4, "big"))
            )
        served.transport.close()

    async def scenario() -> None:
        async with asyncio.timeout(30), serving(answer) as (endpoint, _), AsyncClient(endpoint) as client:
            assert (await anext(client.watch("a", start_revision=5))).revision == 5

    asyncio.run(scenario())
    assert asked == [False, False, True]
