"""The interceptor that measures ranges and read-only transactions (``server/observe/durations.py``)."""

from collections.abc import Callable
from typing import ClassVar, Final, final

from kvorum.api.v3.kv_requests import RANGE, TXN
from kvorum.errors import OK, OUT_OF_RANGE, PERMISSION_DENIED
from kvorum.net.calls import CallRecord, Interceptor
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.server.observe.durations import RangeTimes
from kvorum.state.apply.operations import RangeOp, TxnOp


@final
class ReadTimes(Interceptor):
    """Adds a small read to the group that ``RangeTimes.run`` measures. A long one is measured alone."""

    sees_every_end: ClassVar[bool] = True

    def __init__(self, times: RangeTimes, clock: Callable[[], float]) -> None:
        self._times: Final = times
        self._clock: Final = clock

    def for_method(self, path: str, is_stream: bool) -> Interceptor | None:
        return self if path in (RANGE, TXN) else None

    def end(self, call: CallRecord) -> None:
        """Count a read. A range fails if the store or the permissions for its keys refuse it."""
        assert isinstance(call, UnaryCall)
        request, times = call.parsed, self._times
        if call.code != OK:
            if isinstance(request, RangeOp) and call.code in (OUT_OF_RANGE, PERMISSION_DENIED):
                times.observe(0.0, call.started, success="false")
        elif isinstance(request, RangeOp):
            if call.steps_began:
                times.observe(self._clock() - call.steps_began, call.started)
            else:
                times.answered += 1
                times.arrivals += call.started
        elif isinstance(request, TxnOp) and request.is_read_only:
            if call.steps_began:
                times.requests.observe(("true", "ReadonlyTxn"), self._clock() - call.started)
            else:
                times.txns += 1
                times.txn_arrivals += call.started
