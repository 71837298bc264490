"""``grpc_server_*`` and ``etcd_network_client_grpc_*``, from the counters of the ``rpc`` package.

This module describes the counters by protocols, because it must not import ``rpc``. Every method has zeros
for every status code from the start, as in go-grpc-prometheus after ``Register``.
"""

from collections.abc import Mapping, Sequence
from typing import Protocol

from kvorum.errors import CODE_NAMES
from kvorum.telemetry.metrics.registry import Labels, Metrics, MetricValue


class MethodStatistics(Protocol):
    @property
    def service(self) -> str:
        """Full name of the service."""

    @property
    def method(self) -> str:
        """Name of the method."""

    @property
    def kind(self) -> str:
        """``unary``, ``client_stream``, ``server_stream`` or ``bidi_stream``."""

    @property
    def started(self) -> int:
        """Calls started."""

    @property
    def handled(self) -> Sequence[int]:
        """Calls ended, by status code."""

    @property
    def messages_received(self) -> int:
        """Messages from clients."""

    @property
    def messages_sent(self) -> int:
        """Messages to clients."""


class CallStatistics(Protocol):
    """The counters of all methods (`RpcCounters`)."""

    @property
    def methods(self) -> Mapping[str, MethodStatistics]:
        """The methods, by path."""

    @property
    def received_bytes(self) -> int:
        """Bytes of messages received."""

    @property
    def sent_bytes(self) -> int:
        """Bytes of messages sent."""


def bind_calls(metrics: Metrics, observer: CallStatistics) -> None:
    """Expose the counters of gRPC calls."""

    def by_method(name: str) -> None:
        def values() -> Mapping[Labels, MetricValue]:
            return {(m.method, m.service, m.kind): getattr(m, name) for m in observer.methods.values()}

        metrics.bind(_METRIC_OF[name], values)

    def handled() -> Mapping[Labels, MetricValue]:
        return {
            (code_name, m.method, m.service, m.kind): count
            for m in observer.methods.values()
            for code_name, count in zip(CODE_NAMES, m.handled, strict=True)
        }

    for name in _METRIC_OF:
        by_method(name)
    metrics.bind("grpc_server_handled_total", handled)
    metrics.bind("etcd_network_client_grpc_received_bytes_total", lambda: observer.received_bytes)
    metrics.bind("etcd_network_client_grpc_sent_bytes_total", lambda: observer.sent_bytes)


_METRIC_OF = {
    "started": "grpc_server_started_total",
    "messages_received": "grpc_server_msg_received_total",
    "messages_sent": "grpc_server_msg_sent_total",
}
