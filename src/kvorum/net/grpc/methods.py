"""The method table, and what a request asks for."""

from dataclasses import dataclass
from typing import Final, final

from kvorum.base import limits
from kvorum.base.golang import quote
from kvorum.errors import DEADLINE_EXCEEDED, INTERNAL, INVALID_ARGUMENT
from kvorum.net.calls import Chain, Interceptors
from kvorum.net.grpc.call_counters import RpcCounters
from kvorum.net.grpc.connection import CallPlan, StreamHandler, UnaryHandler, status_block
from kvorum.net.grpc.messages import (
    ACCEPTED_ENCODINGS,
    StatusError,
    check_binary_metadata,
    check_encoding,
    is_grpc_content_type,
    parse_timeout,
    unknown_method,
)
from kvorum.net.http2 import frames
from kvorum.net.http2.frames import encode_fields
from kvorum.net.http2.requests import Request
from kvorum.net.metering import Meter
from kvorum.net.priority_calls import PRIORITY_METHODS

GRPC_KEEPALIVE_MIN_TIME_SECONDS: Final = 5.0
"""``--grpc-keepalive-min-time``: pings that follow each other faster than this count as strikes."""
GRPC_KEEPALIVE_INTERVAL_SECONDS: Final = 7200.0
"""``--grpc-keepalive-interval``: the server pings a connection that was silent for this long."""
GRPC_KEEPALIVE_TIMEOUT_SECONDS: Final = 20.0
"""``--grpc-keepalive-timeout``: longest wait for the answer to that ping."""


@dataclass(frozen=True, slots=True)
class GrpcOptions:
    """Options from flags. Times are in seconds; zero or less turns a keepalive off, as in etcd.

    ``max_message_bytes`` is the largest request message (etcd: ``--max-request-bytes`` + 512 KiB). It must be
    at least the size of a frame.
    """

    max_message_bytes: int = limits.MAX_REQUEST_BYTES + limits.GRPC_OVERHEAD_BYTES
    max_concurrent_streams: int = 2**32 - 1
    """0 means no limit, as in grpc-go."""
    keepalive_min_time: float = GRPC_KEEPALIVE_MIN_TIME_SECONDS
    keepalive_interval: float = GRPC_KEEPALIVE_INTERVAL_SECONDS
    keepalive_timeout: float = GRPC_KEEPALIVE_TIMEOUT_SECONDS

    def __post_init__(self) -> None:
        if self.max_message_bytes < frames.DEFAULT_MAX_FRAME_SIZE:
            raise ValueError(f"max_message_bytes is below {frames.DEFAULT_MAX_FRAME_SIZE}")
        if self.max_concurrent_streams < 0:
            raise ValueError("max_concurrent_streams is negative")


@final
class MethodTable:
    """Handlers and their interceptors, by path."""

    def __init__(self, call_counters: RpcCounters) -> None:
        self._call_counters = call_counters
        self._unary: dict[str, UnaryHandler] = {}
        self._streams: dict[str, StreamHandler] = {}
        self._chains: dict[str, Chain] = {}
        self._interceptors = Interceptors(Meter(), ())
        self.services: set[str] = set()

    def intercept(self, interceptors: Interceptors) -> None:
        """Set the interceptors of all methods, present and future. Call this before the first request."""
        self._interceptors = interceptors
        self._chains = {path: interceptors.of_method(path, path in self._streams) for path in self._chains}

    def add(self, path: str, unary: UnaryHandler | None, stream: StreamHandler | None, kind: str) -> None:
        service, slash, method = path.removeprefix("/").rpartition("/")
        assert path.startswith("/"), path
        assert slash, path
        assert method, path
        assert path not in self._chains, f"{path} twice"
        self._call_counters.method(path, kind)
        self._chains[path] = self._interceptors.of_method(path, stream is not None)
        if unary is not None:
            self._unary[path] = unary
        if stream is not None:
            self._streams[path] = stream
        self.services.add(service)

    @property
    def paths(self) -> list[str]:
        """All methods, sorted."""
        return sorted(self._chains)

    def plan(self, request: Request) -> CallPlan:
        """Return what a request header section asks for. Without a handler, the plan contains a refusal."""
        plan = CallPlan()
        try:
            self._fill(plan, request)
        except StatusError as error:
            plan.refusal_code = error.code
            plan.refusal = status_block(error.code, error.message, True, error.http_status)
            if plan.encoding not in ACCEPTED_ENCODINGS:
                plan.refusal += encode_fields([("grpc-accept-encoding", "gzip")])
        return plan

    def _fill(self, plan: CallPlan, request: Request) -> None:
        """Fill in a plan. The order of the checks is grpc-go's (``operateHeaders``).

        Raises:
            StatusError: the request is invalid, or has no handler.
        """
        content_type = ""
        hosts = 0
        timeout = ""
        version = "unknown"
        binary: list[tuple[str, str]] = []
        for name, value in request.fields:
            if name == "content-type":
                content_type = value
            elif name == "grpc-timeout":
                timeout = value
            elif name == "grpc-encoding":
                plan.encoding = value
            elif name == "host":
                hosts += 1
            elif name == "client-api-version" and version == "unknown":
                version = value
            elif name == "origin":
                plan.origin = value
            elif name.endswith("-bin"):
                binary.append((name, value))
        _check_http(request, content_type, hosts)
        if timeout:
            plan.timeout = parse_timeout(timeout)
        for name, value in binary:
            check_binary_metadata(name, value)
        if request.method != "POST":
            said = f"Received a HEADERS frame with :method {quote(request.method)} which should be POST"
            raise StatusError(INTERNAL, said, 405)
        if plan.timeout <= 0:
            raise StatusError(DEADLINE_EXCEEDED, "context deadline exceeded")
        check_encoding(plan.encoding)
        plan.unary_handler = self._unary.get(request.path)
        if plan.unary_handler is None:
            plan.stream_handler = self._streams.get(request.path)
            if plan.stream_handler is None:
                raise unknown_method(request.path, self.services)
        plan.chain = self._chains[request.path]
        plan.has_priority = request.path in PRIORITY_METHODS
        plan.counters = self._call_counters.methods[request.path]
        plan.client = self._call_counters.client(version)


def _check_http(request: Request, content_type: str, hosts: int) -> None:
    """Check that this is a gRPC request. Raises StatusError with the fitting HTTP status."""
    if hosts > 1:
        authorities = int(request.authority is not None)
        raise StatusError(
            INTERNAL,
            f"num values of :authority: {authorities}, num values of host: {hosts}, "
            "both must only have 1 value as per HTTP/2 spec",
            400,
        )
    if not is_grpc_content_type(content_type):
        quoted = quote(content_type)
        raise StatusError(INVALID_ARGUMENT, f"invalid gRPC request content-type {quoted}", 415)
