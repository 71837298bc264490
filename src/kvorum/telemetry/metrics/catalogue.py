"""The metrics of the core and of the proxies: name, type, labels, help text, buckets.

A feature declares its metrics in its ``feature.py``, or in ``features/off.py`` if they exist while it is off.

Names, types and labels are those of ``tests/facts/metrics.csv``, because users' dashboards and alerts depend
on them. A test compares both, and the buckets with a scrape of etcd. The help texts are Kvorum's own.
"""

from dataclasses import dataclass
from typing import Final

COUNTER: Final = "counter"
GAUGE: Final = "gauge"
HISTOGRAM: Final = "histogram"


@dataclass(frozen=True)
class Metric:
    """The description of one metric."""

    name: str
    type: str
    """COUNTER, GAUGE or HISTOGRAM."""
    help: str
    labels: tuple[str, ...] = ()
    """Label names in alphabetical order."""
    buckets: tuple[float, ...] = ()
    """Upper bounds of a histogram's buckets, without the infinite one."""
    since: str = "3.5"
    """The first etcd release that has this metric with these labels; empty if only Kvorum has it."""
    clustered: bool = False
    """Whether only members of clusters with several members expose it. The facts come from a single
    member."""


def _doubling(first: float, count: int) -> tuple[float, ...]:
    return tuple(first * 2**step for step in range(count))


_DISK_SECONDS: Final = _doubling(0.001, 14)
_APPLY_SECONDS: Final = _doubling(0.0001, 20)
_SNAPSHOT_SECONDS: Final = _doubling(0.01, 17)
_HASH_SECONDS: Final = _doubling(0.01, 15)
_DEFRAG_SECONDS: Final = _doubling(0.1, 13)
_PROXY_SECONDS: Final = _doubling(0.0005, 13)
_DB_SAVE_SECONDS: Final = _doubling(0.1, 10)
_ROUND_TRIP_SECONDS: Final = _doubling(0.0001, 16)
_LEASE_SECONDS: Final = _doubling(1, 24)
_INDEX_PAUSE_MS: Final = _doubling(0.5, 14)
_DB_PAUSE_MS: Final = _doubling(1, 13)
_COMPACTION_MS: Final = _doubling(100, 14)

_HANDLING_SECONDS: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)

