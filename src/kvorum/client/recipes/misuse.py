"""Errors for the arguments of recipes, and warnings about uses that look right and do nothing.

A warning is for what no call can know to be wrong, such as a lock that is never acquired. It arises in the
event loop or the garbage collector, and is logged once for a client.
"""

import asyncio
import inspect
import logging
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from kvorum.client.core import CoreClient
from kvorum.client.expiry import Seconds, Ttl, ttl_seconds
from kvorum.client.interruptions.signals import Finalizer
from kvorum.client.recipes.leases import checked_hold
from kvorum.client.recipes.waiting import checked_wait
from kvorum.client.threads.portal import TAKING_THREAD
from kvorum.client.transport.session import ClientSession

_LOGGER: Final = logging.getLogger(__name__)
_LOGGED: Final[weakref.WeakKeyDictionary[ClientSession, set[str]]] = weakref.WeakKeyDictionary()


def check_recipe(
    name: object,
    example: str,
    ttl: Ttl = 1,
    wait_seconds: Seconds | None = None,
    hold_seconds: Seconds | None = None,
) -> None:
    """Raise TypeError or ValueError for what a missing setting leaves in the arguments of a recipe.

    Call this before the constructor, because a traceback may ask a half-built object for its ``repr``.
    """
    if not isinstance(name, str | bytes):
        raise TypeError(f"the first argument is str or bytes, not {type(name).__name__}. Use {example}")
    if not name:
        raise ValueError(f"the first argument is empty. Use {example}")
    try:
        ttl_seconds(ttl)
        checked_wait(wait_seconds)
        checked_hold(hold_seconds)
    except (TypeError, ValueError) as error:
        raise type(error)(f"{error}. Leave it out for the default: {example}") from None


def check_signature(function: Callable[..., object], arguments: int, wanted: str) -> None:
    """Refuse a function with other parameters now, because its first call may be weeks away."""
    try:
        with suppress(ValueError):  # a built-in function may have no signature
            inspect.signature(function, follow_wrapped=False).bind(*[None] * arguments)
    except TypeError as error:
        raise TypeError(f"{wanted}: {error}") from None


def log_once(client: CoreClient, text: str, *arguments: object) -> None:
    """Log a warning, unless the client has logged the same text before, with any arguments."""
    logged = _LOGGED.setdefault(client._session, set())
    if text not in logged:
        logged.add(text)
        _LOGGER.warning(text, *arguments)


def warn_if_unused(client: CoreClient, text: str, subject: str) -> Finalizer:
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
