"""The metrics of peers (etcd ``rafthttp/metrics.go``).

Ids are label values, so the keys are text: ``sent_bytes["8e9e05c52164694d"]``.
"""

from collections import defaultdict
from collections.abc import Mapping
from typing import Final, final

from kvorum.cluster.peer.append_stats import AppendCounter, FollowerStats
from kvorum.telemetry.metrics import Histogram, Labels, Metrics, MetricValue, histogram

PEER_LABELS: Final = 128
"""Senders with a metrics label of their own. They choose the name; all others share one (etcd: no bound)."""

_PREFIX: Final = "etcd_network_"


@final
class PeerMetrics:
    """Counters and histograms by the peer's id in hexadecimal."""

    def __init__(self, local: str) -> None:
        self._local: Final = local
        self.appends_sent: Final = AppendCounter()
        self.appends_received: Final = AppendCounter()
        self.followers: Final[dict[str, FollowerStats]] = defaultdict(FollowerStats)
        self._known: Final[set[str]] = set()
        self.active: Final[dict[str, int]] = {}
        """1 while the peer is active, else 0."""
        self.disconnected: Final[dict[str, int]] = defaultdict(int)
        self.sent_bytes: Final[dict[str, int]] = defaultdict(int)
        self.received_bytes: Final[dict[str, int]] = defaultdict(int)
        self.sent_failures: Final[dict[str, int]] = defaultdict(int)
        self.received_failures: Final[dict[str, int]] = defaultdict(int)
        self.snapshots_sent: Final[dict[str, int]] = defaultdict(int)
        self.snapshots_sending: Final[dict[str, int]] = defaultdict(int)
        self.snapshot_send_failures: Final[dict[str, int]] = defaultdict(int)
        self.snapshots_received: Final[dict[str, int]] = defaultdict(int)
        self.snapshots_receiving: Final[dict[str, int]] = defaultdict(int)
        self.snapshot_receive_failures: Final[dict[str, int]] = defaultdict(int)
        self.snapshot_send_seconds: Final = _histograms("snapshot_send_total_duration_seconds")
        self.snapshot_receive_seconds: Final = _histograms("snapshot_receive_total_duration_seconds")
        self.round_trip_seconds: Final = _histograms("peer_round_trip_time_seconds")

    def label(self, name: str) -> str:
        """Return the label for the sender that a request names.

        Any client can send any name, so further names share the label "others" after PEER_LABELS of them.
        """
        if name not in self._known:
            if len(self._known) >= PEER_LABELS:
                return "others"
            self._known.add(name)
        return name

    def appends_json(self) -> str:
        """Return the counts and rates of append messages, as fields of ``/v2/stats/self``."""
        return f"{self.appends_received.json('recv')},{self.appends_sent.json('send')}"

    def follower_json(self, name: str) -> str:
        """Return a follower as in ``/v2/stats/leader``."""
        return self.followers[name].json()

    def bind(self, metrics: Metrics) -> None:
        metrics.bind(_PREFIX + "active_peers", lambda: self._pairs(self.active))
        metrics.bind(_PREFIX + "disconnected_peers_total", lambda: self._pairs(self.disconnected))
        for name, values in (
            ("peer_sent_bytes_total", self.sent_bytes),
            ("peer_received_bytes_total", self.received_bytes),
            ("peer_sent_failures_total", self.sent_failures),
            ("peer_received_failures_total", self.received_failures),
            ("snapshot_send_success", self.snapshots_sent),
            ("snapshot_send_inflights_total", self.snapshots_sending),
            ("snapshot_send_failures", self.snapshot_send_failures),
            ("snapshot_receive_success", self.snapshots_received),
            ("snapshot_receive_inflights_total", self.snapshots_receiving),
            ("snapshot_receive_failures", self.snapshot_receive_failures),
            ("snapshot_send_total_duration_seconds", self.snapshot_send_seconds),
            ("snapshot_receive_total_duration_seconds", self.snapshot_receive_seconds),
            ("peer_round_trip_time_seconds", self.round_trip_seconds),
        ):
            _bind(metrics, _PREFIX + name, values)

    def _pairs(self, values: Mapping[str, int]) -> Mapping[Labels, MetricValue]:
        return {(self._local, remote): value for remote, value in values.items()}


def _bind(metrics: Metrics, name: str, values: Mapping[str, MetricValue]) -> None:
    metrics.bind(name, lambda: {(remote,): value for remote, value in values.items()})


def _histograms(name: str) -> dict[str, Histogram]:
    return defaultdict(lambda: histogram(_PREFIX + name))
