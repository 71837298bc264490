"""Metrics of the proxies, under etcd's names.

Source: etcd ``server/proxy/httpproxy/metrics.go``, ``server/proxy/grpcproxy/metrics.go``.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass
from typing import Final, final

from kvorum.telemetry.metrics import Histogram, Labels, Metrics, bind_process, histogram


@final
class HttpProxyMetrics:
    def __init__(self) -> None:
        self.incoming: Final[Counter[Labels]] = Counter()
        self.dropped: Final[Counter[Labels]] = Counter()
        self._handled: Final[Counter[Labels]] = Counter()
        self._seconds: Final[defaultdict[Labels, Histogram]] = defaultdict(
            lambda: histogram("etcd_proxy_handling_duration_seconds")
        )
        self.registry: Final = Metrics()
        bind_process(self.registry)
        self.registry.bind("etcd_proxy_requests_total", lambda: dict(self.incoming))
        self.registry.bind("etcd_proxy_handled_total", lambda: dict(self._handled))
        self.registry.bind("etcd_proxy_dropped_total", lambda: dict(self.dropped))
        self.registry.bind("etcd_proxy_handling_duration_seconds", lambda: dict(self._seconds))

    def handled(self, method: str, status: int, seconds: float) -> None:
        self._handled[str(status), method] += 1
        self._seconds[method,].observe(seconds)


@final
@dataclass(slots=True)
class GrpcProxyMetrics:
    serializable_reads: int = 0
    events_shared: int = 0
    """Events sent to further clients after the first one."""
    watchers_shared: int = 0
    """Clients' watchers that share another client's watch at the members."""

    def bind(self, metrics: Metrics) -> None:
        metrics.bind("etcd_grpc_proxy_cache_hits_total", lambda: 0)
        metrics.bind("etcd_grpc_proxy_cache_keys_total", lambda: 0)
        metrics.bind("etcd_grpc_proxy_cache_misses_total", lambda: self.serializable_reads)
        metrics.bind("etcd_grpc_proxy_events_coalescing_total", lambda: self.events_shared)
        metrics.bind("etcd_grpc_proxy_watchers_coalescing_total", lambda: self.watchers_shared)
