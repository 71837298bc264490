"""Warnings about calls that look right and do nothing, or wait forever.

They are no errors, because each has a rare use that is correct. Each is logged once for a client. Unlike
those of ``mistakes.py``, they arise in the event loop or the garbage collector, far from the program's line.
"""

import asyncio
import logging
import threading
import weakref
from typing import TYPE_CHECKING, Final

from kvorum.client.interruptions.signals import Finalizer
from kvorum.client.threads.portal import TAKING_THREAD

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


def warn_if_unused(client: "AsyncClient", text: str, subject: str) -> Finalizer:
    """Return what logs a warning if it is freed before its recipe is used, as Python does for a coroutine.

    ``text`` has ``%s`` for the subject.
    """
    return Finalizer(lambda: None if client.closed else log_once(client, text, subject))


def caller() -> object:
    """Return the thread of a blocking client that waits for the present task, or else that task."""
    return TAKING_THREAD.get() or asyncio.current_task()


def is_caller(owner: object) -> bool:
    """Return whether a result of ``caller`` is the present caller, in the event loop or outside of it."""
    if owner is threading.current_thread():
        return True
    return asyncio._get_running_loop() is not None and owner is caller()
