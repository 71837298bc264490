"""Keeps Raft's messages between members of one history.

A member names its run in each request, and another one refuses that run until the two have compared their
histories. Other senders, such as etcd, are accepted unless they may have another history.
"""

from collections.abc import Callable
from typing import Final, final

from kvorum.cluster.peer.headers import RUN_HEADER, parse_id
from kvorum.net.http1.types import HttpRequest

_MAX_RUNS: Final = 256


@final
class PeerGate:
    def __init__(self) -> None:
        self.run = 0
        """The number by which the other members' gates know this run, or 0 before its checks."""
        self.ignored: Final[set[int]] = set()
        """The members to and from which messages are dropped, also on streams that are already open."""
        self.is_stranger: Callable[[HttpRequest], bool] = lambda _request: False
        """Returns whether a request cannot come from this member's cluster."""
        self._admitted: Final[dict[int, None]] = {}

    def admits(self, request: HttpRequest) -> bool:
        """Return whether the sender of a request may reach Raft."""
        if not self.run:
            return True
        if self.is_stranger(request):
            return False
        if run := request.header(RUN_HEADER.lower()):
            return self.admits_run(parse_id(run) or 0)
        return parse_id(request.header("x-server-from") or "") not in self.ignored

    def admits_run(self, run: int) -> bool:
        return run in self._admitted

    def judge_run(self, run: int, *, is_admitted: bool) -> None:
        """Admit or refuse a run. The one that was judged longest ago is forgotten."""
        self._admitted.pop(run, None)
        if is_admitted:
            self._admitted[run] = None
        if len(self._admitted) > _MAX_RUNS:
            del self._admitted[next(iter(self._admitted))]
