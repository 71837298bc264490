"""Notices a write that a job's block has called without ``await``, so that the job does not count as done."""

import asyncio
import inspect
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from functools import wraps
from typing import Any, Final, final

_BLOCK: Final[ContextVar[Writes | None]] = ContextVar("writes", default=None)


@final
class Writes:
    """The writes that the present task, and those that it starts, call from now until ``end``."""

    def __init__(self) -> None:
        self._outer: Final = _BLOCK.get()
        self._calls: list[Any] = []
        self._is_open = True
        self._room = 64
        _BLOCK.set(self)

    def add(self, call: Coroutine[Any, Any, Any]) -> None:
        """Note a call, unless the block has ended."""
        if self._is_open:
            if len(self._calls) >= self._room:  # a long job must not keep all its calls
                self._calls = [*filter(_has_not_begun, self._calls)]
                self._room += len(self._calls)
            self._calls.append(call)

    def end(self) -> None:
        """Note no more calls."""
        if _BLOCK.get() is self:
            _BLOCK.set(self._outer)
        self._is_open = False

    async def forgotten(self) -> str:
        """Return the name of a call that has not begun, or an empty string."""
        if any(map(_has_not_begun, self._calls)):
            await asyncio.sleep(0)  # a task that was just created begins now
        calls, self._calls = self._calls, []
        return next((call.__qualname__ for call in calls if _has_not_begun(call)), "")


def _has_not_begun(call: Coroutine[Any, Any, Any]) -> bool:
    return inspect.getcoroutinestate(call) == inspect.CORO_CREATED


def must_await[**P, C: Coroutine[Any, Any, Any]](method: Callable[P, C]) -> Callable[P, C]:
    """Mark a method that writes."""

    @wraps(method)
    def noted(*arguments: P.args, **options: P.kwargs) -> C:
        call = method(*arguments, **options)
        if (block := _BLOCK.get()) is not None:
            block.add(call)
        return call

    return inspect.markcoroutinefunction(noted)
