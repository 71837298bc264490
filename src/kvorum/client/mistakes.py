"""Errors for arguments that the members would accept, but that do not mean what the program's author meant.

Most come from a setting that is missing. Each message shows how to ask for the same thing on purpose.
"""

from operator import index
from typing import Final, SupportsIndex, final

from kvorum.client.keys import EVERYTHING, KeyRange, Keys, WithoutStart


@final
class _Zero(int):
    """A zero whose identity differs from the 0 with which a program asks for no lease."""


NOT_GRANTED: Final[int] = _Zero()
"""The ID of a lease that is not granted yet."""


def check_range(keys: Keys) -> None:
    """Refuse a range that lacks a bound."""
    if isinstance(keys, KeyRange) and None in keys:
        raise TypeError("the bounds of a KeyRange are bytes, not None. Use from_key(start) for no end")


def check_bounded(keys: Keys, action: str) -> None:
    """Do the same, and refuse a range that has all keys without saying so, as ``prefix("")`` has."""
    check_range(keys)
    if isinstance(keys, WithoutStart):
        raise ValueError(rf'an empty start would {action} all keys before the end. Write span(b"\0", end)')
    if keys is not EVERYTHING and isinstance(keys, tuple) and keys == EVERYTHING:
        raise ValueError(f"an empty prefix or start would {action} all keys. Pass EVERYTHING to ask for that")


def check_not_negative(name: str, number: int) -> None:
    """Refuse a negative number, which members treat as 0, whereas Python counts from the end with it."""
    if number and number < 0:
        raise ValueError(
            f"{name}={number} does not count from the end. Pass a positive number, or leave out {name}"
        )


def check_watch(keys: Keys, start_revision: int | None) -> None:
    """Refuse a watch that would silently miss the changes that the program waits for."""
    check_range(keys)
    if not keys:
        raise ValueError("the key is empty, so it never changes. Pass EVERYTHING to watch all keys")
    check_not_negative("start_revision", 0 if start_revision is None else index(start_revision))


def granted_id(lease: SupportsIndex | None) -> int:
    """Return a lease's ID, or 0. Refuse one that is not granted, with which a key would never expire."""
    if lease is NOT_GRANTED:
        raise ValueError("the lease is not granted yet: use `with etcd.lease(ttl) as lease`, or `grant`")
    return 0 if lease is None else index(lease)
