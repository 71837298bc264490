"""Warnings about calls that look right and do nothing, or wait forever.

They are no errors, because each has a rare use that is correct. Each is logged once for a client. Unlike
those of ``mistakes.py``, they arise in the event loop or the garbage collector, far from the program's line.
"""

import asyncio
import logging
import sys
import weakref
from typing import TYPE_CHECKING, Final, final

from kvorum.client.portal import TAKING_THREAD

if TYPE_CHECKING:
    from kvorum.client.asynchronous import AsyncClient
    from kvorum.client.transport.session import ClientSession

_LOGGER: Final = logging.getLogger(__name__)
_LOGGED: Final["weakref.WeakKeyDictionary[ClientSession, set[str]]"] = weakref.WeakKeyDictionary()


def log_once(client: "AsyncClient", text: str, *arguments: object) -> None:
    """Log a warning, unless the client has logged the same text before, with any arguments."""
    logged = _LOGGED.setdefault(client._session, set())
    if text not in logged:
        logged.add(text)
        _LOGGER.warning(text, *arguments)


@final
class Unused:
    """Logs a warning if it is freed before ``used`` is set, as Python does for a coroutine.

    Args:
        client: The client.
        text: The warning, with ``%s`` for the subject.
        subject: The recipe that owns this object.
    """

    __slots__ = ("_client", "_subject", "_text", "used")

    def __init__(self, client: "AsyncClient", text: str, subject: str) -> None:
        self._client: Final = client
        self._text: Final = text
        self._subject: Final = subject
        self.used = False

    def __del__(self) -> None:
        if not self.used and not sys.is_finalizing() and not self._client.closed:
            log_once(self._client, self._text, self._subject)


def caller() -> object:
    """Return the thread of a blocking client that waits for the present task, or else that task."""
    return TAKING_THREAD.get() or asyncio.current_task()
