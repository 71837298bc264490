"""What the services of the v3 API share."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import final

from kvorum.api.gate import DATA_METHODS, Gate
from kvorum.api.v3.blocking_calls import BlockingCalls
from kvorum.api.v3.long_lived_streams import LongLivedStreams
from kvorum.api.v3.service import Responder, Writes
from kvorum.errors import DATA_LOSS, ERR_USER_EMPTY, UNAVAILABLE, EtcdError
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.server.integrity import WRONG_DATA


@final
@dataclass(frozen=True)
class V3Api:
    """Stop ``streams`` with the member."""

    gate: Gate
    responder: Responder
    writes: Writes
    streams: LongLivedStreams
    blocking_calls: BlockingCalls

    def __post_init__(self) -> None:
        self.streams.when_stopped(self.blocking_calls.stop)
        self.gate.when_narrowed(self._end_calls_for_v2)

    def end_calls_for_data(self) -> None:
        """End the open watches and the waits for locks, because the member's data has turned out wrong."""
        self._end_calls(lambda call: call.method.startswith(DATA_METHODS), EtcdError(DATA_LOSS, WRONG_DATA))

    def _end_calls_for_v2(self) -> None:
        """End the calls that v2's authentication now keeps out. A client with a password then resumes."""
        refusal = self.gate.v2_refusal
        if refusal is not None:
            self._end_calls(
                lambda call: refusal(call) is not None, EtcdError(UNAVAILABLE, ERR_USER_EMPTY.message)
            )

    def _end_calls(self, is_affected: Callable[[UnaryCall | StreamCall], bool], error: EtcdError) -> None:
        self.streams.end(is_affected, error)
        self.blocking_calls.end(is_affected, error)
