"""Counters of calls. They cost little per call, and are read when the metrics are scraped.

The counters are plain ints on the event loop's thread, without locks. Other modules turn them into the
metrics of ``/metrics`` (``tests/facts/metrics.csv``: ``grpc_server_*``, ``etcd_network_client_grpc_*``).
"""

import time
from collections.abc import Callable
from typing import Final, final

from kvorum.errors import CODE_NAMES

CLIENT_VERSION_LABELS: Final = 32
"""Versions of the API with a metrics label of their own. Clients choose the text; all further ones share one
label (etcd: no bound)."""

UNARY: Final = "unary"
BIDI_STREAM: Final = "bidi_stream"

_LONGEST_VERSION: Final = 64
"""Characters of a client's version with its own label. Each answer of ``/metrics`` repeats the labels."""


@final
class MethodCounters:
    """The counters of one method.

    ``handled`` is by status code. ``kind`` is the ``grpc_type`` label of go-grpc-prometheus.
    """

    __slots__ = ("handled", "kind", "method", "received", "sent", "service", "started")

    def __init__(self, path: str, kind: str) -> None:
        service, _, method = path.removeprefix("/").rpartition("/")
        self.service: Final = service
        self.method: Final = method
        self.kind: Final = kind
        self.started = 0
        self.handled: Final = [0] * len(CODE_NAMES)
        self.received = 0
        self.sent = 0

    @property
    def messages_received(self) -> int:
        """Messages received from clients. A unary call has one message, so ``started`` counts them."""
        return self.started if self.kind == UNARY else self.received

    @property
    def messages_sent(self) -> int:
        """Messages sent to clients. A unary call that succeeded has sent one."""
        return self.handled[0] if self.kind == UNARY else self.sent


@final
class ClientCounters:
    """Calls of clients that name the same version of the API."""

    __slots__ = ("stream", "unary")

    def __init__(self) -> None:
        self.unary = 0
        self.stream = 0


@final
class RpcCounters:
    """The counters of all methods, and those that belong to no method.

    ``received_bytes`` and ``sent_bytes`` count messages as etcd's codec does, without framing. ``failed``
    counts, by status code, the calls that never reached a handler. ``connections`` counts all connections
    since the start. ``clients`` has a counter for each version of the API that clients name.
    """

    __slots__ = ("clients", "clock", "connections", "failed", "methods", "received_bytes", "sent_bytes")

    def __init__(self) -> None:
        self.methods: Final[dict[str, MethodCounters]] = {}
        self.received_bytes = 0
        self.sent_bytes = 0
        self.connections = 0
        self.clients: Final[dict[str, ClientCounters]] = {}
        self.clock: Callable[[], float] = time.monotonic
        self.failed: Final = [0] * len(CODE_NAMES)

    def client(self, version: str) -> ClientCounters:
        """Return the counters for a version. Clients can name any version, so long and late ones share."""
        is_full = len(self.clients) >= CLIENT_VERSION_LABELS
        if version not in self.clients and (is_full or len(version) > _LONGEST_VERSION):
            version = "others"
        return self.clients.setdefault(version, ClientCounters())

    def method(self, path: str, kind: str) -> MethodCounters:
        """Return the counters of a method.

        They are created when the method is registered, so that the metrics show zeros from the start.
        """
        counters = self.methods.get(path)
        if counters is None:
            counters = self.methods[path] = MethodCounters(path, kind)
        return counters
