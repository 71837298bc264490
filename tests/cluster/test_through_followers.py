"""Lease requests that a follower forwards to the leader, and its errors without a leader.

The tests use real processes. The leader is first Kvorum and then etcd, so that both must accept the
follower's requests.
"""

import queue
import urllib.request
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from random import Random
from typing import Any, Final, cast, final

import grpc
import pytest

from kvorum import errors
from kvorum.proto import rpc_pb2 as pb
from tests.support import process
from tests.support.client import Client, refused_with
from tests.support.clients.streams import KeepAliveCall
from tests.support.cluster import LOOSE, Cluster, forming
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

FAST: Final = (*LOOSE, "--heartbeat-interval=50", "--election-timeout=500")
GONE: Final = 0x7777


@final
class KeepAlives:
    """A LeaseKeepAlive stream that stays open."""

    def __init__(self, client: Client, metadata: Sequence[tuple[str, str]] = ()) -> None:
        self._requests: Final[queue.SimpleQueue[pb.LeaseKeepAliveRequest | None]] = queue.SimpleQueue()
        stub = client.channel.stream_stream(
            "/etcdserverpb.Lease/LeaseKeepAlive",
            request_serializer=pb.LeaseKeepAliveRequest.SerializeToString,
            response_deserializer=pb.LeaseKeepAliveResponse.FromString,
        )
        self._answers: Final[Any] = stub(iter(self._requests.get, None), timeout=60, metadata=tuple(metadata))

    def renew(self, *leases: int) -> list[int]:
        """Renew these leases, and return their TTLs in order."""
        for lease in leases:
            self._requests.put(pb.LeaseKeepAliveRequest(ID=lease))
        answers = [next(self._answers) for _ in leases]
        assert [answer.ID for answer in answers] == list(leases)
        return [answer.TTL for answer in answers]

    def fails_with(self) -> tuple[str, str]:
        """Return the code and text with which the stream ends."""
        with pytest.raises(grpc.RpcError) as ended:
            next(self._answers)
        call = cast("grpc.Call", ended.value)
        return call.code().name, call.details() or ""

    def close(self) -> None:
        self._requests.put(None)


@contextmanager
def keeping_alive(client: Client, metadata: Sequence[tuple[str, str]] = ()) -> Iterator[KeepAlives]:
    stream = KeepAlives(client, metadata)
    try:
        yield stream
    finally:
        stream.close()


@pytest.fixture(scope="module")
def mixed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    programs = [process.kvorum(), process.etcd(), process.kvorum()]
    with forming(tmp_path_factory.mktemp("mixed"), programs, LOOSE) as cluster:
        yield cluster


@pytest.mark.parametrize(("leader", "asked"), [(1, 0), (0, 0), (0, 2)])
def test_simultaneous_lease_calls_get_their_own_responses(mixed: Cluster, leader: int, asked: int) -> None:
    mixed.lead(mixed.members[leader])
    client = mixed.client(mixed.members[asked])
    ttls = {client.grant(ttl).ID: ttl for ttl in range(100, 105)} | {GONE: 0, 0: 0, -1: 0}
    random = Random(1)
    streams = {KeepAliveCall(client): random.choices([*ttls], k=count) for count in range(12)}
    for stream, leases in streams.items():
        stream.send(*(pb.LeaseKeepAliveRequest(ID=lease) for lease in leases))
        stream.half_close()
    for stream, leases in streams.items():
        with stream:
            if len(leases) % 4 != 1:  # the others are cancelled
                responses = [(response.ID, response.TTL) for response in iter(stream.take, None)]
                assert responses == [(lease, ttls[lease]) for lease in leases]
    with ThreadPoolExecutor(len(ttls)) as threads:
        for lease, left in zip(ttls, threads.map(client.time_to_live, ttls), strict=True):
            assert (left.ID, left.grantedTTL, left.TTL == -1) == (lease, ttls[lease], not ttls[lease])
        for lease in filter(ttls.get, ttls):
            client.put(b"%d" % lease, b"", lease=lease)
        leases = [*ttls, *ttls]
        for lease, left in zip(
            leases, threads.map(partial(client.time_to_live, keys=True), leases), strict=True
        ):
            assert (left.ID, left.keys) == (lease, [b"%d" % lease] if ttls[lease] else [])
    for lease in filter(ttls.get, ttls):
        client.revoke(lease)


