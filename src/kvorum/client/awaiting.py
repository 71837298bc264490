"""Notices a write that a job's block has called without ``await``, so that the job does not count as done."""

import inspect
import weakref
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from functools import wraps
from typing import Any, Final, final

_BLOCK: Final[ContextVar[Writes | None]] = ContextVar("writes", default=None)


@final
class Writes:
    """The writes that the present task, and those that it starts, call from now until ``forgotten``."""

    def __init__(self) -> None:
        self._outer: Final = _BLOCK.get()
        self._calls: list[Any] | None = []
        self._room = 64
        _BLOCK.set(self)

    def add(self, call: Coroutine[Any, Any, Any]) -> None:
        """Note a call, unless the block has ended."""
        if self._calls is not None:
            if len(self._calls) >= self._room:  # a long job must not keep all its calls
                self._calls = [*filter(_has_not_begun, self._calls)]
                self._room += len(self._calls)
            self._calls.append(call)

    def forgotten(self) -> list[str]:
        """End the block, and return the names of the calls that the program has dropped without a start."""
        if _BLOCK.get() is self:
            _BLOCK.set(self._outer)
        found = [(weakref.ref(one), one.__qualname__) for one in self._calls or () if _has_not_begun(one)]
        self._calls = None
        return [name for reference, name in found if reference() is None]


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
