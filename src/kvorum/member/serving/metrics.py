"""Connects the member's counters to ``/metrics``, and its state to the health endpoints."""

import asyncio
import sys
import time
from collections.abc import Mapping, Sequence
from itertools import count, permutations
from typing import Final, final

from kvorum import ETCD_VERSION, __version__
from kvorum.api.http.health import HealthHandlers
from kvorum.base.fault_tolerance import fault_tolerance
from kvorum.cluster.peer.transport import PeerTransport
from kvorum.config.feature_gates import GATES, FeatureGates
from kvorum.member.start.bootstrap import OpenedFiles
from kvorum.net.grpc.call_counters import RpcCounters
from kvorum.runtime.system.build import COMMIT
from kvorum.server.driver import Driver
from kvorum.server.node import Node
from kvorum.state.apply.alarms import NOSPACE
from kvorum.storage.v2.stats import EXPIRE_COUNT
from kvorum.telemetry.logging import hex_id
from kvorum.telemetry.metrics import (
    Histogram,
    Labels,
    Metrics,
    MetricValue,
    bind_calls,
    bind_process,
    histogram,
)

_SYNC_POLL_SECONDS: Final = 0.005
_PROXY_METRICS: Final = (
    "cache_hits_total", "cache_keys_total", "cache_misses_total", "events_coalescing_total",
    "watchers_coalescing_total",
)  # fmt: skip
"""A member has no proxy, so these are 0, as in a member of etcd."""


@final
class NodeHealth:
    """The node's state, for the health endpoints."""

    def __init__(self, node: Node, request_timeout_seconds: float, peers: PeerTransport) -> None:
        self._peers: Final = peers
        self._node: Final = node
        self.request_timeout_seconds: Final = request_timeout_seconds

    def has_leader(self) -> bool:
        return self._node.position.leader != 0

    def is_learner(self) -> bool:
        return self._node.cluster.is_learner

    def is_needed(self) -> bool:
        """Return whether the cluster has a quorum now, and would lose it if this member stopped.

        A single voter is not needed, because no waiting would help it.
        """
        node = self._node
        voters = [voter.id for voter in node.cluster.voters()]
        if not self.has_leader() or len(voters) == 1 or node.cluster.local_id not in voters:
            return False
        # A peer's report is too old to prove that a voter still runs, so only connected voters count.
        working = [voter for voter in voters if voter != node.cluster.local_id and self._is_connected(voter)]
        return fault_tolerance(len(voters), working, self._peers.broken_links()) < 0

    def _is_connected(self, member_id: int) -> bool:
        peer = self._peers.peer(member_id)
        return self._node.stalls.active_since(member_id) is not None or (peer is not None and peer.is_heard)

    def set_terminating(self, is_terminating: bool) -> None:
        self._peers.is_terminating = is_terminating

    def has_staying_peer(self) -> bool:
        peers = (self._peers.peer(voter.id) for voter in self._node.cluster.voters())
        return any(peer and peer.link.status.is_active and not peer.is_terminating for peer in peers)

    def alarms(self) -> Sequence[str]:
        return self._node.alarms.names()

    def refusal(self) -> str:
        """Return why this member takes no part in writes although it runs, or ""."""
        integrity = self._node.position.integrity
        return "" if integrity.may_acknowledge else integrity.refusal().message

    def serializable_read(self) -> None:
        self._node.store.read().range(b"health", b"", count_only=True)

    async def linearizable_read(self) -> None:
        """Read one key after a quorum has confirmed the commit index, and the running sync has ended.

        The read itself needs no sync, but a member whose disk hangs cannot write, and must not look ready. In
        etcd, each linearizable read waits for the running sync.
        """
        if not self._node.position.integrity.may_read_linearizably:
            raise self._node.position.integrity.refusal()
        began = time.monotonic()
        await self._node.reader.linearizable_read(is_health_check=True)
        while time.monotonic() - began < self._node.stalls.waited_for_disk():  # noqa: ASYNC110 - costs writes nothing
            await asyncio.sleep(_SYNC_POLL_SECONDS)
        self.serializable_read()


