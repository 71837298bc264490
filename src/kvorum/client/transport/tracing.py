"""OpenTelemetry spans for the calls of a client."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final, final

from kvorum.errors import GRPC_NAMES, OK, EtcdError
from kvorum.net.http2.frames import encode_fields

if TYPE_CHECKING:
    from opentelemetry.trace import Span
    from opentelemetry.trace import Tracer as Tracer
else:  # so that signatures can be inspected without OpenTelemetry
    type Span = Any
    type Tracer = Any


@final
class CallTracing:
    """Creates a span for each call, and tells the member the trace that the call belongs to."""

    def __init__(self, tracer: Tracer) -> None:
        from opentelemetry import propagate, trace  # noqa: PLC0415 - a program with a tracer has them

        self._tracer: Final = tracer
        self._kind: Final = trace.SpanKind.CLIENT
        self._inject: Final = propagate.inject

    @contextmanager
    def call(self, path: str) -> Iterator[bytes]:
        """Record one call. Yields the header fields that name its trace."""
        name = path.removeprefix("/")
        attributes = {"rpc.system.name": "grpc", "rpc.method": name}
        with self._tracer.start_as_current_span(name, kind=self._kind, attributes=attributes) as span:
            fields: dict[str, str] = {}
            self._inject(fields)
            try:
                yield encode_fields([*fields.items()])
            except EtcdError as error:
                _set_status(span, error.code)
                raise
            _set_status(span, OK)


def _set_status(span: Span, code: int) -> None:
    span.set_attribute("rpc.response.status_code", GRPC_NAMES.get(code, str(code)))