_METRICS: Final = (
    Metric(
        "etcd_cluster_version",
        GAUGE,
        "The cluster version, as a label; always 1.",
        labels=("cluster_version",),
    ),
    Metric("etcd_debugging_auth_revision", GAUGE, "Revision of the users, roles and permissions."),
    Metric(
        "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
        HISTOGRAM,
        "Time a database commit spent merging pages.",
        buckets=_DISK_SECONDS,
    ),
    Metric(
        "etcd_debugging_disk_backend_commit_spill_duration_seconds",
        HISTOGRAM,
        "Time a database commit spent splitting and placing pages.",
        buckets=_DISK_SECONDS,
    ),
    Metric(
        "etcd_debugging_disk_backend_commit_write_duration_seconds",
        HISTOGRAM,
        "Time a database commit spent writing and syncing pages.",
        buckets=_DISK_SECONDS,
    ),
    Metric("etcd_debugging_lease_granted_total", COUNTER, "Leases granted."),
    Metric("etcd_debugging_lease_renewed_total", COUNTER, "Leases renewed by this member as leader."),
    Metric("etcd_debugging_lease_revoked_total", COUNTER, "Leases revoked."),
    Metric(
        "etcd_debugging_lease_ttl_total",
        HISTOGRAM,
        "Time to live of leases, in seconds, as granted.",
        buckets=_LEASE_SECONDS,
    ),
    Metric(
        "etcd_debugging_mvcc_compact_revision", GAUGE, "Revision of the last compaction, -1 before the first."
    ),
    Metric("etcd_debugging_mvcc_current_revision", GAUGE, "Revision of the last change to the key space."),
    Metric("etcd_debugging_mvcc_db_compaction_keys_total", COUNTER, "Key revisions removed by compactions."),
    Metric(
        "etcd_debugging_mvcc_db_compaction_last",
        GAUGE,
        "Unix time at which the last compaction ended; 0 before the first.",
    ),
    Metric(
        "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
        HISTOGRAM,
        "Time for which one slice of a database compaction blocked other work.",
        buckets=_DB_PAUSE_MS,
    ),
    Metric(
        "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
        HISTOGRAM,
        "Time a database compaction took from start to end.",
        buckets=_COMPACTION_MS,
    ),
    Metric(
        "etcd_debugging_mvcc_db_total_size_in_bytes",
        GAUGE,
        "Size of the database file (name before etcd 3.4, which some dashboards use).",
        since="3.0",
    ),
    Metric("etcd_debugging_mvcc_events_total", COUNTER, "Events sent to watchers."),
    Metric(
        "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
        HISTOGRAM,
        "Time for which a compaction of the key index blocked other work.",
        buckets=_INDEX_PAUSE_MS,
    ),
    Metric("etcd_debugging_mvcc_keys_total", GAUGE, "Keys that exist."),
    Metric("etcd_debugging_mvcc_pending_events_total", GAUGE, "Events waiting to be sent to watchers."),
    Metric("etcd_debugging_mvcc_range_total", COUNTER, "Ranges read (old name of etcd_mvcc_range_total)."),
    Metric("etcd_debugging_mvcc_slow_watcher_total", GAUGE, "Watchers that are behind the key space."),
    Metric("etcd_debugging_mvcc_total_put_size_in_bytes", GAUGE, "Bytes of keys and values put."),
    Metric("etcd_debugging_mvcc_watch_stream_total", GAUGE, "Watch streams that are open."),
    Metric("etcd_debugging_mvcc_watcher_total", GAUGE, "Watchers that exist."),
    Metric("etcd_debugging_server_lease_expired_total", COUNTER, "Leases that expired."),
    Metric(
        "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
        HISTOGRAM,
        "Time handling a request to create or cancel a watch, or for progress, took.",
        buckets=_DISK_SECONDS,
        since="3.6",
    ),
    Metric(
        "etcd_debugging_server_watch_send_loop_progress_duration_seconds",
        HISTOGRAM,
        "Time queuing the periodic progress notifications that were due took.",
        buckets=_DISK_SECONDS,
        since="3.6",
    ),
    Metric(
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds",
        HISTOGRAM,
        "Time writing events to one client took.",
        buckets=_DISK_SECONDS,
        since="3.6",
    ),
    Metric(
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
        HISTOGRAM,
        "The same time, divided by the number of responses.",
        buckets=_DISK_SECONDS,
        since="3.6",
    ),
    Metric(
        "etcd_debugging_snap_save_marshalling_duration_seconds",
        HISTOGRAM,
        "Time spent encoding a snapshot.",
        buckets=_DISK_SECONDS,
    ),
    Metric(
        "etcd_debugging_snap_save_total_duration_seconds",
        HISTOGRAM,
        "Total time to save a snapshot.",
        buckets=_DISK_SECONDS,
    ),
    Metric("etcd_debugging_store_expires_total", COUNTER, "Keys of the v2 store that expired."),
    Metric(
        "etcd_debugging_store_reads_total",
        COUNTER,
        "Reads of the v2 store by kind, on this member.",
        labels=("action",),
    ),
    Metric("etcd_debugging_store_watch_requests_total", COUNTER, "Requests to watch the v2 store."),
    Metric("etcd_debugging_store_watchers", GAUGE, "Waiting watchers of the v2 store."),
    Metric(
        "etcd_debugging_store_writes_total",
        COUNTER,
        "Writes to the v2 store by kind, as seen by this member.",
        labels=("action",),
    ),
    Metric(
        "etcd_disk_backend_commit_duration_seconds",
        HISTOGRAM,
        "Time a database commit took.",
        buckets=_DISK_SECONDS,
    ),
    Metric(
        "etcd_disk_backend_defrag_duration_seconds",
        HISTOGRAM,
        "Time a defragmentation took.",
        buckets=_DEFRAG_SECONDS,
    ),
    Metric(
        "etcd_disk_backend_snapshot_duration_seconds",
        HISTOGRAM,
        "Time sending a snapshot of the database took.",
        buckets=_SNAPSHOT_SECONDS,
    ),
    Metric("etcd_disk_defrag_inflight", GAUGE, "1 while the database is being defragmented, else 0."),
    Metric(
        "etcd_disk_wal_fsync_duration_seconds",
        HISTOGRAM,
        "Time one sync of the write-ahead log took.",
        buckets=_DISK_SECONDS,
    ),
    Metric(
        "etcd_disk_wal_write_duration_seconds",
        HISTOGRAM,
        "Time one write to the write-ahead log took, without its sync.",
        buckets=_DISK_SECONDS,
        since="3.6",
    ),
    Metric("etcd_disk_wal_write_bytes_total", GAUGE, "Bytes written to the write-ahead log."),
    Metric("etcd_grpc_proxy_cache_hits_total", GAUGE, "Always 0, because the gRPC proxy has no cache."),
    Metric("etcd_grpc_proxy_cache_keys_total", GAUGE, "Always 0, because the gRPC proxy has no cache."),
    Metric("etcd_grpc_proxy_cache_misses_total", GAUGE, "Serializable reads through the gRPC proxy."),
    Metric(
        "etcd_grpc_proxy_events_coalescing_total",
        COUNTER,
        "Events that the gRPC proxy sent to more than one client from one watch.",
    ),
    Metric(
        "etcd_grpc_proxy_watchers_coalescing_total",
        GAUGE,
        "Client watches that share one watch of the gRPC proxy.",
    ),
    Metric(
        "etcd_proxy_dropped_total",
        COUNTER,
        "Requests to which no member behind the v2 proxy responded.",
        labels=("method", "proxying_error"),
        since="2.3",
    ),
    Metric(
        "etcd_proxy_handled_total",
        COUNTER,
        "Requests that a member behind the v2 proxy responded to.",
        labels=("code", "method"),
        since="2.3",
    ),
    Metric(
        "etcd_proxy_handling_duration_seconds",
        HISTOGRAM,
        "Response time of members, by method.",
        labels=("method",),
        buckets=_PROXY_SECONDS,
        since="2.3",
    ),
    Metric(
        "etcd_proxy_requests_total",
        COUNTER,
        "Requests to the v2 proxy.",
        labels=("method",),
        since="2.3",
    ),
    Metric("etcd_mvcc_db_open_read_transactions", GAUGE, "Read transactions open on the database."),
    Metric("etcd_mvcc_db_total_size_in_bytes", GAUGE, "Size of the database file, free pages included."),
    Metric("etcd_mvcc_db_total_size_in_use_in_bytes", GAUGE, "Bytes of the database file that hold data."),
    Metric("etcd_mvcc_delete_total", COUNTER, "Deletes applied by this member."),
    Metric(
        "etcd_mvcc_hash_duration_seconds",
        HISTOGRAM,
        "Time hashing the whole database took.",
        buckets=_HASH_SECONDS,
    ),
    Metric(
        "etcd_mvcc_hash_rev_duration_seconds",
        HISTOGRAM,
        "Time hashing the key space up to a revision took.",
        buckets=_HASH_SECONDS,
    ),
    Metric("etcd_mvcc_put_total", COUNTER, "Puts applied by this member."),
    Metric("etcd_mvcc_range_total", COUNTER, "Ranges read by this member."),
    Metric("etcd_mvcc_txn_total", COUNTER, "Transactions with more than one change applied by this member."),
    Metric(
        "etcd_network_active_peers",
        GAUGE,
        "1 while a peer can be reached, else 0.",
        labels=("Local", "Remote"),
        clustered=True,
    ),
    Metric(
        "etcd_network_client_grpc_received_bytes_total", COUNTER, "Message bytes received from gRPC clients."
    ),
    Metric("etcd_network_client_grpc_sent_bytes_total", COUNTER, "Message bytes sent to gRPC clients."),
    Metric(
        "etcd_network_disconnected_peers_total",
        COUNTER,
        "Times that a connection to a peer was lost.",
        labels=("Local", "Remote"),
        clustered=True,
    ),
    Metric(
        "etcd_network_known_peers",
        GAUGE,
        "1 for each member of the cluster, 0 for each removed one.",
        labels=("Local", "Remote"),
        since="3.6",
    ),
    Metric(
        "etcd_network_peer_received_bytes_total",
        COUNTER,
        "Bytes received from peers.",
        labels=("From",),
        clustered=True,
    ),
    Metric(
        "etcd_network_peer_received_failures_total",
        COUNTER,
        "Invalid requests from peers.",
        labels=("From",),
        clustered=True,
    ),
    Metric(
        "etcd_network_peer_round_trip_time_seconds",
        HISTOGRAM,
        "Round-trip time of probes.",
        labels=("To",),
        buckets=_ROUND_TRIP_SECONDS,
        clustered=True,
    ),
    Metric(
        "etcd_network_peer_sent_bytes_total",
        COUNTER,
        "Bytes sent to peers.",
        labels=("To",),
        clustered=True,
    ),
    Metric(
        "etcd_network_peer_sent_failures_total",
        COUNTER,
        "Failures to send a message to a peer or to connect to it.",
        labels=("To",),
        clustered=True,
    ),
    Metric(
        "etcd_network_snapshot_receive_failures",
        COUNTER,
        "Snapshots that were not received completely.",
        labels=("From",),
        clustered=True,
    ),
    Metric(
        "etcd_network_snapshot_receive_inflights_total",
        GAUGE,
        "Snapshots that are being received.",
        labels=("From",),
        clustered=True,
    ),
    Metric(
        "etcd_network_snapshot_receive_success",
        COUNTER,
        "Snapshots received.",
        labels=("From",),
        clustered=True,
    ),
    Metric(
        "etcd_network_snapshot_receive_total_duration_seconds",
        HISTOGRAM,
        "Time to receive a snapshot.",
        labels=("From",),
        buckets=_DB_SAVE_SECONDS,
        clustered=True,
    ),
    Metric(
        "etcd_network_snapshot_send_failures",
        COUNTER,
        "Snapshots that were not sent completely.",
        labels=("To",),
        clustered=True,
    ),
    Metric(
        "etcd_network_snapshot_send_inflights_total",
        GAUGE,
        "Snapshots that are being sent.",
        labels=("To",),
        clustered=True,
    ),
    Metric(
        "etcd_network_snapshot_send_success",
        COUNTER,
        "Snapshots sent.",
        labels=("To",),
        clustered=True,
    ),
    Metric(
        "etcd_network_snapshot_send_total_duration_seconds",
        HISTOGRAM,
        "Time to send a snapshot.",
        labels=("To",),
        buckets=_DB_SAVE_SECONDS,
        clustered=True,
    ),
    Metric(
        "etcd_server_apply_duration_seconds",
        HISTOGRAM,
        "Time applying one entry took, by API version, operation and outcome.",
        labels=("op", "success", "version"),
        buckets=_APPLY_SECONDS,
    ),
    Metric(
        "etcd_server_client_requests_total",
        COUNTER,
        "Client requests by call type and the API version that the client named.",
        labels=("client_api_version", "type"),
    ),
    Metric(
        "etcd_server_go_version",
        GAUGE,
        "The language runtime that the server runs on, as a label; always 1.",
        labels=("server_go_version",),
    ),
    Metric("etcd_server_has_leader", GAUGE, "1 while this member knows a leader, else 0."),
    Metric("etcd_server_health_failures", COUNTER, "Health checks that failed."),
    Metric("etcd_server_health_success", COUNTER, "Health checks that succeeded."),
    Metric(
        "etcd_server_healthcheck",
        GAUGE,
        "Last result of each liveness and readiness check: 1 for success, else 0.",
        labels=("name", "type"),
        since="3.6",
    ),
    Metric(
        "etcd_server_feature_enabled",
        GAUGE,
        "1 if the feature gate is on, else 0.",
        labels=("name", "stage"),
        since="3.6",
    ),
    Metric(
        "etcd_server_healthchecks_total",
        COUNTER,
        "Liveness and readiness checks that ran, by result.",
        labels=("name", "status", "type"),
        since="3.6",
    ),
    Metric("etcd_server_heartbeat_send_failures_total", COUNTER, "Heartbeats that the leader sent too late."),
    Metric(
        "etcd_server_id",
        GAUGE,
        "This member's ID in hexadecimal, as a label; always 1.",
        labels=("server_id",),
    ),
    Metric("etcd_server_is_leader", GAUGE, "1 while this member leads, else 0."),
    Metric("etcd_server_is_learner", GAUGE, "1 while this member is a learner, else 0."),
    Metric("etcd_server_leader_changes_seen_total", COUNTER, "Times that this member got a leader."),
    Metric("etcd_server_learner_promote_successes", COUNTER, "Learners that this member promoted as leader."),
    Metric("etcd_server_proposals_applied_total", GAUGE, "Index of the last log entry applied."),
    Metric("etcd_server_proposals_committed_total", GAUGE, "Index of the last log entry committed."),
    Metric("etcd_server_proposals_failed_total", COUNTER, "Proposals that failed on this member."),
    Metric("etcd_server_proposals_pending", GAUGE, "Proposals that wait to be committed and applied."),
    Metric("etcd_server_quota_backend_bytes", GAUGE, "Largest allowed size of the database."),
    Metric(
        "etcd_server_read_indexes_failed_total",
        COUNTER,
        "Requests for a read index that failed because the leader changed.",
    ),
    Metric(
        "etcd_server_range_duration_seconds",
        HISTOGRAM,
        "Time reading a range took.",
        labels=("success",),
        buckets=_APPLY_SECONDS,
        since="3.6",
    ),
    Metric(
        "etcd_server_request_duration_seconds",
        HISTOGRAM,
        "Latency from the arrival of a request to its response.",
        labels=("success", "type"),
        buckets=_DISK_SECONDS,
        since="3.6",
    ),
    Metric("etcd_server_slow_apply_total", COUNTER, "Entries that took too long to apply."),
    Metric("etcd_server_slow_read_indexes_total", COUNTER, "Requests for a read index that timed out."),
    Metric(
        "etcd_server_snapshot_apply_in_progress_total",
        GAUGE,
        "1 while a snapshot from the leader is being applied, else 0.",
    ),
    Metric(
        "etcd_server_version",
        GAUGE,
        "The server's version, as a label; always 1.",
        labels=("server_version",),
    ),
    Metric(
        "etcd_snap_db_fsync_duration_seconds",
        HISTOGRAM,
        "Time syncing a received database snapshot took.",
        buckets=_DISK_SECONDS,
    ),
    Metric(
        "etcd_snap_db_save_total_duration_seconds",
        HISTOGRAM,
        "Total time to save a received database snapshot.",
        buckets=_DB_SAVE_SECONDS,
    ),
    Metric(
        "etcd_snap_fsync_duration_seconds",
        HISTOGRAM,
        "Time syncing a snapshot file took.",
        buckets=_DISK_SECONDS,
    ),
    Metric(
        "grpc_server_handled_total",
        COUNTER,
        "Completed calls, by status code.",
        labels=("grpc_code", "grpc_method", "grpc_service", "grpc_type"),
    ),
    Metric(
        "grpc_server_handling_seconds",
        HISTOGRAM,
        "Time calls took, with --metrics=extensive.",
        labels=("grpc_method", "grpc_service", "grpc_type"),
        buckets=_HANDLING_SECONDS,
        since="3.2",
    ),
    Metric(
        "grpc_server_msg_received_total",
        COUNTER,
        "Messages received from clients.",
        labels=("grpc_method", "grpc_service", "grpc_type"),
    ),
    Metric(
        "grpc_server_msg_sent_total",
        COUNTER,
        "Messages sent to clients.",
        labels=("grpc_method", "grpc_service", "grpc_type"),
    ),
    Metric(
        "grpc_server_started_total",
        COUNTER,
        "Calls that have begun.",
        labels=("grpc_method", "grpc_service", "grpc_type"),
    ),
    Metric(
        "kvorum_admissions_total",
        COUNTER,
        "Membership changes that this leader has made for members that join by themselves.",
        ("step",),
        since="",
    ),
    Metric("kvorum_fault_tolerance", GAUGE, "Voters that may still fail, in this member's view.", since=""),
    Metric(
        "kvorum_peer_link_broken",
        GAUGE,
        "1 while a running voter has no working connection to another, else 0.",
        ("From", "To"),
        since="",
    ),
    Metric("kvorum_auto_repair_enabled", GAUGE, "1 if the member has --auto-repair, else 0.", since=""),
    Metric("kvorum_member_joining", GAUGE, "1 while the member joins by itself, until it votes.", since=""),
    Metric("kvorum_recent_repairs", GAUGE, "Automatic repairs of the member within a day.", since=""),
    Metric("kvorum_set_aside_bytes", GAUGE, "Size of the former files that the member keeps.", since=""),
    Metric(
        "kvorum_build_info",
        GAUGE,
        "The release of Kvorum, and its commit if that is known, as labels; always 1.",
        ("commit", "version"),
        since="",
    ),
    Metric(
        "kvorum_certificate_expiry_timestamp_seconds",
        GAUGE,
        "When each loaded certificate, CA and revocation list expires.",
        ("kind", "position", "use"),
        since="",
    ),
    Metric(
        "kvorum_client_certificate_expiry_timestamp_seconds",
        GAUGE,
        "The earliest expiry among the certificates of connected clients; absent without any.",
        since="",
    ),
    Metric(
        "kvorum_closed_connections_total",
        COUNTER,
        "Connections that a limit has closed.",
        ("limit",),
        since="",
    ),
    Metric(
        "kvorum_refusals_total",
        COUNTER,
        "Connections, tokens and passwords that the member has refused.",
        ("port", "reason"),
        since="",
    ),
    Metric("kvorum_problem", GAUGE, "1 while a job of the member fails; see doctor.", ("kind",), since=""),
    Metric("kvorum_history_revisions", GAUGE, "Revisions since the last compaction.", since=""),
    Metric("kvorum_history_seconds", GAUGE, "Age of the oldest uncompacted change (0 if unknown).", since=""),
    Metric("kvorum_quota_alarm", GAUGE, "1 while the cluster has a NOSPACE alarm.", since=""),
    Metric("kvorum_quota_used_bytes", GAUGE, "Bytes of data that count towards the quota.", since=""),
    Metric("kvorum_memory_budget_bytes", GAUGE, "Memory for all pools of buffers and queues.", since=""),
    Metric(
        "kvorum_memory_pool_closed_connections_total",
        COUNTER,
        "Connections closed because a pool was full.",
        ("pool",),
        since="",
    ),
    Metric(
        "kvorum_memory_pool_limit_bytes",
        GAUGE,
        "A pool's share of the budget, plus what it may borrow at present.",
        ("pool",),
        since="",
    ),
    Metric("kvorum_memory_pool_used_bytes", GAUGE, "Memory that a pool holds.", ("pool",), since=""),
    Metric("os_fd_limit", GAUGE, "File descriptors that the process may have open."),
    Metric("os_fd_used", GAUGE, "File descriptors that the process has open."),
    Metric("process_cpu_seconds_total", COUNTER, "CPU time spent, user and system, in seconds."),
    Metric("process_max_fds", GAUGE, "File descriptors that the process may have open."),
    Metric(
        "process_network_receive_bytes_total",
        COUNTER,
        "Bytes that the process's network namespace has received.",
        since="3.6",
    ),
    Metric(
        "process_network_transmit_bytes_total",
        COUNTER,
        "Bytes that the process's network namespace has sent.",
        since="3.6",
    ),
    Metric("process_open_fds", GAUGE, "File descriptors that the process has open."),
    Metric("process_resident_memory_bytes", GAUGE, "Resident memory."),
    Metric("process_start_time_seconds", GAUGE, "When the process started, in Unix seconds."),
    Metric("process_virtual_memory_bytes", GAUGE, "Virtual memory."),
    Metric("process_virtual_memory_max_bytes", GAUGE, "Virtual memory that the process may have."),
    Metric("promhttp_metric_handler_requests_in_flight", GAUGE, "Scrapes in progress."),
    Metric("promhttp_metric_handler_requests_total", COUNTER, "Answered scrapes, by status.", ("code",)),
)

CATALOGUE: Final = {metric.name: metric for metric in _METRICS}
