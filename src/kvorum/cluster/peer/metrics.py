"""The metrics of peers (etcd ``rafthttp/metrics.go``).

Ids are label values, so the keys are text: ``sent_bytes["8e9e05c52164694d"]``.
"""

from collections import defaultdict
from collections.abc import Mapping
from functools import partial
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
        self._by_name: Final[dict[str, Mapping[str, MetricValue]]] = {}
        self.sent_bytes: Final = self._numbers("peer_sent_bytes_total")
        self.received_bytes: Final = self._numbers("peer_received_bytes_total")
        self.sent_failures: Final = self._numbers("peer_sent_failures_total")
        self.received_failures: Final = self._numbers("peer_received_failures_total")
        self.snapshots_sent: Final = self._numbers("snapshot_send_success")
        self.snapshots_sending: Final = self._numbers("snapshot_send_inflights_total")
        self.snapshot_send_failures: Final = self._numbers("snapshot_send_failures")
        self.snapshots_received: Final = self._numbers("snapshot_receive_success")
        self.snapshots_receiving: Final = self._numbers("snapshot_receive_inflights_total")
        self.snapshot_receive_failures: Final = self._numbers("snapshot_receive_failures")
        self.snapshot_send_seconds: Final = self._histograms("snapshot_send_total_duration_seconds")
        self.snapshot_receive_seconds: Final = self._histograms("snapshot_receive_total_duration_seconds")
        self.round_trip_seconds: Final = self._histograms("peer_round_trip_time_seconds")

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
        metrics.bind(_PREFIX + "active_peers", partial(_labelled, self.active, self._local))
        metrics.bind(_PREFIX + "disconnected_peers_total", partial(_labelled, self.disconnected, self._local))
        for name, values in self._by_name.items():
            metrics.bind(_PREFIX + name, partial(_labelled, values))

    def _numbers(self, name: str) -> dict[str, int]:
        values = self._by_name[name] = defaultdict[str, int](int)
        return values

    def _histograms(self, name: str) -> dict[str, Histogram]:
        values = self._by_name[name] = defaultdict[str, Histogram](lambda: histogram(_PREFIX + name))
        return values


def _labelled(values: Mapping[str, MetricValue], *first: str) -> Mapping[Labels, MetricValue]:
    return {(*first, remote): value for remote, value in values.items()}
