"""A dict for millions of keys that grows in small steps.

A dict that is full copies itself. With three million keys this takes 200 ms, and with eleven million a
second. Nothing else runs meanwhile. This class consists of many dicts, and each of them grows by itself.
"""

from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Final, final

from kvorum.base.steps import interruptible

_PARTS: Final = 64
MASK: Final = _PARTS - 1


@final
class LargeDict[Value]:
    """Maps keys to values, with the methods of ``dict`` that the key index and the lessor need.

    The dict of a key is ``parts[hash(key) & MASK]``. Hot functions use it directly.
    """

    __slots__ = ("parts",)

    def __init__(self, items: Iterable[tuple[bytes, Value]] = ()) -> None:
        self.parts: Final[tuple[dict[bytes, Value], ...]] = tuple({} for _ in range(_PARTS))
        for key, value in items:
            self[key] = value

    def __len__(self) -> int:
        return sum(map(len, self.parts))

    def __bool__(self) -> bool:
        return sum(map(len, self.parts)) > 0

    def __contains__(self, key: object) -> bool:
        return key in self.parts[hash(key) & MASK]

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self.parts)

    def __getitem__(self, key: bytes) -> Value:
        return self.parts[hash(key) & MASK][key]

    def __setitem__(self, key: bytes, value: Value) -> None:
        self.parts[hash(key) & MASK][key] = value

    def __delitem__(self, key: bytes) -> None:
        del self.parts[hash(key) & MASK][key]

    def get(self, key: bytes) -> Value | None:
        return self.parts[hash(key) & MASK].get(key)

    def values_of(self, keys: Iterable[bytes]) -> list[Value]:
        """Return the values of keys, all of which exist."""
        parts = self.parts
        return [parts[hash(key) & MASK][key] for key in keys]

    def pop(self, key: bytes) -> Value | None:
        """Remove a key. Returns its value, or None if the key does not exist."""
        return self.parts[hash(key) & MASK].pop(key, None)

    def items(self) -> Iterator[tuple[bytes, Value]]:
        return chain.from_iterable([part.items() for part in self.parts])

    def clear_gradually(self) -> None:
        """Remove all keys one by one, because removing a million at once takes a fraction of a second."""
        for part in self.parts:
            for _ in interruptible(range(len(part))):
                part.popitem()
