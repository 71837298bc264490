"""Limits the waiting puts with ``ignore_value``.

Such a put is short, but it stores the key's value again. The quota is checked before a request is proposed,
so it cannot count that value. Thousands of waiting puts could fill the disks of all members.
"""

from typing import Final, final

from kvorum.errors import ERR_REQUEST_TOO_MANY_REQUESTS
from kvorum.server.propose import Done, Propose
from kvorum.server.timed_out import TimedOutProposals, is_timeout
from kvorum.state.apply.applier import Result

_ALLOWED_BYTES: Final = 1 << 30
"""What the waiting puts may add if each keeps a value of the largest size, unless the quota is larger."""
_ALLOWED_PUTS: Final = 64
"""So many may wait, however large values may be."""


@final
class ValueKeepingPuts:
    """Counts the puts with ``ignore_value`` that this member has proposed and not yet applied."""

    def __init__(
        self, timed_out: TimedOutProposals, propose: Propose, quota_bytes: int, max_request_bytes: int
    ) -> None:
        self._propose: Final = propose
        self._quota_bytes: Final = quota_bytes
        largest_values = max(self._quota_bytes, _ALLOWED_BYTES) // max(max_request_bytes, 1)
        self._max_puts: Final = max(largest_values, _ALLOWED_PUTS)
        self._puts = 0
        self._timed_out: Final = timed_out

    def propose(self, puts: int, number: int, body: bytes, done: Done, parsed: object, user: bytes) -> None:
        """Propose a request with this many such puts, like ``Proposer``. One request always passes."""
        most = self._max_puts if puts == 1 else self._max_puts // 2  # a few transactions must not take all
        waiting = self._puts + self._timed_out.total
        if waiting and waiting + puts > most and self._quota_bytes:
            raise ERR_REQUEST_TOO_MANY_REQUESTS

        def applied(result: Result) -> None:
            nonlocal puts
            self._puts -= puts
            if is_timeout(result.error):
                self._timed_out.add(puts)
            puts = 0  # this is called again if ``done`` raises
            done(result)

        self._propose(number, body, applied, parsed, user)
        self._puts += puts
