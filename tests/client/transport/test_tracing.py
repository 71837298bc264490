"""Spans for the calls of a client."""

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from kvorum.client import Client, EtcdError


def test_each_call_is_a_span_of_the_callers_trace(client: Client) -> None:
    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    tracer = provider.get_tracer("test")
    endpoint = client.members.list()[0].client_urls[0]
    with Client(endpoint, tracer=tracer) as traced, tracer.start_as_current_span("work"):
        traced.put("traced", "1")
        with pytest.raises(EtcdError):
            traced.get("traced", revision=1 << 60)
    put, get, work = exporter.get_finished_spans()
    assert [span.name for span in (put, get)] == ["etcdserverpb.KV/Put", "etcdserverpb.KV/Range"]
    assert put.attributes is not None
    assert put.attributes["rpc.response.status_code"] == "OK"
    assert get.attributes is not None
    assert get.attributes["rpc.response.status_code"] == "OUT_OF_RANGE"
    assert not get.status.is_ok
    assert put.parent == work.context
