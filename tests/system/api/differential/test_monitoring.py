"""After the same events, monitors and runbooks see the same in etcd 3.7 and in Kvorum.

Each cluster goes through one story: its start, a failover, a lost quorum, and a member that catches up from a
snapshot. A busy machine may add elections, so the changes of the leader are compared with the member's log.
"""

import re
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

import grpc
import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.proxy.support import ask
from tests.support import peers, process
from tests.support.cluster import Cluster, forming
from tests.support.process import Member, Program
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

FLAGS: Final = ("--snapshot-count=20", "--snapshot-catchup-entries=5")
NEW_LEADER: Final = re.compile(r"raft\.node: \w+ (elected leader|changed leader from \w+ to) \w+ at term \d+")
EXACT: Final = (
    "etcd_server_has_leader", "etcd_server_is_leader", "etcd_server_is_learner", "etcd_network_active_peers",
    "etcd_server_health_failures", "etcd_server_quota_backend_bytes",
    "etcd_server_snapshot_apply_in_progress_total",
)  # fmt: skip
COUNTED: Final = ("etcd_disk_wal_fsync_duration_seconds_count", "etcd_mvcc_db_total_size_in_bytes")
"""Their values depend on the storage and on timing. Only whether they are above 0 is compared."""
GO_RUNTIME: Final = "go_"

LINES: Final = {
    "start": (
        "starting an etcd server", "peer became active", "elected leader", "ready to serve client requests",
        "published local member to cluster through raft",
    ),
    "failover": (
        "lost TCP streaming connection with remote peer", "peer became inactive",
        "is starting a new election", "lost leader", "became leader at term", "elected leader",
    ),
    "lost quorum": (
        "stepped down to follower since quorum is not active", "lost leader",
        "serving /health false; no leader",
        "waiting for ReadIndex response took too long, retrying", "timed out waiting for read index response",
    ),
    "snapshot sent": ("triggering snapshot", "saved snapshot to disk", "sent database snapshot"),
    "snapshot received": ("received and saved database snapshot", "applying snapshot", "applied snapshot"),
}  # fmt: skip
"""What runbooks search for after each event."""

Seen = dict[tuple[str, str], object]
"""Values of metrics and levels of log lines, by event and name."""


def scrape(member: Member) -> dict[str, float]:
    """Return each metric's sum over all labels."""
    totals: dict[str, float] = {}
    page = ask(f"{member.url}/metrics", timeout=60)[1].decode()
    page = re.sub(r"(?m)^(# TYPE \S+) counter$", r"\1 gauge", page)  # the parser would append _total
    for family in text_string_to_metric_families(page):
        for sample in family.samples:
            totals[sample.name] = totals.get(sample.name, 0) + sample.value
    return totals


def level_of(member: Member, text: str) -> str:
    def found() -> str | None:
        return next((one["level"] for one in member.log_records() if text in one["msg"]), None)

    return wait_until(found, f"{text!r} in the log of {member.program.name}")


def observe(event: str, member: Member, *, peers_up: int, above_zero: tuple[str, ...] = ()) -> Seen:
    """Return what a monitor sees. The metrics ``above_zero`` must show the event."""
    seen: Seen = {(event, text): level_of(member, text) for text in LINES[event]}

    def settled() -> dict[str, float] | None:
        values = scrape(member)
        leaders = sum(bool(NEW_LEADER.fullmatch(one["msg"])) for one in member.log_records())
        is_settled = (
            values["etcd_server_leader_changes_seen_total"] == leaders
            and values["etcd_network_active_peers"] == peers_up
            and values["etcd_server_proposals_pending"] == 0
            and values["etcd_server_proposals_applied_total"]
            == values["etcd_server_proposals_committed_total"]
            and all(values.get(name) for name in (*above_zero, *COUNTED))
        )
        return values if is_settled else None

    values = wait_until(settled, f"the metrics of {member.program.name} after {event}")
    return seen | {(event, name): values[name] for name in EXACT}


def lose_quorum(cluster: Cluster, last: Member) -> Seen:
    """Make a write, a read and a probe fail at the only member that runs, and return what that changes."""
    wait_until(lambda: not scrape(last)["etcd_server_has_leader"], "the loss of the leader")
    before = scrape(last)
    client = cluster.client(last)
    with ThreadPoolExecutor() as pool:
        calls = [pool.submit(client.put, b"k", b"v"), pool.submit(client.get, b"k")]
        assert ask(f"{last.url}/health", timeout=60)[0] == 503
        assert all(isinstance(call.exception(), grpc.RpcError) for call in calls)
    seen = observe("lost quorum", last, peers_up=0, above_zero=("etcd_server_slow_read_indexes_total",))
    after = scrape(last)
    for name in ("leader_changes_seen", "proposals_failed", "read_indexes_failed", "slow_read_indexes"):
        metric = f"etcd_server_{name}_total"
        seen["lost quorum", metric] = after[metric] - before[metric]
    return seen


def story(directory: Path, program: Program) -> tuple[Seen, set[str]]:
    """Return what was seen, and the names of the metrics after the first requests."""
    directory.mkdir()
    with forming(directory, [program] * 3, FLAGS) as cluster:
        first = cluster.wait_leader()
        cluster.client(first).put(b"k", b"v")
        cluster.client(first).get(b"k")
        seen = observe("start", first, peers_up=2)
        names = set(scrape(first))

        first.kill()
        second = cluster.wait_leader()
        failures = ("etcd_network_peer_sent_failures_total", "etcd_network_disconnected_peers_total")
        seen |= observe("failover", second, peers_up=1, above_zero=failures)

        (third,) = cluster.followers()
        third.kill()
        seen |= lose_quorum(cluster, second)

        third.start()
        leader = cluster.wait_leader()
        for _ in range(220):  # etcd drops its log every 100 entries
            cluster.client(leader).put(b"k", b"v")
        first.start()
        sent = observe(
            "snapshot sent", leader, peers_up=2, above_zero=("etcd_network_snapshot_send_success",)
        )
        received = ("etcd_network_snapshot_receive_success", "etcd_snap_db_fsync_duration_seconds_count")
        seen |= sent | observe("snapshot received", first, peers_up=2, above_zero=received)
        del seen["snapshot sent", "etcd_server_health_failures"]  # either member may have become the leader
        cluster.kill_all()
        return seen, names


@pytest.mark.slow
def test_monitors_and_runbooks_see_the_same_as_with_etcd(tmp_path: Path) -> None:
    peers.program(peers.ETCD_3_7)
    programs = (process.etcd37(), process.kvorum())
    with ThreadPoolExecutor() as pool:
        stories = [pool.submit(partial(story, tmp_path / one.name, one)) for one in programs]
    (theirs, their_names), (ours, our_names) = (one.result() for one in stories)
    assert ours == theirs
    assert ours["lost quorum", "etcd_server_leader_changes_seen_total"] == 0
    # Probes of peers and failed connections come at any time, and with them their metrics.
    timed = ("etcd_network_peer_round_trip", "etcd_network_peer_sent_failures", "etcd_network_disconnected")
    assert {name for name in their_names - our_names if not name.startswith((GO_RUNTIME, *timed))} == set()
