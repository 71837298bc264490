"""Reserves room for the large response of a write, which cannot be refused once it is in the log."""

from collections.abc import Callable
from functools import partial
from typing import Final, final

from kvorum.api.v3.stepped_response import SteppedResponse
from kvorum.base.pieces import Piece
from kvorum.base.steps import Steps
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.server.proposals import Done, ProposeWrite
from kvorum.server.reads.reader import Reader
from kvorum.server.reads.spool import NoRoomYetError
from kvorum.state.apply.applier import Result


@final
class Reservation:
    """Space for the response to a write, from its proposal until its result."""

    def __init__(self, call: UnaryCall, reader: Reader, size: int, through: ProposeWrite) -> None:
        self._call: Final = call
        self._spool: Final = reader.spool
        self._reads: Final = reader.long_reads
        self._size = size
        self._through: Final = through

    def propose(self, number: int, body: bytes, done: Done, parsed: object, user: bytes) -> None:
        """Propose the write when its response has room. If the call ends first, it is never proposed."""
        attempt = partial(self._propose_now, number, body, done, parsed, user)
        try:
            attempt()
        except NoRoomYetError:
            # It waits among the reads. No reply follows its step, because ``done`` answers the call.
            begin = partial(_as_step, attempt)
            SteppedResponse(self._call, begin, lambda *_: None, self._reads, len(body)).start()

    def _propose_now(self, number: int, body: bytes, done: Done, parsed: object, user: bytes) -> None:
        self._spool.reserve(self._size)
        try:
            self._through(number, body, partial(self._ended, done), parsed, user)
        except BaseException:
            self._spool.unreserve(self._size)
            raise

    def _ended(self, done: Done, result: Result) -> None:
        self._spool.unreserve(self._size)
        self._size = 0  # this is called again if ``done`` raises
        done(result)


def _as_step(work: Callable[[], None]) -> Steps[tuple[int, list[Piece]]]:
    work()
    yield from ()
    return 0, []
