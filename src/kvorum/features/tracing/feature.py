"""Traces for OpenTelemetry (``--enable-distributed-tracing``).

A traced call gives two spans with etcd's names and attributes: one of the gRPC call and, below it, one of the
request, unless that is long. Both are created when the call has ended. A call that belongs to a client's
trace is traced if the client's own span is. Of the others, ``--distributed-tracing-sampling-rate`` in a
million are traced.

The packages are those of the extra ``tracing``. Only ``install`` imports them, so a member without tracing
needs neither them nor the time to load them. Source: etcd ``server/embed/config_tracing.go``,
``server/etcdserver/tracing.go``, ``v3_server.go``.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, ClassVar, Final, final

from google.protobuf.message import DecodeError, Message
lazy from opentelemetry.trace import SpanKind, StatusCode, Tracer, set_span_in_context
lazy from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from kvorum.base.duration import SECOND
from kvorum.config.settings import MILLION, Config
from kvorum.errors import (
    DATA_LOSS,
    DEADLINE_EXCEEDED,
    GRPC_NAMES,
    INTERNAL,
    UNAVAILABLE,
    UNIMPLEMENTED,
    UNKNOWN,
)
from kvorum.net.calls import CallRecord, Interceptor
from kvorum.net.grpc.connection import GrpcCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto import rpc_pb2 as pb
from kvorum.runtime.services import Services
from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.state.apply.operations import DeleteOp, KvOp, PutOp, RangeOp, TxnOp

TRACE_TEXT_CHARACTERS: Final = 4096
"""Longest key in a trace (etcd: no bound). Up to 2048 spans wait until they are sent."""
TRACE_CLOSE_SECONDS: Final = 1.0
"""How long a member that stops waits for the collector to accept the last traces."""

_SERVER_ERRORS: Final = frozenset(
    {UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE, DATA_LOSS}
)
"""The status codes that OpenTelemetry counts as the server's errors, not the client's."""

_REQUESTS: Final[Mapping[str, tuple[str, type[Message] | None, Mapping[str, str]]]] = {
    "/etcdserverpb.KV/Range": (
        "range",
        None,
        {
            "range_begin": "key",
            "range_end": "range_end",
            "rev": "revision",
            "limit": "limit",
            "count_only": "count_only",
            "keys_only": "keys_only",
        },
    ),
    "/etcdserverpb.KV/Put": ("put", None, {"key": "key"}),
    "/etcdserverpb.KV/DeleteRange": (
        "delete_range",
        None,
        {"range_begin": "key", "range_end": "range_end"},
    ),
    "/etcdserverpb.KV/Txn": ("txn", None, {}),
    "/etcdserverpb.KV/Compact": (
        "compact",
        pb.CompactionRequest,
        {"is_physical": "physical", "rev": "revision"},
    ),
    "/etcdserverpb.Lease/LeaseGrant": ("lease_grant", pb.LeaseGrantRequest, {"id": "ID", "ttl": "TTL"}),
    "/etcdserverpb.Lease/LeaseRevoke": ("lease_revoke", pb.LeaseRevokeRequest, {"id": "ID"}),
}
"""Name of the span, message of a request that is not typed, and the field of each attribute."""
_KINDS: Final[Mapping[type, str]] = {RangeOp: "range", PutOp: "put", DeleteOp: "delete_range", TxnOp: "txn"}


def install(config: Config, services: Services) -> Traces:
    """Return the interceptor, which sends its traces by OTLP over gRPC, without TLS.

    It needs no node, so that a missing package raises its ImportError early.
    """
    try:
        from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter  # noqa: PLC0415
        from opentelemetry.sdk.resources import Resource  # noqa: PLC0415
        from opentelemetry.sdk.trace import SpanLimits, TracerProvider  # noqa: PLC0415
        from opentelemetry.sdk.trace.export import BatchSpanProcessor  # noqa: PLC0415
        from opentelemetry.sdk.trace.sampling import ALWAYS_OFF, ParentBased, TraceIdRatioBased  # noqa: PLC0415
    except ImportError as error:
        raise ImportError(
            '--enable-distributed-tracing needs more packages: pip install ".[tracing]" in a clone, or see'
            f" docs/operating/install.md for the Debian package ({error})"
        ) from None
    sampled_share = config.distributed_tracing_sampling_rate / MILLION
    names = {
        "service.name": config.distributed_tracing_service_name,
        "service.instance.id": config.distributed_tracing_instance_id,
    }
    provider = TracerProvider(
        sampler=ParentBased(TraceIdRatioBased(sampled_share) if sampled_share else ALWAYS_OFF),
        resource=Resource({name: value for name, value in names.items() if value}),
        shutdown_on_exit=False,
        span_limits=SpanLimits(max_span_attribute_length=TRACE_TEXT_CHARACTERS),
    )
    exporter = OTLPSpanExporter(endpoint=config.distributed_tracing_address, insecure=True)
    provider.add_span_processor(BatchSpanProcessor(exporter))
    # The last spans are lost if the collector does not answer soon.
    services.add("tracing", stop=partial(_send_last_spans, provider.shutdown))
    return Traces(provider.get_tracer("kvorum"), traces_others=sampled_share > 0)


async def _send_last_spans(shutdown: Callable[[], object]) -> None:
    await asyncio.wait([in_own_thread(shutdown, "kvorum-tracing", daemon=True)], timeout=TRACE_CLOSE_SECONDS)


@final
class Traces(Interceptor):
    """The traces of one member. With ``traces_others``, also of calls that belong to no client's trace."""

    sees_every_end: ClassVar[bool] = True

    def __init__(self, tracer: Tracer, *, traces_others: bool) -> None:
        self._tracer: Final = tracer
        self._traces_others: Final = traces_others
        self._parent_of: Final = TraceContextTextMapPropagator().extract

    def end(self, call: CallRecord) -> None:
        assert isinstance(call, GrpcCall)
        fields = {name: value for name, value in call.request.fields if name in ("traceparent", "tracestate")}
        if not fields and not self._traces_others:
            return
        end = time.time_ns()
        start = end - round((asyncio.get_running_loop().time() - call.started) * SECOND)
        name = call.method.removeprefix("/")
        span = self._tracer.start_span(name, self._parent_of(fields), SpanKind.SERVER, start_time=start)
        if span.is_recording():
            span.set_attributes(
                {
                    "rpc.method": name,
                    "rpc.system.name": "grpc",
                    "rpc.response.status_code": GRPC_NAMES[call.code],
                    **_address(call.connection.extra_info("sockname")),
                }
            )
            if call.code in _SERVER_ERRORS:
                span.set_status(StatusCode.ERROR)
            attributes = _attributes(call) if isinstance(call, UnaryCall) and call.message else None
            if attributes is not None:
                name, parent = _REQUESTS[call.method][0], set_span_in_context(span)
                self._tracer.start_span(name, parent, attributes=attributes, start_time=start).end(end)
        span.end(end)


