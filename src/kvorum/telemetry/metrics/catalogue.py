"""The metrics of the core and of the proxies: name, type, labels, help text, buckets.

A feature declares its metrics in its ``feature.py``, or in ``features/off.py`` if they exist while it is off.

Names, types and labels are those of ``tests/facts/metrics.csv``, because users' dashboards and alerts depend
on them. A test compares both, and the buckets with a scrape of etcd. The help texts are Kvorum's own.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

COUNTER: Final = "counter"
GAUGE: Final = "gauge"
HISTOGRAM: Final = "histogram"


@dataclass(frozen=True)
class Metric:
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
_METHOD: Final = ("grpc_method", "grpc_service", "grpc_type")


def _counter(name: str, text: str, *labels: str) -> Metric:
    return Metric(name, COUNTER, text, labels)


def _gauge(name: str, text: str, *labels: str) -> Metric:
    return Metric(name, GAUGE, text, labels)


def _histogram(name: str, text: str, buckets: tuple[float, ...], *labels: str) -> Metric:
    return Metric(name, HISTOGRAM, text, labels, buckets)


_OF_3_5: Final = (
    _gauge("etcd_cluster_version", "The cluster version, as a label; always 1.", "cluster_version"),
    _gauge("etcd_debugging_auth_revision", "Revision of the users, roles and permissions."),
    _histogram(
        "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
        "Time a database commit spent merging pages.",
        _DISK_SECONDS,
    ),
    _histogram(
        "etcd_debugging_disk_backend_commit_spill_duration_seconds",
        "Time a database commit spent splitting and placing pages.",
        _DISK_SECONDS,
    ),
    _histogram(
        "etcd_debugging_disk_backend_commit_write_duration_seconds",
        "Time a database commit spent writing and syncing pages.",
        _DISK_SECONDS,
    ),
    _counter("etcd_debugging_lease_granted_total", "Leases granted."),
    _counter("etcd_debugging_lease_renewed_total", "Leases renewed by this member as leader."),
    _counter("etcd_debugging_lease_revoked_total", "Leases revoked."),
    _histogram(
        "etcd_debugging_lease_ttl_total", "Time to live of leases, in seconds, as granted.", _LEASE_SECONDS
    ),
    _gauge("etcd_debugging_mvcc_compact_revision", "Revision of the last compaction, -1 before the first."),
    _gauge("etcd_debugging_mvcc_current_revision", "Revision of the last change to the key space."),
    _counter("etcd_debugging_mvcc_db_compaction_keys_total", "Key revisions removed by compactions."),
    _gauge(
        "etcd_debugging_mvcc_db_compaction_last",
        "Unix time at which the last compaction ended; 0 before the first.",
    ),
    _histogram(
        "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
        "Time for which one slice of a database compaction blocked other work.",
        _DB_PAUSE_MS,
    ),
    _histogram(
        "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
        "Time a database compaction took from start to end.",
        _COMPACTION_MS,
    ),
    _counter("etcd_debugging_mvcc_events_total", "Events sent to watchers."),
    _histogram(
        "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
        "Time for which a compaction of the key index blocked other work.",
        _INDEX_PAUSE_MS,
    ),
    _gauge("etcd_debugging_mvcc_keys_total", "Keys that exist."),
    _gauge("etcd_debugging_mvcc_pending_events_total", "Events waiting to be sent to watchers."),
    _counter("etcd_debugging_mvcc_range_total", "Ranges read (old name of etcd_mvcc_range_total)."),
    _gauge("etcd_debugging_mvcc_slow_watcher_total", "Watchers that are behind the key space."),
    _gauge("etcd_debugging_mvcc_total_put_size_in_bytes", "Bytes of keys and values put."),
    _gauge("etcd_debugging_mvcc_watch_stream_total", "Watch streams that are open."),
    _gauge("etcd_debugging_mvcc_watcher_total", "Watchers that exist."),
    _counter("etcd_debugging_server_lease_expired_total", "Leases that expired."),
    _histogram(
        "etcd_debugging_snap_save_marshalling_duration_seconds",
        "Time spent encoding a snapshot.",
        _DISK_SECONDS,
    ),
    _histogram(
        "etcd_debugging_snap_save_total_duration_seconds", "Total time to save a snapshot.", _DISK_SECONDS
    ),
    _counter("etcd_debugging_store_expires_total", "Keys of the v2 store that expired."),
    _counter("etcd_debugging_store_reads_total", "Reads of the v2 store by kind, on this member.", "action"),
    _counter("etcd_debugging_store_watch_requests_total", "Requests to watch the v2 store."),
    _gauge("etcd_debugging_store_watchers", "Waiting watchers of the v2 store."),
    _counter(
        "etcd_debugging_store_writes_total",
        "Writes to the v2 store by kind, as seen by this member.",
        "action",
    ),
    _histogram("etcd_disk_backend_commit_duration_seconds", "Time a database commit took.", _DISK_SECONDS),
    _histogram("etcd_disk_backend_defrag_duration_seconds", "Time a defragmentation took.", _DEFRAG_SECONDS),
    _histogram(
        "etcd_disk_backend_snapshot_duration_seconds",
        "Time sending a snapshot of the database took.",
        _SNAPSHOT_SECONDS,
    ),
    _gauge("etcd_disk_defrag_inflight", "1 while the database is being defragmented, else 0."),
    _histogram(
        "etcd_disk_wal_fsync_duration_seconds", "Time one sync of the write-ahead log took.", _DISK_SECONDS
    ),
    _gauge("etcd_disk_wal_write_bytes_total", "Bytes written to the write-ahead log."),
    _gauge("etcd_grpc_proxy_cache_hits_total", "Always 0, because the gRPC proxy has no cache."),
    _gauge("etcd_grpc_proxy_cache_keys_total", "Always 0, because the gRPC proxy has no cache."),
    _gauge("etcd_grpc_proxy_cache_misses_total", "Serializable reads through the gRPC proxy."),
    _counter(
        "etcd_grpc_proxy_events_coalescing_total",
        "Events that the gRPC proxy sent to more than one client from one watch.",
    ),
    _gauge(
        "etcd_grpc_proxy_watchers_coalescing_total", "Client watches that share one watch of the gRPC proxy."
    ),
    _gauge("etcd_mvcc_db_open_read_transactions", "Read transactions open on the database."),
    _gauge("etcd_mvcc_db_total_size_in_bytes", "Size of the database file, free pages included."),
    _gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Bytes of the database file that hold data."),
    _counter("etcd_mvcc_delete_total", "Deletes applied by this member."),
    _histogram("etcd_mvcc_hash_duration_seconds", "Time hashing the whole database took.", _HASH_SECONDS),
    _histogram(
        "etcd_mvcc_hash_rev_duration_seconds",
        "Time hashing the key space up to a revision took.",
        _HASH_SECONDS,
    ),
    _counter("etcd_mvcc_put_total", "Puts applied by this member."),
    _counter("etcd_mvcc_range_total", "Ranges read by this member."),
    _counter("etcd_mvcc_txn_total", "Transactions with more than one change applied by this member."),
    _counter("etcd_network_client_grpc_received_bytes_total", "Message bytes received from gRPC clients."),
    _counter("etcd_network_client_grpc_sent_bytes_total", "Message bytes sent to gRPC clients."),
    _histogram(
        "etcd_server_apply_duration_seconds",
        "Time applying one entry took, by API version, operation and outcome.",
        _APPLY_SECONDS,
        "op",
        "success",
        "version",
    ),
    _counter(
        "etcd_server_client_requests_total",
        "Client requests by call type and the API version that the client named.",
        "client_api_version",
        "type",
    ),
    _gauge(
        "etcd_server_go_version",
        "The language runtime that the server runs on, as a label; always 1.",
        "server_go_version",
    ),
    _gauge("etcd_server_has_leader", "1 while this member knows a leader, else 0."),
    _counter("etcd_server_health_failures", "Health checks that failed."),
    _counter("etcd_server_health_success", "Health checks that succeeded."),
    _counter("etcd_server_heartbeat_send_failures_total", "Heartbeats that the leader sent too late."),
    _gauge("etcd_server_id", "This member's ID in hexadecimal, as a label; always 1.", "server_id"),
    _gauge("etcd_server_is_leader", "1 while this member leads, else 0."),
    _gauge("etcd_server_is_learner", "1 while this member is a learner, else 0."),
    _counter("etcd_server_leader_changes_seen_total", "Times that this member got a leader."),
    _counter("etcd_server_learner_promote_successes", "Learners that this member promoted as leader."),
    _gauge("etcd_server_proposals_applied_total", "Index of the last log entry applied."),
    _gauge("etcd_server_proposals_committed_total", "Index of the last log entry committed."),
    _counter("etcd_server_proposals_failed_total", "Proposals that failed on this member."),
    _gauge("etcd_server_proposals_pending", "Proposals that wait to be committed and applied."),
    _gauge("etcd_server_quota_backend_bytes", "Largest allowed size of the database."),
    _counter(
        "etcd_server_read_indexes_failed_total",
        "Requests for a read index that failed because the leader changed.",
    ),
    _counter("etcd_server_slow_apply_total", "Entries that took too long to apply."),
    _counter("etcd_server_slow_read_indexes_total", "Requests for a read index that timed out."),
    _gauge(
        "etcd_server_snapshot_apply_in_progress_total",
        "1 while a snapshot from the leader is being applied, else 0.",
    ),
    _gauge("etcd_server_version", "The server's version, as a label; always 1.", "server_version"),
    _histogram(
        "etcd_snap_db_fsync_duration_seconds",
        "Time syncing a received database snapshot took.",
        _DISK_SECONDS,
    ),
    _histogram(
        "etcd_snap_db_save_total_duration_seconds",
        "Total time to save a received database snapshot.",
        _DB_SAVE_SECONDS,
    ),
    _histogram("etcd_snap_fsync_duration_seconds", "Time syncing a snapshot file took.", _DISK_SECONDS),
    _counter("grpc_server_handled_total", "Completed calls, by status code.", "grpc_code", *_METHOD),
    _counter("grpc_server_msg_received_total", "Messages received from clients.", *_METHOD),
    _counter("grpc_server_msg_sent_total", "Messages sent to clients.", *_METHOD),
    _counter("grpc_server_started_total", "Calls that have begun.", *_METHOD),
    _gauge("os_fd_limit", "File descriptors that the process may have open."),
    _gauge("os_fd_used", "File descriptors that the process has open."),
    _counter("process_cpu_seconds_total", "CPU time spent, user and system, in seconds."),
    _gauge("process_max_fds", "File descriptors that the process may have open."),
    _gauge("process_open_fds", "File descriptors that the process has open."),
    _gauge("process_resident_memory_bytes", "Resident memory."),
    _gauge("process_start_time_seconds", "When the process started, in Unix seconds."),
    _gauge("process_virtual_memory_bytes", "Virtual memory."),
    _gauge("process_virtual_memory_max_bytes", "Virtual memory that the process may have."),
    _gauge("promhttp_metric_handler_requests_in_flight", "Scrapes in progress."),
    _counter("promhttp_metric_handler_requests_total", "Answered scrapes, by status.", "code"),
)

_CLUSTERED: Final = (
    _gauge("etcd_network_active_peers", "1 while a peer can be reached, else 0.", "Local", "Remote"),
    _counter(
        "etcd_network_disconnected_peers_total",
        "Times that a connection to a peer was lost.",
        "Local",
        "Remote",
    ),
    _counter("etcd_network_peer_received_bytes_total", "Bytes received from peers.", "From"),
    _counter("etcd_network_peer_received_failures_total", "Invalid requests from peers.", "From"),
    _histogram(
        "etcd_network_peer_round_trip_time_seconds", "Round-trip time of probes.", _ROUND_TRIP_SECONDS, "To"
    ),
    _counter("etcd_network_peer_sent_bytes_total", "Bytes sent to peers.", "To"),
    _counter(
        "etcd_network_peer_sent_failures_total",
        "Failures to send a message to a peer or to connect to it.",
        "To",
    ),
    _counter(
        "etcd_network_snapshot_receive_failures", "Snapshots that were not received completely.", "From"
    ),
    _gauge("etcd_network_snapshot_receive_inflights_total", "Snapshots that are being received.", "From"),
    _counter("etcd_network_snapshot_receive_success", "Snapshots received.", "From"),
    _histogram(
        "etcd_network_snapshot_receive_total_duration_seconds",
        "Time to receive a snapshot.",
        _DB_SAVE_SECONDS,
        "From",
    ),
    _counter("etcd_network_snapshot_send_failures", "Snapshots that were not sent completely.", "To"),
    _gauge("etcd_network_snapshot_send_inflights_total", "Snapshots that are being sent.", "To"),
    _counter("etcd_network_snapshot_send_success", "Snapshots sent.", "To"),
    _histogram(
        "etcd_network_snapshot_send_total_duration_seconds",
        "Time to send a snapshot.",
        _DB_SAVE_SECONDS,
        "To",
    ),
)

_OF_3_6: Final = (
    _histogram(
        "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
        "Time handling a request to create or cancel a watch, or for progress, took.",
        _DISK_SECONDS,
    ),
    _histogram(
        "etcd_debugging_server_watch_send_loop_progress_duration_seconds",
        "Time queuing the periodic progress notifications that were due took.",
        _DISK_SECONDS,
    ),
    _histogram(
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds",
        "Time writing events to one client took.",
        _DISK_SECONDS,
    ),
    _histogram(
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
        "The same time, divided by the number of responses.",
        _DISK_SECONDS,
    ),
    _histogram(
        "etcd_disk_wal_write_duration_seconds",
        "Time one write to the write-ahead log took, without its sync.",
        _DISK_SECONDS,
    ),
    _gauge(
        "etcd_network_known_peers",
        "1 for each member of the cluster, 0 for each removed one.",
        "Local",
        "Remote",
    ),
    _gauge(
        "etcd_server_healthcheck",
        "Last result of each liveness and readiness check: 1 for success, else 0.",
        "name",
        "type",
    ),
    _gauge("etcd_server_feature_enabled", "1 if the feature gate is on, else 0.", "name", "stage"),
    _counter(
        "etcd_server_healthchecks_total",
        "Liveness and readiness checks that ran, by result.",
        "name",
        "status",
        "type",
    ),
    _histogram("etcd_server_range_duration_seconds", "Time reading a range took.", _APPLY_SECONDS, "success"),
    _histogram(
        "etcd_server_request_duration_seconds",
        "Latency from the arrival of a request to its response.",
        _DISK_SECONDS,
        "success",
        "type",
    ),
    _counter(
        "process_network_receive_bytes_total", "Bytes that the process's network namespace has received."
    ),
    _counter("process_network_transmit_bytes_total", "Bytes that the process's network namespace has sent."),
)

_OWN: Final = (
    _counter(
        "kvorum_admissions_total",
        "Membership changes that this leader has made for members that join by themselves.",
        "step",
    ),
    _gauge("kvorum_fault_tolerance", "Voters that may still fail, in this member's view."),
    _gauge(
        "kvorum_peer_link_broken",
        "1 while a running voter has no working connection to another, else 0.",
        "From",
        "To",
    ),
    _gauge("kvorum_auto_repair_enabled", "1 if the member has --auto-repair, else 0."),
    _gauge("kvorum_member_joining", "1 while the member joins by itself, until it votes."),
    _gauge("kvorum_recent_repairs", "Automatic repairs of the member within a day."),
    _gauge("kvorum_set_aside_bytes", "Size of the former files that the member keeps."),
    _gauge(
        "kvorum_build_info",
        "The release of Kvorum, and its commit if that is known, as labels; always 1.",
        "commit",
        "version",
    ),
    _gauge(
        "kvorum_certificate_expiry_timestamp_seconds",
        "When each loaded certificate, CA and revocation list expires.",
        "kind",
        "position",
        "use",
    ),
    _gauge(
        "kvorum_client_certificate_expiry_timestamp_seconds",
        "The earliest expiry among the certificates of connected clients; absent without any.",
    ),
    _counter("kvorum_closed_connections_total", "Connections that a limit has closed.", "limit"),
    _counter(
        "kvorum_refusals_total",
        "Connections, tokens and passwords that the member has refused.",
        "port",
        "reason",
    ),
    _gauge("kvorum_problem", "1 while a job of the member fails; see doctor.", "kind"),
    _gauge("kvorum_history_revisions", "Revisions since the last compaction."),
    _gauge("kvorum_history_seconds", "Age of the oldest uncompacted change (0 if unknown)."),
    _gauge("kvorum_quota_alarm", "1 while the cluster has a NOSPACE alarm."),
    _gauge("kvorum_quota_used_bytes", "Bytes of data that count towards the quota."),
    _gauge("kvorum_memory_budget_bytes", "Memory for all pools of buffers and queues."),
    _counter(
        "kvorum_memory_pool_closed_connections_total", "Connections closed because a pool was full.", "pool"
    ),
    _gauge(
        "kvorum_memory_pool_limit_bytes",
        "A pool's share of the budget, plus what it may borrow at present.",
        "pool",
    ),
    _gauge("kvorum_memory_pool_used_bytes", "Memory that a pool holds.", "pool"),
)

_BY_RELEASE: Final[dict[str, Sequence[Metric]]] = {
    "2.3": [
        _counter(
            "etcd_proxy_dropped_total",
            "Requests to which no member behind the v2 proxy responded.",
            "method",
            "proxying_error",
        ),
        _counter(
            "etcd_proxy_handled_total",
            "Requests that a member behind the v2 proxy responded to.",
            "code",
            "method",
        ),
        _histogram(
            "etcd_proxy_handling_duration_seconds",
            "Response time of members, by method.",
            _PROXY_SECONDS,
            "method",
        ),
        _counter("etcd_proxy_requests_total", "Requests to the v2 proxy.", "method"),
    ],
    "3.0": [
        _gauge(
            "etcd_debugging_mvcc_db_total_size_in_bytes",
            "Size of the database file (name before etcd 3.4, which some dashboards use).",
        )
    ],
    "3.2": [
        _histogram(
            "grpc_server_handling_seconds",
            "Time calls took, with --metrics=extensive.",
            _HANDLING_SECONDS,
            *_METHOD,
        )
    ],
    "3.5": (*_OF_3_5, *(replace(one, clustered=True) for one in _CLUSTERED)),
    "3.6": _OF_3_6,
    "": _OWN,
}

CATALOGUE: Final = {
    one.name: replace(one, since=since) for since, group in _BY_RELEASE.items() for one in group
}
