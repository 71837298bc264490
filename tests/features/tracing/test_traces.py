"""Traces for OpenTelemetry: a collector gets the same spans from Kvorum as from etcd 3.7."""

import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from queue import Queue
from typing import Final, NamedTuple, cast

import grpc
import pytest
from google.protobuf.message import Message
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
    ExportTraceServiceResponse,
)
from opentelemetry.proto.trace.v1.trace_pb2 import Span
from opentelemetry.sdk.trace import TracerProvider

from kvorum.client import Client
from kvorum.config.settings import Config
from kvorum.features.tracing.feature import TRACE_TEXT_CHARACTERS, install
from kvorum.proto import rpc_pb2 as pb
from kvorum.runtime.services import Services
from tests.conftest import StartMember
from tests.support import process
from tests.support.client import refusal_of_malformed_put
from tests.support.process import Member, Program

_TRACE: Final = "0af7651916cd43dd8448eb211c80319c"
TRACED: Final = (("traceparent", f"00-{_TRACE}-b7ad6b7169203331-01"),)
NOT_TRACED: Final = (("traceparent", f"00-{_TRACE}-b7ad6b7169203331-00"),)

_PUT: Final = pb.RequestOp(request_put=pb.PutRequest(key=b"in txn", lease=0))
_GET: Final = pb.RequestOp(request_range=pb.RangeRequest(key=b"k"))
CALLS: Final[tuple[tuple[str, Message], ...]] = (
    ("KV/Put", pb.PutRequest(key=b"k", value=b"v")),
    ("KV/Put", pb.PutRequest(key=b"k", lease=404)),
    ("KV/Range", pb.RangeRequest(key=b"k", range_end=b"l", limit=3, keys_only=True)),
    ("KV/Txn", pb.TxnRequest(compare=[pb.Compare(key=b"compared")], success=[_GET, _PUT], failure=[_GET])),
    ("KV/Txn", pb.TxnRequest(success=[_GET])),
    ("KV/DeleteRange", pb.DeleteRangeRequest(key=b"k", range_end=b"l")),
    ("KV/Compact", pb.CompactionRequest(revision=2, physical=True)),
    ("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=5, TTL=100)),
    ("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=5)),
    ("Cluster/MemberList", pb.MemberListRequest(linearizable=True)),
    ("Maintenance/Downgrade", pb.DowngradeRequest(version="x")),
)


class Seen(NamedTuple):
    """The parts of a span that are equal for both programs."""

    name: str
    kind: int
    status: int
    parent: str
    attributes: dict[str, str]


class Collector:
    """Receives spans over OTLP."""

    def __init__(self) -> None:
        self._requests: Final[Queue[ExportTraceServiceRequest]] = Queue()
        self._server: Final = grpc.server(ThreadPoolExecutor(1))
        handler = grpc.unary_unary_rpc_method_handler(
            self._export, ExportTraceServiceRequest.FromString, ExportTraceServiceResponse.SerializeToString
        )
        service = "opentelemetry.proto.collector.trace.v1.TraceService"
        self._server.add_generic_rpc_handlers(
            (grpc.method_handlers_generic_handler(service, {"Export": handler}),)
        )
        self.address: Final = f"127.0.0.1:{self._server.add_insecure_port('127.0.0.1:0')}"
        self._server.start()

    def _export(self, request: ExportTraceServiceRequest, _: object) -> ExportTraceServiceResponse:
        self._requests.put(request)
        return ExportTraceServiceResponse()

    def close(self) -> None:
        self._server.stop(None).wait()

    def raw_spans(self) -> list[Span]:
        """Return the received spans."""
        spans: list[Span] = []
        while not self._requests.empty():
            for resource in self._requests.get().resource_spans:
                names = {entry.key: entry.value.string_value for entry in resource.resource.attributes}
                assert names == {"service.name": "tested", "service.instance.id": "one"}
                spans += (span for scope in resource.scope_spans for span in scope.spans)
        return spans

    def spans(self) -> list[Seen]:
        """Return the comparable parts of the received spans, sorted."""
        spans = self.raw_spans()
        names_by_id = {span.span_id: span.name for span in spans}
        seen = (
            Seen(
                span.name,
                span.kind,
                span.status.code,
                names_by_id.get(span.parent_span_id, span.parent_span_id.hex()),
                {
                    entry.key: str(entry.value)
                    for entry in sorted(span.attributes, key=lambda entry: entry.key)
                    if entry.key != "server.port"
                },
            )
            for span in spans
        )
        return sorted(seen, key=str)


@pytest.fixture
def collector() -> Iterator[Collector]:
    collector = Collector()
    yield collector
    collector.close()


def start_traced(start: StartMember, program: Program, collector: Collector, rate: int) -> Member:
    return start(
        program,
        flags=(
            "--enable-distributed-tracing",
            f"--distributed-tracing-address={collector.address}",
            "--distributed-tracing-service-name=tested",
            "--distributed-tracing-instance-id=one",
            f"--distributed-tracing-sampling-rate={rate}",
        ),
    )


def call(member: Member, path: str, request: Message, metadata: tuple[tuple[str, str], ...] = ()) -> None:
    with grpc.insecure_channel(member.endpoint) as channel:
        method = channel.unary_unary(f"/etcdserverpb.{path}")
        try:
            method(request.SerializeToString(), metadata=metadata, wait_for_ready=True, timeout=10)
        except grpc.RpcError:
            pass  # failed calls are traced, too


@pytest.mark.long
def test_the_spans_are_etcds(start_member: StartMember, collector: Collector) -> None:
    seen = []
    for program in (process.etcd37(), process.kvorum()):
        member = start_traced(start_member, program, collector, rate=0)
        for path, request in CALLS:
            call(member, path, request, TRACED)
            call(member, path, request, NOT_TRACED)
            call(member, path, request)
        member.stop()  # it sends the last spans
        seen.append(collector.spans())
    theirs, ours = seen
    assert len(theirs) > len(CALLS)
    assert ours == theirs


def test_a_rate_traces_calls_of_clients_without_a_trace(
    start_member: StartMember, collector: Collector
) -> None:
    member = start_traced(start_member, process.kvorum(), collector, rate=1_000_000)
    call(member, "KV/Put", pb.PutRequest(key=b"\xff" + b"k" * 10_000))
    member.stop()
    outer, inner = collector.spans()
    assert (outer.name, outer.parent, inner.name, inner.parent) == (
        "etcdserverpb.KV/Put",
        "",
        "put",
        outer.name,
    )
    assert inner.attributes["key"].count("k") == TRACE_TEXT_CHARACTERS - len(r"\xff")


def test_the_members_span_belongs_to_that_of_kvorums_client(
    start_member: StartMember, collector: Collector
) -> None:
    member = start_traced(start_member, process.kvorum(), collector, rate=0)
    tracer = TracerProvider().get_tracer("test")
    with Client(member.endpoint, tracer=tracer) as client, tracer.start_as_current_span("work") as work:
        client.put("traced", "")
    member.stop()
    traces = {int.from_bytes(span.trace_id, "big") for span in collector.raw_spans()}
    assert traces == {work.get_span_context().trace_id}


def test_a_malformed_request_is_answered_and_traced(start_member: StartMember, collector: Collector) -> None:
    member = start_traced(start_member, process.kvorum(), collector, rate=0)
    assert refusal_of_malformed_put(member.endpoint, TRACED) == grpc.StatusCode.INTERNAL
    member.stop()
    assert [span.name for span in collector.spans()] == ["etcdserverpb.KV/Put"]


def test_missing_packages_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "opentelemetry.sdk.trace", None)
    with pytest.raises(ImportError, match=r'needs more packages: pip install "\.\[tracing\]"'):
        install(cast(Config, None), cast(Services, None))  # it fails before it looks at them
