"""Streams that stay open, such as watches and keepalives, and the reasons for the member to end them.

The member ends a stream when it loses the leader, if the client requires one ("hasleader" in the metadata),
and when it stops. The stream ends with UNAVAILABLE, so that the client continues at another member. A member
whose disk hangs cannot follow its leader, so it counts as a member without one. Source: etcd
``server/etcdserver/api/v3rpc/interceptor.go`` (monitorLeader).
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final, Protocol, final

from kvorum.api.gate import DATA_METHODS
from kvorum.errors import ERR_NO_LEADER, ERR_STOPPED, EtcdError
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.runtime.tasks import lanes
from kvorum.runtime.timers import Timers
from kvorum.server.integrity import Integrity

MAX_NO_LEADER_ELECTIONS: Final = 3
"""Election timeouts without a leader after which streams that require a leader end (etcd:
``maxNoLeaderCnt``)."""

LEADER_METADATA: Final = "hasleader"
LEADER_REQUIRED: Final = "true"


class _Position(Protocol):
    """The fields of ``MemberPosition`` on which streams depend."""

    leader: int

    @property
    def integrity(self) -> Integrity:
        """What the member may do with its data."""


@final
class LongLivedStreams:
    def __init__(
        self,
        position: _Position,
        timers: Timers,
        election_seconds: float,
        stalled_seconds: Callable[[], float],
    ) -> None:
        self._position: Final = position
        self._timers: Final = timers
        self._election_seconds: Final = election_seconds
        self._stalled_seconds: Final = stalled_seconds
        self._open: Final[dict[StreamCall, bool]] = {}
        """By call: whether its client requires a leader."""
        self._check_scheduled = False
        self._elections_without_leader = 0
        self._stopped = False
        self._when_stopped: Final[list[Callable[[], None]]] = []
        self.before_stop: Callable[[], None] = lambda: None
        """Writes the last responses of watches."""

    def when_stopped(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` when the member stops. For long unary calls."""
        self._when_stopped.append(callback)

    @contextmanager
    def track(self, call: StreamCall) -> Iterator[None]:
        """Track a call while the ``with`` block runs. Raises as ``add``."""
        self.add(call)
        try:
            yield
        finally:
            self.remove(call)

    def add(self, call: StreamCall) -> None:
        """Track a call until ``remove``.

        Raises:
            EtcdError: ERR_NO_LEADER, ERR_STOPPED, or the data has turned out wrong since the call's checks.
        """
        if self._stopped:
            raise ERR_STOPPED
        if not self._position.integrity.may_read and call.method.startswith(DATA_METHODS):
            raise self._position.integrity.refusal()
        needs_leader = requires_leader(call)
        if needs_leader:
            if not self._position.leader or self._disk_hangs():
                raise ERR_NO_LEADER
            self._schedule_leader_check()
        self._open[call] = needs_leader

    def remove(self, call: StreamCall) -> None:
        del self._open[call]

    def stop(self) -> None:
        self._stopped = True
        self.before_stop()
        for call in list(self._open):
            call.close(ERR_STOPPED.code, ERR_STOPPED.message)
        for callback in self._when_stopped:
            callback()

    def end(self, is_affected: Callable[[StreamCall], bool], error: EtcdError) -> None:
        for call in list(self._open):
            if is_affected(call):
                call.close(error.code, error.message)

    def _disk_hangs(self) -> bool:
        return self._stalled_seconds() >= MAX_NO_LEADER_ELECTIONS * self._election_seconds

    def _schedule_leader_check(self) -> None:
        if not self._check_scheduled:
            self._check_scheduled = True
            self._timers.call_later(self._election_seconds, self._check_leader)

    def _check_leader(self) -> None:
        """End streams that require a leader after several election timeouts without one.

        Runs once in an election timeout while such streams are open. It waits that long because reconnecting
        is expensive.
        """
        self._check_scheduled = False
        self._elections_without_leader = 0 if self._position.leader else self._elections_without_leader + 1
        calls = [call for call, needs_leader in self._open.items() if needs_leader]
        if self._elections_without_leader >= MAX_NO_LEADER_ELECTIONS or self._disk_hangs():
            for call in calls:
                lanes().requests.submit(self, partial(call.close, ERR_NO_LEADER.code, ERR_NO_LEADER.message))
            self._elections_without_leader = 0
        elif calls and not self._stopped:
            self._schedule_leader_check()


def requires_leader(call: UnaryCall | StreamCall) -> bool:
    for name, value in call.request.fields:
        if name == LEADER_METADATA:
            return value == LEADER_REQUIRED
    return False
