"""A member with many committed entries that it has not applied yet."""

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from pathlib import Path
from typing import Any

import pytest

from kvorum.base import limits
from kvorum.errors import ERR_REQUEST_TOO_MANY_REQUESTS, ERR_TIMEOUT, EtcdError
from kvorum.proto.rpc_pb2 import PutRequest
from kvorum.runtime import failpoint
from kvorum.server.v2.store import FULL, Outcome
from kvorum.sim.cluster import SimulatedCluster
from kvorum.sim.member import SimulatedMember
from kvorum.state import request_numbers
from kvorum.storage.v2.errors import V2Error
from kvorum.storage.v2.event import V2Event
from kvorum.storage.v2.request import V2Request
from tests.support.client import Client, op_put, refused_with
from tests.support.inside import Inside, running_inside
from tests.support.lanes import one_step_a_turn
from tests.support.memory import limit_pool
from tests.support.simulated import leader_of, propose, simulate
from tests.support.waiting import wait_until

APPLY = "beforeApplyOneEntryNormal"


@pytest.fixture(autouse=True)
def no_failpoints() -> Iterator[None]:
    yield
    failpoint.clear_terms(APPLY)


def commit_without_applying(inside: Inside, count: int, value: bytes) -> None:
    failpoint.set_terms(APPLY, 'sleep("1m")')
    node, body = inside.node, PutRequest(key=b"k", value=value).SerializeToString()

    def propose() -> None:
        for _ in range(count):
            node.proposer.propose(request_numbers.PUT, body, lambda _: None)

    inside.call(propose)
    wait_until(lambda: node.position.committed_index >= node.position.applied_index + count)


def time_out_without_applying(inside: Inside, begin: Callable[[], Future[Any]]) -> None:
    """Begin a call, wait until its entry is committed, and end the call as a timeout does."""
    node = inside.node
    wait_until(lambda: node.cluster.version, "the member's own last entry")
    failpoint.set_terms(APPLY, 'sleep("1m")')
    _, before = node.position.log_end
    call = begin()
    wait_until(lambda: node.position.committed_index > before, "the entry")
    inside.call(lambda: node.proposer.proposals.fail_all(ERR_TIMEOUT()))
    wait([call])


def apply_again() -> None:
    woken = failpoint.woken(APPLY)
    failpoint.clear_terms(APPLY)
    woken.set()


@pytest.mark.long
def test_a_member_that_is_far_behind_starts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It refuses proposals until it has caught up, also that of its own attributes."""
    with running_inside(tmp_path) as inside:
        commit_without_applying(inside, 50, b"v")
    monkeypatch.setattr(limits, "MAX_GAP_BETWEEN_APPLY_AND_COMMIT", 10)
    failpoint.set_terms(APPLY, 'sleep("10ms")')
    with running_inside(tmp_path) as inside, Client(inside.endpoint) as client:
        assert client.range(b"k").kvs[0].version == 50


def test_large_entries_that_wait_are_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    limit_pool(monkeypatch, "unapplied", 1_000_000)
    with running_inside(tmp_path) as inside, Client(inside.endpoint) as client:
        commit_without_applying(inside, 4, bytes(300_000))
        with refused_with(ERR_REQUEST_TOO_MANY_REQUESTS()):
            client.put(b"k", b"refused")
        apply_again()
        client.range(b"k")
        client.put(b"k", b"accepted")


def test_puts_that_keep_values_count_until_they_are_applied(tmp_path: Path) -> None:
    """Their calls may time out long before that."""
    flags = (f"--max-request-bytes={1 << 27}", f"--quota-backend-bytes={1 << 30}")  # 64 may be proposed
    keep = [op_put(b"%d" % number, b"", ignore_value=True) for number in range(40)]
    with running_inside(tmp_path, flags) as inside, Client(inside.endpoint) as client:
        client.txn(success=[op_put(b"%d" % number, b"") for number in range(40)])
        with ThreadPoolExecutor() as pool:
            time_out_without_applying(inside, lambda: pool.submit(client.txn, success=keep))
        with refused_with(ERR_REQUEST_TOO_MANY_REQUESTS()):
            client.txn(success=keep)
        apply_again()
        client.range(b"k")
        assert client.txn(success=keep).succeeded


def test_v2_writes_count_until_they_are_applied(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "V2_TREE_JSON_BYTES", 150_000)
    with running_inside(tmp_path) as inside:

        def put(key: str) -> Future[Outcome]:
            outcome: Future[Outcome] = Future()
            request = V2Request("PUT", key, "v" * 100_000)
            inside.call(lambda: inside.node.v2.propose(request, outcome.set_result))
            return outcome

        time_out_without_applying(inside, lambda: put("/1/first"))
        refusal = put("/1/second").result(1)
        assert isinstance(refusal, V2Error)
        assert refusal.cause == FULL


@pytest.mark.parametrize("is_leader", [False, True])
@pytest.mark.long
def test_a_slow_member_takes_no_more_entries_than_may_wait(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_leader: bool
) -> None:
    """A follower gets the others later from the leader. A leader makes forwarded requests wait."""
    limit_pool(monkeypatch, "unapplied", 300_000)
    one_step_a_turn(monkeypatch, "consensus")  # one entry in each turn

    async def scenario(cluster: SimulatedCluster) -> None:
        leader = await leader_of(cluster)
        fast, other = (member for member in cluster.members if member is not leader)
        slow = (leader if is_leader else other).require()
        slow.process.busy_seconds = 1.0
        request = PutRequest(key=b"k", value=bytes(50_000))
        puts = []
        for _ in range(15):
            puts += [asyncio.create_task(propose(fast, request_numbers.PUT, request)) for _ in range(2)]
            await asyncio.sleep(0.02)
        assert 6 < slow.parts.raft.last_index - slow.node.position.applied_index < 12
        slow.process.busy_seconds = 0.0
        assert not any(result.error for result in await asyncio.gather(*puts))
        await slow.process.result_of(slow.node.reader.linearizable_read)
        assert slow.node.store.revision == 31

    simulate(scenario, tmp_path)


def test_a_follower_that_gets_no_entries_keeps_counting_its_proposals(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other members have applied them. Once it has caught up, it counts only what its tree has."""
    monkeypatch.setattr(limits, "V2_TREE_JSON_BYTES", 350_000)

    async def send(member: SimulatedMember, request: V2Request) -> Outcome:
        outcome: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        member.require().node.v2.propose(request, outcome.set_result)
        return await outcome

    async def scenario(cluster: SimulatedCluster) -> None:
        leader = await leader_of(cluster)
        follower = next(member for member in cluster.members if member is not leader)
        first, second = (V2Request("PUT", key, "v" * 100_000) for key in ("/1/first", "/1/second"))
        await follower.require().process.result_of(follower.require().node.reader.linearizable_read)
        cluster.network.cuts.add((leader.id, follower.id))
        assert isinstance(await send(follower, first), EtcdError)
        assert leader.require().node.v2.peek("/1/first")
        assert await send(follower, second) == ERR_REQUEST_TOO_MANY_REQUESTS()
        cluster.network.cuts.clear()
        assert isinstance(await send(leader, V2Request("DELETE", "/1/first")), V2Event)
        await asyncio.sleep(5)  # simulated time
        assert isinstance(await send(follower, second), V2Event)

    simulate(scenario, tmp_path)
