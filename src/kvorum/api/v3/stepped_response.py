"""Answers computed in steps, because they may read very many keys (``server/reads/long_reads.py``)."""

from collections.abc import Callable, Sequence
from typing import Final, final

from kvorum.base.pieces import Piece
from kvorum.base.steps import Steps
from kvorum.errors import EtcdError
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.server.reads.long_reads import LongReads
from kvorum.server.reads.spool import NoRoomYetError
from kvorum.state.apply.range import StoreReplacedError

type Pieces = Sequence[Piece]


@final
class SteppedResponse:
    """Computes the answer to a call in steps, and sends it.

    Args:
        call: the call. If it is cancelled, no further step runs.
        begin: starts the steps, on the current state of the store. They return the revision for the header,
            and the pieces of the response after it. May raise EtcdError.
        reply: sends the answer.
        reads: runs the steps.
        request_bytes: the size of the request, which ``begin`` keeps.

    The first step waits until the client has read its earlier answers. So a client that doesn't read makes
    the member hold one large answer for each connection, not one for each call.
    """

    __slots__ = ("_begin", "_call", "_done", "_lacks_room", "_reads", "_reply", "_steps", "request_bytes")

    def __init__(
        self,
        call: UnaryCall,
        begin: Callable[[], Steps[tuple[int, Pieces]]],
        reply: Callable[[UnaryCall, int, Pieces], None],
        reads: LongReads,
        request_bytes: int = 0,
    ) -> None:
        self.request_bytes: Final = request_bytes
        self._call: Final = call
        self._begin: Final = begin
        self._reply: Final = reply
        self._reads: Final = reads
        self._steps: Steps[tuple[int, Pieces]] | None = None
        self._done = self._lacks_room = False

    @property
    def client(self) -> object:
        return self._call.connection

    def step(self) -> bool:
        """Run one step. Returns True if the call is answered or cancelled, or must wait."""
        if self._steps is None and self._call.is_congested:
            self._call.on_cancel = None
            self._call.when_writable(self.start, self.request_bytes)
            return True
        self._done, self._lacks_room = True, False
        self._call.run_deferred(self._next)
        if self._done and not self._lacks_room:
            self._call.on_cancel = None  # a cycle
            self.restart()
        return self._done

    def start(self) -> None:
        self._call.on_cancel = self._cancel
        self._reads.start(self)

    def _cancel(self) -> None:
        self._reads.cancel(self)

    def _next(self) -> None:
        try:
            if self._steps is None:
                self._steps = self._begin()
            next(self._steps)
        except StopIteration as end:
            self._reply(self._call, *end.value)
        except NoRoomYetError as error:
            self._lacks_room = True
            self._reads.wait_for_room(self, error.may_retry)
        except StoreReplacedError:
            self.restart()
            self._done = False
        else:
            self._done = False

    def restart(self) -> None:
        """Drop the partial result. The next step starts again."""
        steps, self._steps = self._steps, None
        if steps is not None:
            steps.close()

    def refuse(self, error: EtcdError) -> None:
        self._call.on_cancel = None
        self.restart()
        self._call.fail(error.code, error.message)
