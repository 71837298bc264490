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
    def service(self) -> str: ...
    @property
    def method(self) -> str: ...
    @property
    def kind(self) -> str: ...
    @property
    def handled(self) -> Sequence[int]: ...


class CallStatistics(Protocol):
    """The counters of all methods (`RpcCounters`)."""

    received_bytes: int
    sent_bytes: int

    @property
    def methods(self) -> Mapping[str, MethodStatistics]: ...


def bind_calls(metrics: Metrics, observer: CallStatistics) -> None:
    def by_method(counter: str) -> Mapping[Labels, MetricValue]:
        return {(m.method, m.service, m.kind): getattr(m, counter) for m in observer.methods.values()}

    def handled() -> Mapping[Labels, MetricValue]:
        return {
            (code_name, m.method, m.service, m.kind): count
            for m in observer.methods.values()
            for code_name, count in zip(CODE_NAMES, m.handled, strict=True)
        }

    metrics.bind("grpc_server_started_total", lambda: by_method("started"))
    metrics.bind("grpc_server_msg_received_total", lambda: by_method("messages_received"))
    metrics.bind("grpc_server_msg_sent_total", lambda: by_method("messages_sent"))
    metrics.bind("grpc_server_handled_total", handled)
    metrics.bind("etcd_network_client_grpc_received_bytes_total", lambda: observer.received_bytes)
    metrics.bind("etcd_network_client_grpc_sent_bytes_total", lambda: observer.sent_bytes)