def bind_links(metrics: Metrics, node: Node, peers: PeerTransport) -> None:
    """Bind the fault tolerance, and the links between the voters that this member knows to be running."""

    def running() -> list[int]:
        return [
            voter.id
            for voter in node.cluster.voters()
            if voter.id == node.cluster.local_id or ((peer := peers.peer(voter.id)) and peer.has_stream)
        ]

    def tolerance() -> int:
        return max(0, fault_tolerance(len(node.cluster.voters()), running(), peers.broken_links()))

    def links() -> Mapping[Labels, MetricValue]:
        broken = {(link.source, link.target) for link in peers.broken_links()}
        return {tuple(map(hex_id, ends)): int(ends in broken) for ends in permutations(running(), 2)}

    metrics.bind("kvorum_fault_tolerance", tolerance)
    metrics.bind("kvorum_peer_link_broken", links)


def bind_metrics(
    metrics: Metrics,
    driver: Driver,
    parts: OpenedFiles,
    observer: RpcCounters,
    health: HealthHandlers,
    *,
    quota_bytes: int,
    features: FeatureGates,
) -> None:
    node, bind = driver.node, metrics.bind
    bind_process(metrics)
    bind_calls(metrics, observer)
    _bind_storage(metrics, parts)
    _bind_background_jobs(metrics, node)
    _bind_watches(metrics, driver)
    _bind_leases(metrics, node)
    _bind_v2(metrics, node)
    _bind_raft(metrics, driver)
    _bind_memory(metrics, node, parts)

    def requests() -> Mapping[Labels, MetricValue]:
        return {
            (version, kind): calls
            for version, client in observer.clients.items()
            for kind, calls in (("unary", client.unary), ("stream", client.stream))
            if calls
        }

    def cluster_version() -> Mapping[Labels, MetricValue]:
        return {(".".join(version.split(".")[:2]),): 1} if (version := node.cluster.version) else {}

    bind("kvorum_problem", node.problems.gauges)
    bind("etcd_debugging_auth_revision", lambda: node.auth.store.revision)
    bind("etcd_server_client_requests_total", requests)
    bind("etcd_server_range_duration_seconds", lambda: node.times.ranges.ranges.by_labels)
    bind("etcd_server_request_duration_seconds", lambda: node.times.requests.by_labels)
    bind("etcd_server_quota_backend_bytes", lambda: quota_bytes)
    bind("kvorum_quota_alarm", lambda: int(node.alarms.is_raised(NOSPACE)))
    bind("kvorum_quota_used_bytes", lambda: node.store.backend.quota_used_bytes)
    bind("etcd_server_health_success", lambda: health.successes)
    bind("etcd_server_health_failures", lambda: health.failures)
    bind("etcd_server_healthcheck", lambda: dict[Labels, int](health.last_result.items()))
    bind("etcd_server_healthchecks_total", lambda: dict[Labels, int](health.results.items()))
    enabled: dict[Labels, int] = {
        (name, gate.stage): int(features.is_enabled(name)) for name, gate in GATES.items()
    }
    bind("etcd_server_feature_enabled", lambda: enabled)
    bind("etcd_server_version", lambda: {(ETCD_VERSION,): 1})
    bind("kvorum_build_info", lambda: {(COMMIT, __version__): 1})
    bind("etcd_cluster_version", cluster_version)
    bind("etcd_server_go_version", lambda: {(f"python{sys.version.split()[0]}",): 1})
    for name in _PROXY_METRICS:
        bind(f"etcd_grpc_proxy_{name}", lambda: 0)
    scrapes = count()  # the earlier ones; the event loop renders one page at a time, and refuses none
    bind("promhttp_metric_handler_requests_in_flight", lambda: 1)
    bind(
        "promhttp_metric_handler_requests_total", lambda: {("200",): next(scrapes), ("500",): 0, ("503",): 0}
    )