@pytest.mark.parametrize(("leader", "follower"), [(0, 2), (0, 1), (1, 0)])
def test_leases_are_those_of_the_leader(mixed: Cluster, leader: int, follower: int) -> None:
    mixed.lead(mixed.members[leader])
    client = mixed.client(mixed.members[follower])
    leases = [client.grant(100 + number).ID for number in range(40)]
    with keeping_alive(client) as stream:
        assert stream.renew(*leases) == [100 + number for number in range(40)]
        assert stream.renew(leases[3]) == [103]
        assert stream.renew(leases[0], GONE, leases[0], leases[1]) == [100, 0, 100, 101]
        client.revoke(leases[0])
        assert stream.renew(leases[0], leases[1]) == [0, 101]
    client.put(b"leased", b"", lease=leases[1])
    left = client.time_to_live(leases[1], keys=True)
    assert (left.grantedTTL, list(left.keys)) == (101, [b"leased"])
    assert 90 <= left.TTL <= 101
    assert left.header.member_id == mixed.id_of(mixed.members[follower])
    assert client.time_to_live(GONE).TTL == -1
    assert sorted(client.leases()) == sorted(leases[1:])
    for lease in leases[1:]:
        client.revoke(lease)
    assert client.get(b"leased") is None


def test_a_downgrade_that_etcd_allows(mixed: Cluster) -> None:
    """etcd 3.5.1 proposes and applies it, but loses the waiting call; Kvorum must apply the entry too."""
    mixed.lead(mixed.members[1])
    ours, theirs = mixed.members[0], mixed.members[1]
    wait_until(lambda: '"3.5.0"' in ask(ours.url + "/version"), "the version is agreed on")

    def downgrade(client: Client, action: int, version: str) -> str:
        request = pb.DowngradeRequest(version=version)
        request.action = cast("pb.DowngradeRequest.DowngradeAction", action)
        return client.call("etcdserverpb.Maintenance/Downgrade", request, pb.DowngradeResponse).version

    with mixed.fresh_client(theirs, 1.0) as client, pytest.raises(grpc.RpcError):
        downgrade(client, 1, "3.4")
    assert [ask(member.peer_url + "/downgrade/enabled") for member in mixed.members] == ["true"] * 3
    assert downgrade(mixed.client(ours), 2, "") == "3.5"
    assert [ask(member.peer_url + "/downgrade/enabled") for member in mixed.members] == ["false"] * 3


def ask(url: str) -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(url, timeout=20) as response:
        return str(response.read().decode())


def test_a_lease_outlives_its_leader(tmp_path_factory: pytest.TempPathFactory) -> None:
    """A new leader can't know which leases the old one renewed, so it restarts all TTLs."""
    directory = tmp_path_factory.mktemp("outlives")
    with forming(directory, [process.kvorum()] * 3, FAST) as cluster:
        leader, (follower, _) = cluster.wait_leader(), cluster.followers()
        client = cluster.client(follower)
        lease = client.grant(4).ID
        client.put(b"leased", b"", lease=lease)
        with keeping_alive(client) as stream:
            assert stream.renew(lease) == [4]
            wait_until(lambda: client.time_to_live(lease).TTL <= 2, "time passes")
            leader.kill()
            left = client.time_to_live(lease)  # waits for the next leader
            assert left.TTL >= 3
            assert left.grantedTTL == 4
            assert stream.renew(lease, GONE) == [4, 0], "the stream is the same"
        assert client.get(b"leased") == b""
        wait_until(lambda: client.time_to_live(lease).TTL == -1, "it expires", 15.0)
        assert client.get(b"leased") is None


def test_without_a_leader(tmp_path_factory: pytest.TempPathFactory) -> None:
    with forming(tmp_path_factory.mktemp("alone"), [process.kvorum()] * 3, FAST) as cluster:
        survivor, lost = cluster.members[0], cluster.members[1:]
        client = cluster.client(survivor)
        lease = client.grant(100).ID
        asking = [("hasleader", "true")]

        def read(metadata: Sequence[tuple[str, str]]) -> pb.RangeResponse:
            request = pb.RangeRequest(key=b"k", serializable=True)
            return client.call("etcdserverpb.KV/Range", request, pb.RangeResponse, metadata=metadata)

        with keeping_alive(client, asking) as demanding, keeping_alive(client) as patient:
            assert demanding.renew(lease) == patient.renew(lease) == [100]
            for member in lost:
                member.kill()
            wait_until(lambda: client.status().leader == 0, "there is none")
            with refused_with(errors.ERR_NO_LEADER()):
                read(asking)
            assert read([("hasleader", "false")]).count == 0
            assert read([]).count == 0
            assert demanding.fails_with() == ("UNAVAILABLE", "etcdserver: no leader")
            with keeping_alive(client, asking) as late:
                assert late.fails_with() == ("UNAVAILABLE", "etcdserver: no leader")
            for member in lost:
                member.start(wait=False)
            cluster.wait_leader()
            assert patient.renew(lease) == [100], "a stream without hasleader survives"
            assert read(asking).count == 0
