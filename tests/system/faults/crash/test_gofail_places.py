"""A cluster reaches every failpoint of etcd 3.4 to 3.7 (``tests/facts/failpoints.csv``)."""

from contextlib import closing
from pathlib import Path
from typing import Final

import pytest

from kvorum.proto import rpc_pb2 as pb
from kvorum.runtime import failpoint
from tests.member.test_gofail import ask
from tests.support.client import Client, op_put
from tests.support.clients.streams import KeepAliveCall, WatchCall, metric
from tests.support.clients.workload import everything, many
from tests.support.cluster import LOOSE, Cluster, forming
from tests.support.ports import free_port
from tests.support.process import kvorum
from tests.support.waiting import wait_until
from tests.system.replication.test_catching_up import left_over

pytestmark = pytest.mark.long

NAMES: Final = (Path(__file__).parents[4] / "tests" / "facts" / "failpoints.csv").read_text().split()[1:]


def test_the_names_are_those_of_etcd() -> None:
    assert failpoint.ETCD_NAMES.keys() - {"peerUnreachable"} == set(NAMES)


def read_long_history(client: Client, url: str) -> None:
    """Write more than one batch of a compaction and more than a watcher's queue, and read it as streams."""
    puts = [op_put(b"long/%d" % number, bytes(1000)) for number in range(99)]
    changes = [[*puts, op_put(b"long/kept/%d" % number, b"")] for number in range(150)]
    revisions = [client.txn(success=each).header.revision for each in changes]
    with WatchCall(client) as watch:
        watch.create(b"long/", b"long0", start_revision=revisions[0])
        sent = []
        while len(sent) < 20 or sent[-20] != sent[-1]:  # a client that keeps up would never fill the queue
            sent.append(metric(url, "etcd_debugging_mvcc_events_total"))
        watch.events(sum(map(len, changes)))
        watch.nothing_before_progress()
    stream = client.channel.unary_stream("/etcdserverpb.KV/RangeStream")
    assert list(stream(pb.RangeRequest(key=b"long/", range_end=b"long0").SerializeToString()))


@pytest.mark.slow
def test_every_place_is_reached(tmp_path: Path) -> None:
    terms = ";".join(f'{name}=sleep("1ns")' for name in NAMES)
    ports = [free_port() for _ in range(3)]
    flags = (*LOOSE, "--snapshot-count=100", "--snapshot-catchup-entries=20")
    with closing(Cluster(tmp_path, flags)) as cluster:
        cluster.members.extend(cluster.make(kvorum()) for _ in ports)
        for member, port in zip(cluster.members, ports, strict=True):
            member.initial_cluster = ",".join(f"{each.name}={each.peer_url}" for each in cluster.members)
            member.env.update(GOFAIL_HTTP=f"127.0.0.1:{port}", GOFAIL_FAILPOINTS=terms)
        cluster.restart_all()
        cluster.wait_leader()
        everything(cluster, 1)
        leader, (follower, late) = cluster.wait_leader(), cluster.followers()
        late.kill()
        for first in range(0, 400, 10):  # few at once, because each sleep gives up the CPU
            many(leader, 10, first)
        late.start().wait_log("applied snapshot")
        for member in (leader, follower):
            client = cluster.client(member)
            lease = client.grant(60).ID
            with KeepAliveCall(client) as renewals:
                renewals.send(pb.LeaseKeepAliveRequest(ID=lease))
                renewals.take()
            client.time_to_live(lease)
        read_long_history(client, follower.url)
        client.compact(client.put(b"k", b"v").header.revision, physical=True)
        client.call("etcdserverpb.Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse)
        counts = {name: [ask(port, "GET", f"{name}/count") for port in ports] for name in NAMES}
        assert not " ".join(name for name in NAMES if counts[name] == [(200, "0")] * 3)
        assert {status for answers in counts.values() for status, _ in answers} == {200}


@pytest.mark.slow
def test_a_snapshot_is_sent_again_unless_its_directory_was_synced(tmp_path: Path) -> None:
    """The steps of etcd's TestSnapDBReceiveCrashWindow, then those of TestSnapDBDirSyncErrorRecovery."""
    port = free_port()
    flags = (*LOOSE, "--snapshot-count=10", "--snapshot-catchup-entries=10")
    with forming(tmp_path, [kvorum()], flags) as cluster:
        (leader,) = cluster.members
        for number in range(50):
            cluster.client(leader).put(b"k", b"%d" % number)
        leader.wait_log("saved snapshot")
        leader.restart()  # its log now begins after a snapshot
        late = cluster.announce(kvorum(), learner=True)
        late.env.update(
            GOFAIL_HTTP=f"127.0.0.1:{port}", GOFAIL_FAILPOINTS='snapDBRenameBeforeDirSync=sleep("1h")'
        )
        late.start(wait=False).wait_log("failpoint snapDBRenameBeforeDirSync")
        assert any(late.data_dir.glob("member/snap/*.snap.db"))
        late.kill()

        late.env["GOFAIL_FAILPOINTS"] = 'snapDBDirSyncError=return("no sync")'
        assert "no sync" in late.start(wait=False).wait_log("failed to save incoming database snapshot")
        assert not any("applied snapshot" in line for line in late.log_lines)
        ask(port, "DELETE", "snapDBDirSyncError")
        late.wait_ready()
        assert cluster.client(late).get(b"k", serializable=True) == b"49"
        wait_until(lambda: not left_over(late), "the removal of received files")