def _bind_storage(metrics: Metrics, parts: OpenedFiles) -> None:
    bind, disk, store = metrics.bind, parts.disk_metrics, parts.store
    bind("etcd_disk_wal_write_bytes_total", lambda: parts.wal.bytes_written)
    bind("etcd_disk_wal_fsync_duration_seconds", disk.fsync_seconds)
    bind("etcd_disk_wal_write_duration_seconds", disk.write_seconds)
    # A commit of LMDB only writes and syncs pages: it has changed them before.
    bind("etcd_disk_backend_commit_duration_seconds", disk.commit_seconds)
    bind("etcd_debugging_disk_backend_commit_write_duration_seconds", disk.commit_seconds)
    for phase in ("rebalance", "spill"):
        name = f"etcd_debugging_disk_backend_commit_{phase}_duration_seconds"
        bind(name, lambda: _without_duration(disk.commit_seconds))
    bind("etcd_debugging_snap_save_marshalling_duration_seconds", disk.snap_encode)
    bind("etcd_debugging_snap_save_total_duration_seconds", disk.snap_save)
    bind("etcd_snap_fsync_duration_seconds", disk.snap_fsync)
    for name in ("etcd_mvcc_db_total_size_in_bytes", "etcd_debugging_mvcc_db_total_size_in_bytes"):
        bind(name, lambda: max(store.backend.size, store.backend.size_in_use))
    bind("etcd_mvcc_db_total_size_in_use_in_bytes", lambda: store.backend.size_in_use)
    bind("etcd_mvcc_db_open_read_transactions", lambda: len(store.backend.snapshots))
    bind("etcd_mvcc_put_total", lambda: store.counters.puts)
    bind("etcd_mvcc_delete_total", lambda: store.counters.deletes)
    bind("etcd_mvcc_range_total", lambda: store.counters.ranges)
    bind("etcd_debugging_mvcc_range_total", lambda: store.counters.ranges)
    bind("etcd_mvcc_txn_total", lambda: store.counters.txns)
    bind("etcd_debugging_mvcc_keys_total", lambda: len(store.index))
    bind("etcd_debugging_mvcc_current_revision", lambda: store.revision)
    bind("etcd_debugging_mvcc_compact_revision", lambda: store.compact_revision)
    bind("etcd_debugging_mvcc_db_compaction_keys_total", lambda: store.compactions.deleted)
    bind("etcd_debugging_mvcc_total_put_size_in_bytes", lambda: store.counters.put_bytes)


def _bind_memory(metrics: Metrics, node: Node, parts: OpenedFiles) -> None:
    def by_pool(field: str) -> dict[tuple[str, ...], int]:
        return {(name,): getattr(pool, field) for name, pool in node.memory.pools.items()}

    def ceilings() -> dict[tuple[str, ...], int]:
        return {(name,): pool.ceiling() for name, pool in node.memory.pools.items()}

    def used() -> dict[tuple[str, ...], int]:
        """Measure the log only now, so that requests do not pay for it."""
        log, applied = parts.raft.committed_after(0), node.position.applied_index
        node.memory.raft_log.used = sum(len(entry.data) for entry in log if entry.index <= applied)
        return by_pool("used")

    metrics.bind("kvorum_memory_budget_bytes", lambda: node.memory.total)
    metrics.bind("kvorum_memory_pool_closed_connections_total", lambda: by_pool("closed_total"))
    metrics.bind("kvorum_memory_pool_limit_bytes", ceilings)
    metrics.bind("kvorum_memory_pool_used_bytes", used)


def _bind_raft(metrics: Metrics, driver: Driver) -> None:
    node, bind = driver.node, metrics.bind

    def known_peers() -> Mapping[Labels, MetricValue]:
        known = dict.fromkeys(node.cluster.removed, 0) | dict.fromkeys(node.cluster.members, 1)
        return {(hex_id(node.position.member_id), hex_id(one)): value for one, value in known.items()}

    bind("etcd_server_has_leader", lambda: int(node.position.leader != 0))
    bind("etcd_server_heartbeat_send_failures_total", lambda: node.stalls.late_heartbeats_total)
    bind("etcd_server_snapshot_apply_in_progress_total", lambda: int(driver.snapshots.is_installing))
    bind("etcd_network_known_peers", known_peers)
    bind("etcd_server_is_leader", lambda: int(node.position.is_leader))
    bind("etcd_server_is_learner", lambda: int(node.cluster.is_learner))
    bind("etcd_server_learner_promote_successes", lambda: node.reconfigure.promotions_total)
    bind("etcd_server_leader_changes_seen_total", lambda: node.position.leader_changes)
    bind("etcd_server_proposals_applied_total", lambda: node.position.applied_index)
    bind("etcd_server_proposals_committed_total", lambda: node.position.committed_index)
    bind("etcd_server_proposals_pending", lambda: node.proposer.proposals.pending)
    bind("etcd_server_proposals_failed_total", lambda: node.proposer.proposals.failed_total)
    bind("etcd_server_apply_duration_seconds", lambda: node.times.apply.durations.by_labels)
    bind("etcd_server_slow_apply_total", lambda: node.times.apply.slow_total)
    bind("etcd_server_id", lambda: {(hex_id(node.position.member_id),): 1})
    bind("etcd_server_read_indexes_failed_total", lambda: node.reader.linearizable.failed_total)
    bind("etcd_server_slow_read_indexes_total", lambda: node.reader.linearizable.slow_total)


