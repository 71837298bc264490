"""The ways in which a stream can end, and what the client and kvorumctl do then."""

import asyncio
from contextlib import aclosing

import pytest

from kvorum.client import AsyncClient, EtcdError, UnavailableError
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.ctl.watch import ResponseWatch
from tests.client.scripted import HEADERS, serving
from tests.support.ports import free_port
from tests.support.waiting import wait_until

CREATED = pb.WatchResponse(header={"revision": 10}, created=True)
CUTS = [
    *(f"reset {code}" for code in (0, 1, 2, 5, 8)),
    *(f"http {code}" for code in (408, 500, 502, 503, 504)),
    "end 0", "close 0", "goaway 0", "status 2 etcdserver: no leader",
]  # fmt: skip


def changed(*revisions):
    events = [{"kv": {"key": b"a", "mod_revision": revision}} for revision in revisions]
    return pb.WatchResponse(header={"revision": 10}, events=events)


def end(served, stream_id, how):
    kind, code, *text = how.split(" ", 2)
    if kind == "reset":
        served.http.reset_stream(stream_id, int(code))
    elif kind == "http":
        served.http.send_headers(stream_id, [(":status", code)], end_stream=True)
    elif kind == "end":
        served.http.send_headers(stream_id, HEADERS)
        served.http.end_stream(stream_id)
    elif kind == "status":
        served.reply(stream_id, status=code, text="".join(text))
    else:
        if kind == "goaway":
            served.http.close_connection()
        served.flush()
        served.transport.close()


def member(how, starts, first=None):
    """Return a member that breaks the first watch after some responses, and ends the second as told."""

    def answer(served, stream_id, path):
        if not path.endswith("Watch"):
            served.reply(stream_id, pb.RangeResponse(header={"revision": 10}))
            return
        starts.append(pb.WatchRequest.FromString(served.requests[-1]).create_request.start_revision)
        if len(starts) == 2:
            end(served, stream_id, how)
        else:
            served.reply(stream_id, CREATED, *((first or []) if len(starts) == 1 else [changed(99)]))

    return answer


async def of_client(client, start):
    async with client.watch("a", start_revision=start) as watch:
        async for event in watch:
            yield event.revision


async def of_kvorumctl(client, start):
    watch = ResponseWatch(client._session, pb.WatchCreateRequest(key=b"a", start_revision=start), 30)
    while True:
        for event in (await watch.next_response()).events:
            yield event.kv.mod_revision


async def follow(watch, answer, start=0):
    async with (
        asyncio.timeout(30),
        serving(answer) as (endpoint, _),
        AsyncClient(endpoint) as client,
        aclosing(watch(client, start)) as revisions,
    ):
        while await anext(revisions) != 99:
            pass


@pytest.mark.parametrize("watch", [of_client, of_kvorumctl])
@pytest.mark.parametrize("how", [*CUTS, "reset 7", "status 0", "status 13", "status 1 context canceled"])
def test_a_watch_resumes(watch, how):
    starts = []
    asyncio.run(follow(watch, member(how, starts)))
    assert starts == [0, 11, 11]


@pytest.mark.parametrize("watch", [of_client, of_kvorumctl])
@pytest.mark.parametrize("how", ["http 403", "http 404", "status 7 denied", "status 13 grpc: unreadable"])
def test_a_lasting_error_ends_a_watch_with_its_cause(watch, how):
    with pytest.raises(EtcdError, match=how.split()[-1]):
        asyncio.run(follow(watch, member(how, [])))


@pytest.mark.parametrize(
    ("start", "first", "resumed"), [(3, [], 3), (30, [], 30), (3, [changed(4, 5)], 6), (6, [changed()], 11)]
)
def test_kvorumctl_continues_where_it_ended(start, first, resumed):
    starts = []
    asyncio.run(follow(of_kvorumctl, member("reset 1", starts, first), start))
    assert starts == [start, resumed, resumed]


def test_kvorumctl_waits_for_its_first_member_beyond_its_timeout():
    async def run():
        port = free_port()
        async with asyncio.timeout(30), AsyncClient(f"127.0.0.1:{port}") as client:
            watch = ResponseWatch(client._session, pb.WatchCreateRequest(key=b"a"), 0.01)
            reading = asyncio.create_task(watch.next_response())
            endpoint = client._session.channel._endpoints[0]
            await asyncio.to_thread(wait_until, lambda: endpoint.failures > 2)
            async with serving(member("reset 1", []), port):
                assert await reading == changed(99)

    asyncio.run(run())


@pytest.mark.parametrize("how", CUTS)
def test_a_read_is_repeated_but_a_write_is_not(how):
    calls = []

    def answer(served, stream_id, path):
        calls.append(path.rpartition("/")[2])
        if calls.count(calls[-1]) == 1:
            end(served, stream_id, how)
        else:
            served.reply(stream_id, pb.RangeResponse())

    async def run():
        async with serving(answer) as (endpoint, _), AsyncClient(endpoint) as client:
            with pytest.raises(UnavailableError) as caught:
                await client.put("a", "b")
            assert not caught.value.unprocessed
            assert await client.get("a") is None

    asyncio.run(run())
    assert (calls.count("Put"), calls.count("Range")) == (1, 2)
