"""Counts the work of a function: its lines of Python, its calls, or the memory that it allocates.

Compiled modules report neither lines nor calls, so a test that counts them is marked ``interpreted``.
A loop inside a built-in function is one line. If that loop copies or sorts, ``peak_bytes`` shows it.
"""

import sys
import tracemalloc
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from kvorum.base import keyset
from kvorum.runtime import garbage


@contextmanager
def _hooked(install: Callable[[object], None], hook: object, previous: object) -> Iterator[None]:
    assert keyset.__file__.endswith(".py"), "compiled modules cannot be counted: mark the test `interpreted`"
    with garbage.paused():  # a collection would run the finalizers of other tests
        install(hook)
        try:
            yield
        finally:
            install(previous)


def count_lines(work: Callable[..., object], *arguments: object) -> int:
    """Call ``work``, and return how many lines this thread has run. Each round of a loop counts again."""
    lines = 0

    def count(_frame, event, _argument):
        nonlocal lines
        lines += event == "line"
        return count

    with _hooked(sys.settrace, count, sys.gettrace()):
        work(*arguments)
        return lines


def count_calls(work: Callable[..., object], *arguments: object) -> Counter[str]:
    """Call ``work``, and return this thread's calls by qualified name, including built-in functions."""
    calls = Counter()

    def count(frame, event, function):
        if event == "call":
            calls[frame.f_code.co_qualname] += 1
        elif event == "c_call":
            calls[function.__qualname__] += 1

    with _hooked(sys.setprofile, count, sys.getprofile()):
        calls.clear()
        work(*arguments)
        found = {**calls}
    return Counter(found)


def peak_bytes(work: Callable[..., object], *arguments: object) -> int:
    """Call ``work``, and return the most memory that new Python objects of any thread have used at once."""
    with garbage.paused():
        tracemalloc.start()
        try:
            work(*arguments)
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
