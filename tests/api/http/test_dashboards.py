"""Dashboards and alerts that were made for etcd find every metric that they ask for."""

from pathlib import Path

import pytest

from tests.api.http.test_endpoints import ask
from tests.api.http.test_metrics import families
from tests.support import process
from tests.support.cluster import forming
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

ALERTS = """
    etcd_disk_backend_commit_duration_seconds etcd_disk_wal_fsync_duration_seconds
    etcd_mvcc_db_total_size_in_bytes etcd_mvcc_db_total_size_in_use_in_bytes
    etcd_network_peer_round_trip_time_seconds etcd_network_peer_sent_failures_total
    etcd_server_has_leader etcd_server_leader_changes_seen_total etcd_server_proposals_failed_total
    etcd_server_quota_backend_bytes grpc_server_handled_total grpc_server_handling_seconds
"""
"""Metrics in the rules of etcd's ``contrib/mixin/alerts``."""
DASHBOARDS = """
    etcd_debugging_mvcc_db_total_size_in_bytes etcd_disk_backend_commit_duration_seconds
    etcd_disk_wal_fsync_duration_seconds etcd_mvcc_db_total_size_in_bytes
    etcd_network_client_grpc_received_bytes_total etcd_network_client_grpc_sent_bytes_total
    etcd_network_peer_received_bytes_total etcd_network_peer_round_trip_time_seconds
    etcd_network_peer_sent_bytes_total etcd_server_has_leader etcd_server_leader_changes_seen_total
    etcd_server_proposals_applied_total etcd_server_proposals_committed_total
    etcd_server_proposals_failed_total etcd_server_proposals_pending grpc_server_handled_total
    grpc_server_started_total process_resident_memory_bytes
"""
"""Metrics in the panels of ``contrib/mixin/dashboards`` and of the dashboard in etcd's documentation."""


def missing(member: Member) -> set[str]:
    """Return the metrics without any value on a member's page."""
    page = families(ask(member.client_port, "/metrics")[2].decode())
    return {name for name in (ALERTS + DASHBOARDS).split() if name not in page or not page[name].samples}


@pytest.mark.slow
def test_every_panel_and_alert_finds_its_metrics(tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum()] * 2, ["--metrics=extensive"]) as cluster:
        for member in cluster.members:
            wait_until(lambda member=member: not missing(member), "data for all panels")  # type: ignore[misc]


def test_histograms_of_calls_are_only_there_if_asked_for(kvorum: Member) -> None:
    assert missing(kvorum) >= {"grpc_server_handling_seconds"}
