"""The client when a refusal does not pass: it pauses between its attempts, ends them, and reports it."""

import asyncio
import time
from collections import Counter
from typing import Final

import pytest

from kvorum.client import AsyncClient, LeaseNotFoundError, UnavailableError, limits
from kvorum.errors import ERR_LEASE_NOT_FOUND, ERR_NO_LEADER, ERR_NOT_SUPPORTED_FOR_LEARNER
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.kv_pb2 import KeyValue
from tests.client.scripted import Served, serving
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.long

HEADER: Final = pb.ResponseHeader(revision=5)
TOO_MANY: Final = "etcdserver: too many requests"


def test_a_revocation_without_an_answer_is_not_reported_as_unprocessed() -> None:
    """The member gets the first attempt. The later ones find no member."""

    async def run() -> None:
        received = asyncio.Event()

        def answer(served: Served, stream_id: int, path: str) -> None:
            if path.endswith("Grant"):
                served.reply(stream_id, pb.LeaseGrantResponse(ID=1, TTL=60))
            else:
                received.set()

        async with serving(answer) as (endpoint, _):
            client = AsyncClient(endpoint, timeout=2)
            lease = client.lease(60)
            await lease.grant()
            revoking = asyncio.create_task(lease.revoke())
            await received.wait()
        async with client:
            with pytest.raises(UnavailableError) as raised:
                await revoking
        assert not raised.value.unprocessed

    asyncio.run(run())


def test_an_observer_pauses_while_its_only_endpoint_leads_to_a_learner() -> None:
    async def run() -> None:
        refused: asyncio.Queue[float] = asyncio.Queue()
        leaders = [KeyValue(key=b"e/1", value=b"x", create_revision=5, mod_revision=5, lease=1)]

        def answer(served: Served, stream_id: int, path: str) -> None:
            if leaders:
                served.reply(stream_id, pb.RangeResponse(header=HEADER, kvs=[leaders.pop()], count=1))
            else:
                refused.put_nowait(time.monotonic())
                served.reply(stream_id, status="9", text=ERR_NOT_SUPPORTED_FOR_LEARNER.message)

        async with serving(answer) as (endpoint, _), AsyncClient(endpoint) as client:
            observer = client.election("e").observe()
            await anext(observer)
            waiting = asyncio.create_task(anext(observer))
            first, _second, third = [await refused.get() for _ in range(3)]
            waiting.cancel()
        assert third - first >= limits.LONGEST_CALL_RETRY_SECONDS

    asyncio.run(run())


@pytest.mark.parametrize("recipe", ["lock", "job"])
def test_a_recipe_gives_up_if_each_new_lease_is_unknown(recipe: str) -> None:
    """Endpoints of two different clusters have this effect."""
    calls: Counter[str] = Counter()
    item, order = "0" * 20, f"{0:08}-{0:016}-{0:08}"
    ticket = KeyValue(key=f"q/.q/ready/{order}-{item}".encode(), value=f"{item} {order} 0 0 0 ".encode())
    reads = [pb.ResponseOp(response_range=pb.RangeResponse(kvs=kvs)) for kvs in ([ticket], [], [], [])]

    def answer(served: Served, stream_id: int, path: str) -> None:
        method = path.rpartition("/")[2]
        calls[method] += 1
        if method == "LeaseGrant":
            served.reply(stream_id, pb.LeaseGrantResponse(ID=calls[method], TTL=60))
        elif method == "Range":
            served.reply(stream_id, pb.RangeResponse(header=HEADER))
        elif method == "Txn" and b"/.q/clock" in served.requests[-1]:
            served.reply(stream_id, pb.TxnResponse(header=HEADER, responses=reads))
        else:
            served.reply(stream_id, status="5", text=ERR_LEASE_NOT_FOUND.message)

    async def run() -> None:
        async with serving(answer) as (endpoint, _), AsyncClient(endpoint) as client:
            with pytest.raises(LeaseNotFoundError):
                async with client.lock("l") if recipe == "lock" else client.queue("q").job():
                    pass

    asyncio.run(asyncio.wait_for(run(), WAIT_SECONDS))
    assert calls["LeaseGrant"] == limits.RETRIES


def refuse_watches(served: Served, stream_id: int, path: str) -> None:
    if path.endswith("Range"):
        served.reply(stream_id, pb.RangeResponse(header=HEADER))
    else:
        served.reply(stream_id, status="8", text=TOO_MANY)


def test_a_new_watch_without_a_timeout_is_repeated_as_often_as_other_calls() -> None:
    async def run() -> None:
        async with (
            serving(refuse_watches) as (endpoint, served),
            AsyncClient(endpoint, timeout=None) as client,
        ):
            with pytest.raises(UnavailableError, match=TOO_MANY):
                async with client.watch("a"):
                    pass
            assert sum(len(one.requests) for one in served) == 1 + limits.RETRIES

    asyncio.run(asyncio.wait_for(run(), WAIT_SECONDS))


def test_a_new_watch_without_a_timeout_waits_for_a_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    """A read waits at the member, but a watch is refused at once: by voters, and in turn by a learner."""
    monkeypatch.setattr(limits, "RETRIES", 2)
    refusals = [ERR_NO_LEADER.message] * 3 + [
        ERR_NOT_SUPPORTED_FOR_LEARNER.message,
        ERR_NO_LEADER.message,
    ] * 3

    def answer(served: Served, stream_id: int, path: str) -> None:
        if refusals:
            served.reply(stream_id, status="14", text=refusals.pop(0))
        else:
            served.reply(stream_id, pb.WatchResponse(header=HEADER, created=True), status=None)

    async def run() -> None:
        async with (
            serving(answer) as (endpoint, _),
            AsyncClient(endpoint, timeout=None) as client,
            client.watch("a") as watch,
        ):
            assert watch.revision == HEADER.revision

    asyncio.run(asyncio.wait_for(run(), WAIT_SECONDS))


def test_a_cached_prefix_warns_if_it_cannot_watch(caplog: pytest.LogCaptureFixture) -> None:
    async def run() -> None:
        async with (
            serving(refuse_watches) as (endpoint, _),
            AsyncClient(endpoint, timeout=1) as client,
            client.cached("a/"),
        ):
            await asyncio.to_thread(wait_until, lambda: TOO_MANY in caplog.text, "the warning")

    asyncio.run(run())
    assert "is out of date" in caplog.text


def test_a_lock_warns_if_it_cannot_revoke_its_lease(caplog: pytest.LogCaptureFixture) -> None:
    def answer(served: Served, stream_id: int, path: str) -> None:
        if path.endswith("Grant"):
            served.reply(stream_id, pb.LeaseGrantResponse(ID=0xAB, TTL=60))
        else:
            served.reply(stream_id, status="8", text=TOO_MANY)

    async def run() -> None:
        async with serving(answer) as (endpoint, _), AsyncClient(endpoint, timeout=1) as client:
            with pytest.raises(UnavailableError):
                await client.lock("l").acquire(wait_seconds=0)
            await asyncio.to_thread(wait_until, lambda: "cannot revoke" in caplog.text, "the warning")

    asyncio.run(run())
    assert "cannot revoke the lease ab" in caplog.text
