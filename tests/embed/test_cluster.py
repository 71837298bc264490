"""Clusters that a Python program embeds, and the faults that it can cause."""

import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from kvorum.client import Client, EtcdError, Tls
from kvorum.embed import Cluster, StartError
from tests.support.clients.streams import metric
from tests.support.ports import free_port
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    with Cluster(3) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared: Cluster) -> Cluster:
    shared.heal()
    return shared


@pytest.mark.slow
def test_another_member_leads_after_a_kill(cluster: Cluster) -> None:
    first = cluster.leader()
    cluster.kill(first)
    second = cluster.leader()
    assert second is not first
    with cluster.client() as client:
        client.put("killed", first.name)
        cluster.restart(first)
        with first.client() as other:
            found = other.get("killed")
            assert found
            assert found.text == first.name


def test_a_partition_cuts_off_the_leader(cluster: Cluster) -> None:
    """It also holds for a member that starts again meanwhile."""
    first = cluster.leader()
    cluster.partition(first)
    second = cluster.leader()
    assert second is not first
    with first.client() as cut, second.client() as majority:
        majority.put("cut", "1")
        old = cut.get("cut", serializable=True)
        assert old is None
        with pytest.raises(EtcdError):
            cut.with_timeout(0.5).get("cut")
        first.stop()
        first.start(wait=False)
        with pytest.raises(TimeoutError):
            Cluster.leader(cluster, 0)
        cluster.partition()
        first.wait_ready()
        assert cut.get("cut")


def test_a_member_that_cannot_serve_again_keeps_its_data(cluster: Cluster) -> None:
    """Without them, the others would refuse it for ever."""
    cut = cluster.members[0]
    cluster.partition(cut)
    cut.stop()
    cut.start(wait=False)
    with pytest.raises(StartError):
        cut.wait_ready(timeout=0.5)
    cluster.heal()
    with cut.client() as client:
        client.put("again", "1")


def test_a_member_restarts_without_a_majority(cluster: Cluster) -> None:
    one = cluster.members[0]
    cluster.partition(one)
    cluster.restart(one)
    assert one.running
    cluster.partition()
    cluster.kill(*cluster.members)
    cluster.restart(one)
    assert one.running


def test_a_start_does_not_wait_for_a_member_that_is_cut_off(cluster: Cluster) -> None:
    one = cluster.members[0]
    cluster.partition(one)
    cluster.kill(one)
    cluster.start()
    assert all(member.running for member in cluster.members)


def test_a_start_does_not_wait_for_paused_members(cluster: Cluster) -> None:
    one, *others = cluster.members
    cluster.kill(one)
    cluster.pause(*others)
    cluster.start()
    assert one.running


def test_faults_without_members_apply_to_all(cluster: Cluster) -> None:
    cluster.pause()
    assert all(member.paused for member in cluster.members)
    cluster.resume()
    assert not any(member.paused for member in cluster.members)
    cluster.kill()
    assert not any(member.running for member in cluster.members)


def test_a_restart_ends_when_another_thread_kills_the_majority(cluster: Cluster) -> None:
    first, *others = cluster.members
    for other in others:  # the cluster takes them for reachable
        other.set_failpoint("peerUnreachable", f'return("{first.peer_address}")')
    first.set_failpoint("peerUnreachable", f'return("{",".join(other.peer_address for other in others)}")')
    first.kill()
    with ThreadPoolExecutor() as pool:
        restart = pool.submit(cluster.restart, first)
        wait_until(lambda: first.running)
        cluster.kill(*others)
        restart.result(20)


def test_a_failed_start_names_the_member_that_has_ended() -> None:
    """The first member gets the port, and waits for the others."""
    with pytest.raises(StartError, match="address already in use"):
        Cluster(3, listen_client_urls=f"http://127.0.0.1:{free_port()}").start()


def test_a_partition_ends_with_its_cluster() -> None:
    cluster = Cluster(2)
    with cluster:
        cluster.partition(cluster.members[0])
    with cluster, cluster.client() as client:
        client.put("a", "1")


def test_a_partition_refuses_names(cluster: Cluster) -> None:
    with pytest.raises(ValueError, match="no names"):
        cluster.partition(["m1"])  # type: ignore[list-item]


def test_a_cluster_needs_a_member() -> None:
    with pytest.raises(ValueError, match="at least one member"):
        Cluster(0)