def _address(sockname: object) -> dict[str, Any]:
    """Return the attributes for the address that the client has called."""
    if not isinstance(sockname, tuple):  # a Unix socket
        return {}
    host = sockname[0].removeprefix("::ffff:") if "." in sockname[0] else sockname[0]  # IPv4-mapped
    return {"server.address": host, "server.port": sockname[1]}


def _attributes(call: UnaryCall) -> dict[str, Any] | None:
    """Return the attributes of a request's span. A KV request that was not decoded has no span."""
    _, kind, fields = _REQUESTS.get(call.method, ("", None, {}))
    try:
        request = call.parsed if kind is None else kind.FromString(call.message)
    except DecodeError:
        return None
    if isinstance(request, TxnOp):
        return _attributes_of_txn(request)
    if not isinstance(request, KvOp | Message):
        return None
    values = {name: getattr(request, field) for name, field in fields.items()}
    return {name: _first([value]) if isinstance(value, bytes) else value for name, value in values.items()}


def _attributes_of_txn(request: TxnOp) -> dict[str, Any]:
    operations = request.success
    return {
        "compare_first_key": _first(compare.key for compare in request.compares),
        "success_first_key": _first(getattr(one, "key", b"") for one in operations),
        "success_first_type": next((_KINDS[type(one)] for one in operations if type(one) in _KINDS), ""),
        "success_first_lease": next((one.lease for one in operations if isinstance(one, PutOp)), -1),
        "compare_len": len(request.compares),
        "success_len": len(operations),
        "failure_len": len(request.failure),
        "read_only": request.is_read_only,
    }


def _first(values: Iterable[bytes]) -> str:
    return next(filter(None, values), b"").decode("utf-8", "backslashreplace")
