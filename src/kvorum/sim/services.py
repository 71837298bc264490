"""The client API of a simulated member: its real services (``api/v3``), called without a connection.

A call carries the request's bytes and metadata, and returns the response's bytes or an error. Only unary
calls are served here. Watches use the hub directly.
"""

from collections.abc import Callable, Hashable
from typing import Final, cast, final

from kvorum.api.gate import Gate
from kvorum.api.v3.interceptors.request_checks import RequestChecks
from kvorum.base import limits
from kvorum.base.pieces import Piece, joined
from kvorum.cluster.request_ids import RequestIdGenerator
from kvorum.errors import INTERNAL, EtcdError
from kvorum.features.locks import feature as locks
from kvorum.member.serving.v3_api import install_administration, install_data, v3_api
from kvorum.net.calls import Interceptors
from kvorum.net.grpc.call_counters import BIDI_STREAM, UNARY, RpcCounters
from kvorum.net.grpc.connection import (
    CANCELLED,
    RUNNING,
    CallConnection,
    StreamHandler,
    UnaryHandler,
)
from kvorum.net.grpc.methods import MethodTable
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http2.control_frames import ConnectionControl
from kvorum.net.http2.requests import NO_CONTENT_LENGTH, Request
from kvorum.net.http2.streams import ResponseTemplate
from kvorum.net.metering import Meter
from kvorum.proto.wire import read_varint
from kvorum.runtime.callbacks import ERR_CALLBACK_FAILED
from kvorum.server.node import Node
from kvorum.server.passwords import PasswordHasher
from kvorum.sim.parts import InjectedMemoryError
from kvorum.telemetry.logging import Logger

type Answer = Callable[[str, bytes], None]
"""Called with an error's text, or with an empty text and the response."""


def new_connection() -> CallConnection:
    """Return the connection of a simulated client, which is never congested."""
    connection = CallConnection(RpcCounters(), 0, 0)
    connection.peer = "sim"
    connection.engine = ConnectionControl(ResponseTemplate(b"", b"", b""), 0.0, 0.0)
    return connection


@final
class ObservedIds(RequestIdGenerator):
    """A member's request IDs. ``given`` is called with each ID that belongs to a client's operation."""

    def __init__(self, random_start: int, given: Callable[[int, int], None]) -> None:
        super().__init__(random_start)
        self._given: Final = given
        self.operation = 0
        """The number of the operation that the member handles right now, or 0."""

    def next_varint(self) -> bytes:
        request_id = super().next_varint()
        if self.operation:
            self._given(read_varint(request_id, 0)[0], self.operation)
        return request_id


@final
class Call(UnaryCall):
    """A unary call that passes its response to a simulated client: one, or none after a cancellation."""

    ids: ObservedIds

    def __init__(
        self, method: str, token: str, connection: CallConnection, answer: Answer, operation: int = 0
    ) -> None:
        """``operation`` is the number of the request in the oracle, or 0 for an unchecked request."""
        fields = [("content-type", "application/grpc"), *([("authorization", token)] if token else [])]
        super().__init__(1, Request("POST", "http", method, None, fields, NO_CONTENT_LENGTH), 0, connection)
        self.phase = RUNNING
        self.operation: Final = operation
        self._answer: Answer | None = answer

    def reply(self, message: bytes) -> None:
        answer, self._answer = self._answer, None
        if answer is not None:
            answer("", message)

    def reply_in_pieces(self, pieces: list[Piece]) -> None:
        self.reply(joined(pieces))

    def fail(self, code: int, message: str) -> None:
        answer, self._answer = self._answer, None
        if answer is not None:
            answer(message, b"")

    def run_deferred(self, work: Callable[[], None]) -> None:
        """Run the work that a service deferred.

        An EtcdError or a lack of memory becomes the response; other errors end the run.
        """
        if self._answer is not None:
            self.ids.operation = self.operation
            try:
                work()
            except EtcdError as error:
                self.fail(error.code, error.message)
            except InjectedMemoryError:
                self.fail(INTERNAL, ERR_CALLBACK_FAILED.message)
            finally:
                self.ids.operation = 0

    def cancel(self) -> None:
        if self._answer is not None:
            self._answer = None
            self.phase = CANCELLED
            if self.on_cancel is not None:
                self.on_cancel()


@final
class PlainPasswords:
    """Passwords that are stored as they are (``server/passwords.py`` without bcrypt)."""

    async def hashed(self, password: bytes, _connection: Hashable) -> bytes:
        return password

    async def match(self, password: bytes, hashed: bytes, _connection: Hashable) -> bool:
        return password == hashed


@final
class SimulatedApi:
    """The methods of one run of a member, by path."""

    def __init__(self, node: Node, ids: ObservedIds, log: Logger) -> None:
        self._ids: Final = ids
        gate = Gate(node.auth, node.position, node.cluster, node.lessor, node.timers, log)
        self._methods: Final = MethodTable(RpcCounters())
        self._methods.intercept(Interceptors(Meter(), [RequestChecks(node.position, node.cluster, gate)]))
        api = v3_api(node, gate)
        install_data(self, node, api, limits.MAX_TXN_OPS)
        locks.install_services(self, node, api, limits.MAX_TXN_OPS)
        install_administration(self, node, api, cast("PasswordHasher", PlainPasswords()), log)
        self._streams: Final = api.streams

    def unary(self, path: str, handler: UnaryHandler) -> None:
        self._methods.add(path, handler, None, UNARY)

    def stream(self, path: str, handler: StreamHandler, kind: str = BIDI_STREAM) -> None:
        """Ignore a streaming method."""

    def call(self, call: Call, body: bytes) -> None:
        call.ids, call.message = self._ids, body
        plan = call.request.plan = self._methods.plan(call.request)

        def run() -> None:
            assert plan.unary_handler is not None, call.method
            if all(interceptor.begin(call, body) for interceptor in plan.chain.all):
                plan.unary_handler(call, body)

        call.run_deferred(run)

    def stop(self) -> None:
        """End all long-lived streams, because the member stops."""
        self._streams.stop()
