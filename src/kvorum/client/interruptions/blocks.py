"""Ends a ``with`` block whose ``__exit__`` was interrupted, even before its first instruction.

A ``with`` statement looks up ``__exit__`` before it calls ``__enter__``, and keeps the result on the frame's
value stack. An exception unwinds that stack even if a traceback keeps the frame and its variables. So each
statement gets a callable of its own, to which nothing else refers, and a weak reference to that callable
tells exactly when the statement has ended. It does not matter whether the program still refers to the recipe.

The end of that callable alone proves nothing, because compiled code has no frame, so its own lookups of
``__exit__`` look like those of the statement that has called it. The guard therefore acts only if the
callable was called, which shows that its owner wanted to leave the block.

Other lookups get the plain method, because a program that calls ``__enter__`` itself, or through an
``ExitStack``, may keep what it has taken for as long as it likes.
"""

import asyncio
import os
import sys
import weakref
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache, partial, wraps
from opcode import opname
from types import FrameType, FunctionType, MethodType
from typing import Any, Final, final

_starting: Final[dict[int, weakref.ref[_Block]]] = {}
"""The blocks between the lookup of ``__exit__`` and the call of ``__enter__``, by the ID of their frame."""
_leaving: Final[set[asyncio.Future[Any]]] = set()


@final
class _Block:
    """One execution of a ``with`` statement. It wraps the context for asyncio, and leaves that only once."""

    __slots__ = ("__weakref__", "_alarm", "_exit", "_has_left", "_is_over", "context", "statement")

    statement: weakref.ref[partial[Any]]
    """The callable that only the statement refers to."""

    def __init__(self, context: Any, leave: Callable[..., object]) -> None:
        self.context: Final = context
        # This wrapper is C code, so it counts a call before a signal can interrupt that.
        self._exit: Final = lru_cache(maxsize=0)(leave)
        self._alarm: object = None
        self._has_left = self._is_over = False

    def exit_for_statement(self, *arguments: object) -> partial[Any]:
        """Return the statement's callable. Unlike a bound method, it lives until its call returns."""
        statement = partial(self._exit, *arguments)
        self.statement = weakref.ref(statement)
        return statement

    async def __aenter__(self) -> None:
        await self.context.__aenter__()
        self.guard_in_loop()

    async def __aexit__(self, *error: object) -> None:
        if not self._is_over:
            self._has_left, self._alarm = True, None
            await self.context.__aexit__(*error)

    def guard_in_loop(self) -> None:
        """Let the running loop leave the context if the statement does not, starting before later calls."""
        self.guard(partial(asyncio.get_running_loop().call_soon_threadsafe, self._leave))

    def guard(self, cleanup: Callable[[], object]) -> None:
        """Call a function if the statement ends without having left the context."""
        if (statement := self.statement()) is not None:
            self._alarm = weakref.ref(statement, partial(_clean_up, self, cleanup, os.getpid()))

    def has_ended(self) -> bool:
        """Return whether the statement is proven to be over, when its callable is dropped."""
        self._alarm = None
        return self._exit.cache_info().misses > 0

    def call_exit(self, method: Callable[..., object], *error: object) -> object:
        """Call ``__exit__`` or ``__aexit__`` in this thread."""
        result = method(self.context, *error)
        self._alarm = None
        return result

    def _leave(self) -> None:
        # No one waits for the result, and what cannot be given back expires.
        left = asyncio.gather(self._leave_once(), return_exceptions=True)
        _leaving.add(left)
        left.add_done_callback(_leaving.discard)

    async def _leave_once(self) -> None:
        """Leave unless the interrupted call has got that far. If it comes later, it does nothing."""
        self._is_over = True
        if not self._has_left:
            await self.context.__aexit__(asyncio.CancelledError, None, None)


def _clean_up(block: _Block, cleanup: Callable[[], object], process: int, _: object) -> None:
    is_alive = process == os.getpid() and not sys.is_finalizing()  # a fork frees the other threads' frames
    if is_alive and block.has_ended():
        with suppress(RuntimeError):  # the loop is closed, and renews no lease any more
            cleanup()


@final
class _ExitMethod:
    """A method that ``bind`` replaces when a ``with`` statement looks it up.

    To code that reads the dictionary of the class, such as ``mock.patch``, it passes for the plain function.
    """

    __class__: Any = FunctionType

    def __init__(self, method: Callable[..., Any], bind: Callable[[Any, FrameType], partial[Any]]) -> None:
        self._method: Final = method
        self._bind: Final = bind

    def __getattr__(self, name: str) -> Any:
        return getattr(self._method, name)

    def __call__(self, *arguments: object) -> Any:
        return self._method(*arguments)

    def __get__(self, context: object, _: object = None) -> Callable[..., Any]:
        if context is None:
            return self._method
        frame = sys._getframe().f_back
        if frame is None or opname[frame.f_code.co_code[frame.f_lasti]] != "LOAD_SPECIAL":
            return MethodType(self._method, context)
        return self._bind(context, frame)


def _start(block: _Block, frame: FrameType, *arguments: object) -> partial[Any]:
    """Keep a block for ``__enter__``, and return the statement's callable."""
    _starting[id(frame)] = weakref.ref(block)
    return block.exit_for_statement(*arguments)


def _started_by(frame: FrameType | None, context: object) -> _Block | None:
    """Return the block of the statement that enters a context, or None for a call without a statement."""
    reference = _starting.pop(id(frame), None)
    block = None if reference is None else reference()
    return block if block is not None and block.context is context and block.statement() else None


def guarded[C](cls: type[C]) -> type[C]:
    """Guard the ``with`` blocks of a ``Blocking`` class, whose methods get the block as their context."""
    kind: Any = cls
    enter, leave = kind.__enter__, kind.__exit__

    def bind(self: Any, frame: FrameType) -> partial[Any]:
        block = _Block(self._inner, leave)
        return _start(block, frame, kind.wrap(self._portal, block))

    @wraps(enter)
    def guarded_enter(self: Any) -> object:
        block = _started_by(sys._getframe().f_back, self._inner)
        enter(self if block is None else kind.wrap(self._portal, block))
        return self

    kind.__enter__, kind.__exit__ = guarded_enter, _ExitMethod(leave, bind)
    return cls


def guarded_async[C](cls: type[C]) -> type[C]:
    kind: Any = cls
    enter, leave = kind.__aenter__, kind.__aexit__

    def bind(self: object, frame: FrameType) -> partial[Any]:
        block = _Block(self, _Block.call_exit)
        return _start(block, frame, block, leave)

    @wraps(enter)
    async def guarded_enter(self: object) -> object:
        block = _started_by(sys._getframe().f_back, self)
        await enter(self)
        if block is not None:
            block.guard_in_loop()
        return self

    kind.__aenter__, kind.__aexit__ = guarded_enter, _ExitMethod(leave, bind)
    return cls


def guarded_by[C](name: str) -> Callable[[type[C]], type[C]]:
    """Guard the blocks of a class that is open before ``__enter__``. The named method may be called twice."""

    def decorate(cls: type[C]) -> type[C]:
        kind: Any = cls
        leave = kind.__exit__

        def bind(self: object, frame: FrameType) -> partial[Any]:
            block = _Block(self, _Block.call_exit)
            statement = block.exit_for_statement(block, leave)
            block.guard(getattr(self, name))
            return statement

        kind.__exit__ = _ExitMethod(leave, bind)
        return cls

    return decorate
