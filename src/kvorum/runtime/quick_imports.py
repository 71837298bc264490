"""Removes needless work from the imports with which a member starts.

``dataclasses`` compiles up to six methods for each class, which takes a seventh of a start, although a member
never calls most of them. Here each one is compiled at its first call, in a fraction of a millisecond, and
then takes its place in the class. The methods are still those that ``dataclasses`` writes.

This wraps a private function of Python 3.11 and 3.12. Later releases lack it, and compile once per class.
"""

import dataclasses
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from kvorum.runtime import garbage

_COMPILER: Final = "_create_fn"
_compile: Final[Any] = getattr(dataclasses, _COMPILER, None)


@contextmanager
def quick_imports() -> Iterator[None]:
    """Compile no methods of Kvorum's dataclasses during a block, and collect no garbage."""
    before = getattr(dataclasses, _COMPILER, None)
    if before:
        setattr(dataclasses, _COMPILER, _compile_at_first_call)
    try:
        with garbage.paused():  # imports leave little garbage, and collections take a tenth of their time
            yield
            garbage.skip_young_collection()
    finally:
        if before:
            setattr(dataclasses, _COMPILER, before)


def _compile_at_first_call(name: str, *source: Any, **scope: Any) -> Any:
    if not (scope.get("globals") or {}).get("__name__", "").startswith("kvorum."):
        return _compile(name, *source, **scope)
    method: Callable[..., Any] | None = None

    # A descriptor would not do: Python ignores its errors in a comparison, which then has a wrong result.
    def first_call(self: object, /, *args: Any, **kwargs: Any) -> Any:
        nonlocal method
        if method is None:
            method = _compile(name, *source, **scope)
            method.__qualname__ = first_call.__qualname__
        for owner in type(self).__mro__:
            if vars(owner).get(name) is first_call:
                setattr(owner, name, method)
        return method(self, *args, **kwargs)

    first_call.__name__ = name
    return first_call
