"""``await`` and ``yield from`` call ``throw`` with three arguments, which Python deprecates."""

from collections.abc import Generator
from typing import Any


class Inner:
    def __iter__(self) -> Inner:
        return self

    def __next__(self) -> object:
        return 0

    def throw(self, *arguments: object) -> int:
        return len(arguments)


def outer(inner: Any) -> Generator[int]:
    yield from inner


def main() -> None:
    generator = outer(Inner())
    next(generator)
    count = generator.throw(ValueError())
    assert count == 1, f"throw got {count} arguments"