def test_members_cannot_share_a_directory() -> None:
    with pytest.raises(ValueError, match="cannot share a directory"):
        Cluster(3, data_dir="shared")


def test_a_member_that_is_about_to_stop_starts_again(cluster: Cluster) -> None:
    former = cluster.members[0].pid
    cluster.members[0].begin_stop()
    cluster.heal()
    assert cluster.members[0].pid != former


def test_two_groups_and_a_paused_member(cluster: Cluster) -> None:
    one, two, three = cluster.members
    cluster.partition([one, two], three)
    assert cluster.leader() in (one, two)
    cluster.heal()
    cluster.pause(cluster.leader())
    leader = cluster.leader()
    cluster.resume(*cluster.members)
    assert not any(member.paused for member in cluster.members)
    with leader.client() as client:
        client.put("resumed", "1")


def were_killed(cluster: Cluster) -> bool:
    """Return whether the members of a closed cluster have ended without a clean stop, which may wait."""
    return all(member.stop() == -signal.SIGKILL for member in cluster.members)


def test_three_members_stop_quickly() -> None:
    """None waits for another one that stops as well."""
    with Cluster(3) as cluster:
        pass
    assert were_killed(cluster)


def test_the_ready_event_follows_a_majority(cluster: Cluster) -> None:
    one, two, three = cluster.members
    assert one.ready.is_set()
    cluster.kill(one, two, three)
    assert not one.ready.is_set()
    one.start(wait=False)
    assert not one.ready.wait(0.5)
    two.start(wait=False)
    assert one.ready.wait(60)


def test_a_leader_does_not_wait_for_followers_whose_disks_hang() -> None:
    with Cluster(3) as cluster:
        first, *others = cluster.members
        with cluster.client() as client:
            client.maintenance.move_leader(client.maintenance.status(first.endpoint).member_id)
        for member in others:
            member.slow_disk(100)
        with pytest.raises(EtcdError):
            first.client().with_timeout(0.1).put("hangs", "")
    assert were_killed(cluster)


def test_a_write_without_a_majority_does_not_delay_the_end() -> None:
    with Cluster(3) as cluster:
        leader = cluster.leader()
        client = Client(leader.endpoint)
        client.put("connects", "")
        cluster.kill(*(member for member in cluster.members if member is not leader))
        with ThreadPoolExecutor(1) as pool, client:
            writing = pool.submit(client.put, "waits", "")
            wait_until(lambda: metric(leader.endpoint, "etcd_server_proposals_pending") > 0, "the proposal")
            cluster.close()
            assert were_killed(cluster)
            assert isinstance(writing.exception(), EtcdError)


def test_the_wait_for_a_leader_ends_although_the_clock_is_frozen(monkeypatch: pytest.MonkeyPatch) -> None:
    with closing(Cluster(1)) as cluster, monkeypatch.context() as patches:
        patches.setattr(time, "monotonic", lambda: 0.0)
        with pytest.raises(TimeoutError):
            cluster.leader(0.1)


AT_EXIT = """
import atexit
from kvorum.embed import Cluster, StartError
from tests.support.clients.streams import metric
from tests.support.waiting import wait_until

atexit.register(Cluster(2).start().close)
"""


@pytest.mark.slow
def test_a_program_can_close_a_cluster_when_it_ends() -> None:
    ended = subprocess.run([sys.executable, "-c", AT_EXIT], timeout=30, check=True, capture_output=True)
    assert not ended.stderr


def test_the_leader_is_found_if_clients_must_log_in() -> None:
    with Cluster(2, bcrypt_cost=4) as cluster, cluster.client(user="root", password="secret") as client:
        client.users.add("root", "secret")
        client.users.grant("root", "root")
        client.users.enable_auth()
        last = cluster.members[-1]
        client.maintenance.move_leader(client.maintenance.status(last.endpoint).member_id)
        assert cluster.leader() is last


def test_the_leader_is_found_if_clients_need_tls() -> None:
    with Cluster(2, auto_tls=True, listen_client_urls="https://127.0.0.1:0") as cluster:
        client = cluster.client(tls=Tls(verify=False))
        assert client.maintenance.status(cluster.leader().endpoint).is_leader


def test_the_leader_is_found_if_only_some_host_names_are_allowed() -> None:
    with Cluster(1, host_whitelist="etcd.example,other.example") as cluster:
        assert cluster.leader().running
