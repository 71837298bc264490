"""Tickets, with which a write of a page runs at most once.

A browser sends a request again if a reused connection ends before the answer. The page cannot prevent or see
that. So it gets a ticket before each write, which only this process accepts, and only once.
"""

import secrets
from typing import Final, final

from kvorum.console import limits
from kvorum.console.calls import ConsoleError


@final
class WriteTickets:
    """The unused tickets, oldest first."""

    def __init__(self) -> None:
        self._unused: Final[dict[str, None]] = {}

    def issue(self) -> str:
        if len(self._unused) == limits.TICKETS:
            del self._unused[next(iter(self._unused))]
        ticket = secrets.token_urlsafe()
        self._unused[ticket] = None
        return ticket

    def use(self, ticket: str) -> None:
        """Remove a ticket. Raises ConsoleError if it is unknown, because its write may have run."""
        if ticket not in self._unused:
            raise ConsoleError("uncertain", "the call was sent twice, or has reached another console")
        del self._unused[ticket]
