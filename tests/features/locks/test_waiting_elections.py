"""Short requests for locks and elections must not keep copies of the long keys and values that they read."""

import tracemalloc
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest

from kvorum.proto.v3election_pb2 import LeaderRequest, LeaderResponse
from kvorum.proto.v3lock_pb2 import LockRequest
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.support.client import Client
from tests.support.inside import Inside, running_inside
from tests.support.waiting import wait_until

LONG: Final = bytes(1_000_000)
CALLS: Final = 60


@pytest.fixture
def inside(tmp_path: Path) -> Iterator[Inside]:
    with running_inside(tmp_path) as inside:
        yield inside


@pytest.fixture
def client(inside: Inside) -> Iterator[Client]:
    with Client(inside.endpoint) as client:
        client.grant(1000, 1)
        yield client


@pytest.fixture
def raw(inside: Inside) -> Iterator[RawClient]:
    with RawClient(int(inside.endpoint.rpartition(":")[2])) as raw:
        yield raw


@contextmanager
def few_copies() -> Iterator[None]:
    """Check that the calls which begin in the block don't have a copy each at its end."""
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[0] < CALLS // 4 * len(LONG)
    finally:
        tracemalloc.stop()


def test_calls_share_the_key_that_they_wait_for(inside: Inside, client: Client, raw: RawClient) -> None:
    client.put(b"k/" + LONG, b"")
    with few_copies():
        for _ in range(CALLS):
            raw.request("/v3lockpb.Lock/Lock", prefixed(LockRequest(name=b"k", lease=1).SerializeToString()))
        wait_until(lambda: inside.call(lambda: inside.node.key_observers.size) == CALLS)


@pytest.mark.parametrize(("key", "value"), [(b"k/1", LONG), (b"k/" + LONG, b"")], ids=["value", "key"])
@pytest.mark.long
def test_observers_do_not_keep_what_they_have_sent(client: Client, key: bytes, value: bytes) -> None:
    client.put(key, value)
    method = "v3electionpb.Election/Observe"
    streams = [client.stream(method, LeaderRequest(name=b"k"), LeaderResponse) for _ in range(CALLS)]
    with few_copies():
        for stream in streams:
            assert next(stream).kv.key == key


def test_observers_share_what_they_cannot_send(inside: Inside, client: Client, raw: RawClient) -> None:
    client.put(b"k/1", LONG)
    request = prefixed(LeaderRequest(name=b"k").SerializeToString())
    before = inside.call(lambda: inside.node.store.counters.ranges)
    with few_copies():
        for _ in range(CALLS):
            raw.request("/v3electionpb.Election/Observe", request)
        wait_until(lambda: inside.call(lambda: inside.node.store.counters.ranges) >= before + CALLS)
        client.get(b"later")


def test_blocked_observers_of_different_values_have_a_common_limit(
    inside: Inside, client: Client, raw: RawClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    def observers() -> int:
        return inside.call(lambda: inside.node.key_observers.size)

    monkeypatch.setattr(inside.node.memory.election_values, "limit", 250_000)
    names = [b"%d" % number for number in range(10)]
    for name in names:
        raw.request("/v3electionpb.Election/Observe", prefixed(LeaderRequest(name=name).SerializeToString()))
    wait_until(lambda: observers() == len(names))
    for name in names * 3:
        client.put(name + b"/1", bytes(100_000))
    wait_until(lambda: observers() <= 2)