def _without_duration(events: Histogram) -> Histogram:
    """Return a histogram with the same buckets, in which each of the events took no time."""
    instant = Histogram(events.bounds)
    instant.observe_many(0.0, events.count)
    return instant


def _bind_background_jobs(metrics: Metrics, node: Node) -> None:
    jobs = node.background_jobs
    times = jobs.compaction_times

    def last_compaction() -> int:
        if times.last_ended is None:
            return 0
        return int(time.time() - (node.timers.time() - times.last_ended))

    metrics.bind("etcd_debugging_mvcc_db_compaction_last", last_compaction)
    metrics.bind("etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds", times.slice_ms)
    metrics.bind("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds", times.total_ms)
    metrics.bind("etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds", times.index_ms)
    metrics.bind("etcd_disk_backend_defrag_duration_seconds", jobs.defragmenter.seconds)
    metrics.bind("etcd_disk_defrag_inflight", lambda: int(jobs.defragmenter.is_running))
    metrics.bind("etcd_mvcc_hash_duration_seconds", jobs.hashes.backend_seconds)
    metrics.bind("etcd_mvcc_hash_rev_duration_seconds", jobs.hashes.revision_seconds)
    metrics.bind(
        "kvorum_history_revisions", lambda: node.store.revision - max(node.store.compact_revision, 1)
    )


def _bind_watches(metrics: Metrics, driver: Driver) -> None:
    node = driver.node
    hub = node.watch_hub
    times, progress = node.times.watches, driver.watch_driver.progress_seconds
    name = "etcd_debugging_server_watch_send_loop_watch_stream_duration"
    metrics.bind(f"{name}_seconds", times.total)
    metrics.bind(f"{name}_per_event_seconds", times.per_response)
    metrics.bind("etcd_debugging_server_watch_send_loop_control_stream_duration_seconds", times.control)
    metrics.bind("etcd_debugging_server_watch_send_loop_progress_duration_seconds", progress)
    metrics.bind("etcd_debugging_mvcc_watch_stream_total", lambda: len(hub.streams))
    metrics.bind("etcd_debugging_mvcc_watcher_total", lambda: hub.watchers)
    metrics.bind("etcd_debugging_mvcc_slow_watcher_total", lambda: hub.slow_watchers)
    metrics.bind("etcd_debugging_mvcc_events_total", lambda: hub.events)
    metrics.bind("etcd_debugging_mvcc_pending_events_total", lambda: hub.queued_events)


def _bind_leases(metrics: Metrics, node: Node) -> None:
    lessor = node.lessor
    ttl_seconds = histogram("etcd_debugging_lease_ttl_total")
    lessor.observe_ttl = ttl_seconds.observe
    metrics.bind("etcd_debugging_lease_ttl_total", ttl_seconds)
    metrics.bind("etcd_debugging_lease_granted_total", lambda: lessor.granted)
    metrics.bind("etcd_debugging_lease_revoked_total", lambda: lessor.revoked)
    metrics.bind("etcd_debugging_lease_renewed_total", lambda: lessor.renewed)
    metrics.bind("etcd_debugging_server_lease_expired_total", lambda: node.leases.expired_total)


def _bind_v2(metrics: Metrics, node: Node) -> None:
    """Bind the metrics of the v2 store. Counts of writes survive restarts, because they follow the log."""
    store = node.v2.store
    metrics.bind("etcd_debugging_store_expires_total", lambda: store.stats.counts[EXPIRE_COUNT])
    metrics.bind("etcd_debugging_store_reads_total", store.stats.reads)
    metrics.bind("etcd_debugging_store_watch_requests_total", lambda: store.hub.requests_total)
    metrics.bind("etcd_debugging_store_watchers", lambda: store.hub.count)
    metrics.bind("etcd_debugging_store_writes_total", store.stats.writes)
