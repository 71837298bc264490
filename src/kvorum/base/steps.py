"""Work that can pause, so that one large request does not delay others.

Such work is a generator. Each ``next`` does a step of about a millisecond, and the generator returns the
result.
"""

from collections.abc import Generator, Iterable, Iterator

type Steps[T] = Generator[None, None, T]


def finish[T](steps: Steps[T]) -> T:
    """Run all steps at once and return the result."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            value: T = end.value
            return value


def interruptible[T](items: Iterable[T]) -> Iterator[T]:
    """Yield the items, and let other threads run between them.

    A loop of a compiled module keeps the interpreter lock until it ends. This module is not compiled, so the
    interpreter passes the lock to a thread that waits for it.
    """
    for item in items:  # noqa: UP028 - the interpreter does not do so in ``yield from``
        yield item
