"""A healthy cluster: writes and reads through every member, and its status as etcdctl prints it."""

import re
from contextlib import suppress
from typing import Any

import grpc
import pytest
from bench.harness.load import generator, messages

from kvorum.proto import rpc_pb2 as pb
from tests.support.clients.load import Load
from tests.support.cluster import Cluster
from tests.support.fixtures.clusters import Form
from tests.support.process import Member

pytestmark = pytest.mark.long


def test_writes_and_reads_through_every_member(trio: Cluster) -> None:
    for writer in trio.members:
        key = b"through-" + writer.name.encode()
        written = trio.client(writer).put(key, b"v").header
        for reader in trio.members:
            answer = trio.client(reader).range(key)
            assert [(kv.value, kv.mod_revision) for kv in answer.kvs] == [(b"v", written.revision)]
            assert answer.header.revision == written.revision
            assert answer.header.cluster_id == written.cluster_id
            assert answer.header.raft_term == written.raft_term
            assert (answer.header.member_id == written.member_id) == (reader is writer)
    trio.check_equal()


def test_a_write_is_seen_by_serializable_reads_everywhere(trio: Cluster) -> None:
    trio.client(trio.wait_leader()).put(b"everywhere", b"v")
    trio.wait_level()
    for member in trio.members:
        assert trio.client(member).get(b"everywhere", serializable=True) == b"v"


def test_transactions_leases_and_compaction_through_followers(trio: Cluster) -> None:
    first, second = trio.followers()
    lease = trio.client(first).grant(600).ID
    revision = trio.client(second).put(b"leased", b"v", lease=lease).header.revision
    compare = pb.Compare(key=b"leased", mod_revision=revision, target=pb.Compare.MOD)
    done = trio.client(first).txn([compare], [pb.RequestOp(request_put=pb.PutRequest(key=b"t", value=b"v"))])
    assert done.succeeded
    trio.client(second).compact(done.header.revision, physical=True)
    assert trio.client(second).time_to_live(lease, keys=True).keys == [b"leased"]
    trio.client(first).revoke(lease)
    assert trio.client(second).get(b"leased") is None
    trio.check_equal()


def test_a_follower_names_the_keys_of_a_large_lease(trio: Cluster) -> None:
    """It has them itself, so the leader need not send them."""
    first, second = trio.followers()
    names = [b"large%02d" % number + bytes(1_000_000) for number in range(20)]
    lease = trio.client(first).grant(600).ID
    for name in names:
        trio.client(first).put(name, b"", lease=lease)
    told = trio.client(second).time_to_live(lease, keys=True)
    assert (told.grantedTTL, list(told.keys)) == (600, names)
    trio.client(first).revoke(lease)


@pytest.mark.slow
def test_members_are_equal_after_load_from_many_clients(trio: Cluster) -> None:
    load = Load(trio, seed=5, workers=6)
    with load.running(pause_seconds=0.0):
        load.wait_acknowledged(300)
    load.check()


@pytest.mark.slow
def test_five_members_serve_without_two(form: Form) -> None:
    cluster = form(5)
    load = Load(cluster, seed=6, workers=3)
    with load.running():
        cluster.wait_leader().kill()
        cluster.wait_leader().kill()
        cluster.wait_leader()
        load.wait_acknowledged(50)
        cluster.restart_all()
    load.check()
    assert len(cluster.live) == 5


# --- etcdctl ----------------------------------------------------------------------------------------------


def test_endpoint_status_and_health_of_the_cluster(trio: Cluster) -> None:
    ctl = trio.etcdctl(trio.members[0])
    leader = trio.wait_leader()
    statuses = ctl.json("endpoint", "status", "--cluster")
    assert {status["Endpoint"] for status in statuses} == {member.url for member in trio.members}
    for status in statuses:
        found = status["Status"]
        assert found["leader"] == trio.id_of(leader)
        assert found["raftTerm"] == statuses[0]["Status"]["raftTerm"]
        assert found["header"]["cluster_id"] == statuses[0]["Status"]["header"]["cluster_id"]
    health = ctl.json("endpoint", "health", "--cluster")
    assert {(entry["endpoint"], entry["health"]) for entry in health} == {(m.url, True) for m in trio.members}


SIMPLE_STATUS = re.compile(
    r"http://127\.0\.0\.1:\d+, [0-9a-f]{8,16}, \d+\.\d+\.\d+, [\d.]+ [kM]B, "
    r"(true|false), false, \d+, \d+, \d+, "
)


def test_endpoint_status_as_text(trio: Cluster) -> None:
    printed = trio.etcdctl(trio.members[0]).run("endpoint", "status", "--cluster").stdout.splitlines()
    leads = [match[1] for line in printed if (match := SIMPLE_STATUS.fullmatch(line))]
    assert sorted(leads) == ["false", "false", "true"], printed


def test_member_list_as_text(trio: Cluster) -> None:
    printed = trio.etcdctl(trio.members[0]).run("member", "list").stdout.splitlines()
    expected = [f"{trio.id_of(m):x}, started, {m.name}, {m.peer_url}, {m.url}, false" for m in trio.members]
    assert sorted(printed) == sorted(expected)


def test_member_list_is_the_same_at_all_members(trio: Cluster) -> None:
    def members(member: Member) -> Any:
        listed = trio.etcdctl(member).json("member", "list")
        return listed["members"], listed["header"]["cluster_id"]

    first = members(trio.members[0])
    assert len(first[0]) == 3
    assert all(members(member) == first for member in trio.members[1:])


def test_hashes_of_the_cluster(trio: Cluster) -> None:
    trio.wait_level()
    hashes = trio.etcdctl(trio.members[0]).json("endpoint", "hashkv", "--cluster")
    assert len({entry["HashKV"]["hash"] for entry in hashes}) == 1
    assert len(hashes) == 3


@pytest.mark.slow
@pytest.mark.timeout(3600)  # the fixture ends by replaying the log of each member
def test_the_deletion_of_a_million_keys_costs_no_election(form: Form) -> None:
    cluster = form(3, ["--heartbeat-interval=100", "--election-timeout=1000"])
    leader = cluster.wait_leader()
    bodies = messages.txns(messages.scattered(1_000_000), b"v")
    generator.run(leader.endpoint, messages.TXN_PATH, bodies, connections=2, in_flight=2)
    cluster.wait_level()
    client = cluster.client(leader)
    term = client.status().raftTerm
    with suppress(grpc.RpcError):  # on a slow machine the call times out, and the members continue
        client.delete(b"\0", b"\0")
    cluster.wait_level(deadline_seconds=300)
    assert client.range(b"\0", b"\0", count_only=True).count == 0
    assert {status.raftTerm for status in cluster.statuses().values()} == {term}
