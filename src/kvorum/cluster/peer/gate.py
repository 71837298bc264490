"""Keeps Raft's messages between members of one history.

A member with self-repair names its run in each request, and another one refuses that run until the two have
compared their histories. Other senders are accepted unless they are known to have another history.
Without self-repair, the gate is open unless the member's own log is in doubt (``start/history_check.py``).
"""

from collections.abc import Callable
from typing import Final, final

from kvorum.cluster.peer.headers import RUN_HEADER, parse_id
from kvorum.net.http1.types import HttpRequest
from kvorum.raft.types import Message

_MAX_RUNS: Final = 256


@final
class PeerGate:
    """The gate of one run of a member."""

    def __init__(self) -> None:
        self.run = 0
        """The number by which the other members' gates know this run, or 0 without self-repair."""
        self.ignored: Final[set[int]] = set()
        """The members to and from which messages are dropped, also on streams that are already open."""
        self.holds: Callable[[Message], bool] | None = None
        """Returns whether a received message is kept from Raft. None means that no message is."""
        self._admitted: Final[dict[int, None]] = {}

    def admits(self, request: HttpRequest) -> bool:
        """Return whether the sender of a request may reach Raft."""
        if not self.run:
            return True
        if run := request.header(RUN_HEADER.lower()):
            return self.admits_run(parse_id(run) or 0)
        return parse_id(request.header("x-server-from") or "") not in self.ignored

    def admits_run(self, run: int) -> bool:
        """Return whether a run of another member has been admitted."""
        return run in self._admitted

    def judge_run(self, run: int, *, is_admitted: bool) -> None:
        """Admit or refuse a run. The one that was judged longest ago is forgotten."""
        self._admitted.pop(run, None)
        if is_admitted:
            self._admitted[run] = None
        if len(self._admitted) > _MAX_RUNS:
            del self._admitted[next(iter(self._admitted))]
