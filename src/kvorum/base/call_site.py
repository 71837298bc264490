"""A stack frame for the calls that compiled code makes to a logger.

A logger takes ``caller`` from the frame above it. Compiled functions have no frames, so it would name
whatever interpreted code runs further up. ``scripts/package/compile_modules.py`` therefore routes their
calls through this module, which must stay interpreted.
"""

from collections.abc import Callable
from functools import cache, partial
from types import FunctionType
from typing import Any


def called_at(file: str, line: int, function: Any) -> Any:
    """Return a function that calls ``function`` from a frame with this file and line."""
    return partial(_frame(file, line), function)


@cache  # the program has about a hundred such places
def _frame(file: str, line: int) -> Callable[..., object]:
    one_line = lambda function, /, *arguments, **named: function(*arguments, **named)  # noqa: E731
    return FunctionType(one_line.__code__.replace(co_filename=file, co_firstlineno=line), {})
