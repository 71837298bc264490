"""The metrics of a running member count the events that the reference names."""

import platform
import re
import time
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.request import urlopen

import pytest

import kvorum
from kvorum.client import Client, Put
from kvorum.proto import rpc_pb2 as pb
from tests.proxy.support import ask
from tests.support import process
from tests.support.cluster import Cluster, forming
from tests.support.process import Member
from tests.support.waiting import wait_until
from tests.system.api.differential.test_monitoring import scrape

pytestmark = pytest.mark.long


def wait_values(member: Member, expected: dict[str, float], above_zero: str = "") -> None:
    """Wait until the metrics have their values. A sum over labels that has no series yet is 0."""
    wrong: dict[str, float] = {}

    def look() -> bool:
        found = scrape(member)
        wrong.clear()
        wrong.update({name: found.get(name, 0) for name in expected if found.get(name, 0) != expected[name]})
        wrong.update({name: 0 for name in above_zero.split() if not found.get(name)})
        return not wrong

    try:
        wait_until(look)
    finally:
        assert wrong == {}


@pytest.fixture
def member(start_member) -> Member:
    return start_member(process.kvorum(), flags=["--enable-v2"])


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Two members, because a member that is alone refuses all peers, and sends no heartbeats."""
    flags = ("--heartbeat-interval=10", "--election-timeout=3000")
    with forming(tmp_path_factory.mktemp("pair"), [process.kvorum()] * 2, flags) as cluster:
        yield cluster


def test_keys_leases_and_watches(member: Member) -> None:
    with Client(member.endpoint) as client, client.watch("a") as changes:
        client.put("a", "12")
        client.txn(then=[Put("b", "3"), Put("c", "4")])
        client.delete("c")
        client.get("a")
        next(changes)
        lease = client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=600), pb.LeaseGrantResponse).ID
        assert ask(f"{member.url}/v3/lease/keepalive", "POST", b'{"ID": "%d"}' % lease)[0] == 200
        client.leases.revoke(lease)
    exact = {
        "etcd_mvcc_put_total": 3,
        "etcd_mvcc_delete_total": 1,
        "etcd_mvcc_txn_total": 1,
        "etcd_debugging_mvcc_keys_total": 2,
        "etcd_debugging_mvcc_current_revision": 4,
        "etcd_debugging_mvcc_total_put_size_in_bytes": 7,
        "etcd_debugging_mvcc_range_total": scrape(member)["etcd_mvcc_range_total"],
        "etcd_debugging_lease_granted_total": 1,
        "etcd_debugging_lease_renewed_total": 1,
        "etcd_debugging_lease_revoked_total": 1,
        "etcd_debugging_lease_ttl_total_sum": 600,
    }
    above_zero = """
        etcd_debugging_mvcc_range_total etcd_server_range_duration_seconds_count
        etcd_disk_wal_write_bytes_total etcd_disk_wal_write_duration_seconds_sum
        grpc_server_msg_received_total etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds_sum
        etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds_sum
    """
    wait_values(member, exact, above_zero)


def test_maintenance(start_member) -> None:
    # Commits are timed in whole milliseconds, and a fast disk needs less than one.
    member = start_member(process.kvorum(), failpoints="backend_before_sync=sleep(0.01)")
    began = int(time.time())
    wait_values(member, {"etcd_debugging_mvcc_compact_revision": -1})
    with Client(member.endpoint) as client:
        for value in "123":
            client.put("key", value)
        client.call("KV/Compact", pb.CompactionRequest(revision=4, physical=True), pb.CompactionResponse)
        client.call("Maintenance/Hash", pb.HashRequest(), pb.HashResponse)
        client.call("Maintenance/HashKV", pb.HashKVRequest(), pb.HashKVResponse)
        client.call("Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse)
    exact = {
        "etcd_debugging_mvcc_compact_revision": 4,
        "etcd_debugging_mvcc_db_compaction_keys_total": 2,
        "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count": 1,
        "etcd_disk_backend_defrag_duration_seconds_count": 1,
        "etcd_disk_defrag_inflight": 0,
        "etcd_mvcc_db_open_read_transactions": 0,
        "etcd_mvcc_hash_duration_seconds_count": 1,
    }
    above_zero = """
        etcd_mvcc_hash_rev_duration_seconds_count
        etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds_count
        etcd_debugging_disk_backend_commit_rebalance_duration_seconds_count
        etcd_debugging_disk_backend_commit_write_duration_seconds_sum
    """
    wait_values(member, exact, above_zero)
    assert began <= scrape(member)["etcd_debugging_mvcc_db_compaction_last"] <= time.time()


def test_the_v2_store(member: Member) -> None:
    before, key = scrape(member), f"{member.url}/v2/keys/key"
    with urlopen(f"{key}?wait=true", timeout=60):
        wait_values(member, {"etcd_debugging_store_watchers": 1})
        assert ask(key, "PUT", b"value=1&ttl=1")[0] == 201
    wait_until(lambda: ask(key)[0] == 404, "the expiry")
    exact = {
        "etcd_debugging_store_watchers": 0,
        "etcd_debugging_store_watch_requests_total": 1,
        "etcd_debugging_store_expires_total": 1,
    }
    wait_values(member, exact)
    for name in ("etcd_debugging_store_reads_total", "etcd_debugging_store_writes_total"):
        assert scrape(member)[name] > before.get(name, 0)


def test_identity_probes_and_process(start_member) -> None:
    member = start_member(process.kvorum(), flags=["--auto-defrag"])
    assert [ask(f"{member.url}/{probe}")[0] for probe in ("health", "livez")] == [200, 200]
    with Client(member.endpoint) as client:
        status = client.call("Maintenance/Status", pb.StatusRequest(), pb.StatusResponse)
    page = ask(f"{member.url}/metrics")[1].decode()
    for line in (
        f'etcd_server_id{{server_id="{status.header.member_id:x}"}} 1',
        f'etcd_server_version{{server_version="{status.version}"}} 1',
        'etcd_server_healthcheck{name="serializable_read",type="livez"} 1',
        'etcd_server_healthchecks_total{name="serializable_read",status="success",type="livez"} 1',
        'kvorum_care_failures_total{action="defragment"} 0',
        "etcd_server_health_success 1",
        "etcd_server_read_indexes_failed_total 0",
        "promhttp_metric_handler_requests_in_flight 1",
    ):
        assert line in page.splitlines()
    assert re.search(rf'^kvorum_build_info.*version="{kvorum.__version__}"', page, re.MULTILINE)
    assert re.search(rf"^etcd_server_go_version.*{platform.python_version()}", page, re.MULTILINE)
    found = scrape(member)
    assert 0 < found["os_fd_used"] < found["os_fd_limit"] == found["process_max_fds"]
    assert 0 < found["kvorum_memory_budget_bytes"] < found["process_virtual_memory_max_bytes"]
    assert found["process_network_transmit_bytes_total"] > 0


def test_the_archive(start_member, tmp_path: Path) -> None:
    member = start_member(process.kvorum(), flags=[f"--archive-url={(tmp_path / 'archive').as_uri()}"])
    with Client(member.endpoint) as client:
        client.put("key", "value")
    wait_values(member, {"kvorum_archive_failures_total": 0}, "kvorum_archive_uploaded_bytes_total")


def test_a_learner_that_catches_up_from_a_snapshot(tmp_path: Path) -> None:
    flags = ("--snapshot-count=20", "--snapshot-catchup-entries=5")
    with forming(tmp_path, [process.kvorum()], flags) as cluster:
        leader = cluster.wait_leader()
        for _ in range(220):
            cluster.client(leader).put(b"key", b"value")
        learner = cluster.join(process.kvorum(), learner=True)
        cluster.promote(cluster.id_of(learner))
        sent = {
            "etcd_network_snapshot_send_inflights_total": 0,
            "etcd_server_learner_promote_successes": 1,
        }
        above_zero = """
            etcd_network_snapshot_send_total_duration_seconds_sum etcd_snap_fsync_duration_seconds_count
            etcd_debugging_snap_save_marshalling_duration_seconds_count
            etcd_debugging_snap_save_total_duration_seconds_sum
        """
        wait_values(leader, sent, above_zero)
        above_zero = """
            etcd_network_snapshot_receive_total_duration_seconds_sum
            etcd_snap_db_save_total_duration_seconds_sum
        """
        wait_values(learner, {"etcd_network_snapshot_receive_inflights_total": 0}, above_zero)


def test_invalid_requests_of_peers(pair: Cluster) -> None:
    member = pair.members[0]
    status = pair.client(member).status()
    headers = {"X-Etcd-Cluster-ID": f"{status.header.cluster_id:x}", "X-Server-Version": status.version}
    assert ask(f"{member.peer_url}/raft/snapshot")[0] == 405
    with closing(HTTPConnection("127.0.0.1", member.peer_port, timeout=60)) as connection:
        connection.request("POST", "/raft", b"\xff", headers)
        assert connection.getresponse().status == 400
    exact = {"etcd_network_snapshot_receive_failures": 1, "etcd_network_peer_received_failures_total": 1}
    wait_values(member, exact)


def test_a_late_heartbeat(pair: Cluster) -> None:
    leader, (follower,) = pair.wait_leader(), pair.followers()
    before = scrape(leader)["etcd_server_heartbeat_send_failures_total"]

    def is_counted() -> bool:
        leader.pause()
        for _ in range(10):  # these take longer than two heartbeats
            scrape(follower)
        leader.resume()
        return scrape(leader)["etcd_server_heartbeat_send_failures_total"] > before

    wait_until(is_counted, "a late heartbeat")
