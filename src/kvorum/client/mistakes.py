"""Errors for arguments that the members would accept, but that do not mean what the program's author meant.

Most come from a setting that is missing. Each message shows how to ask for the same thing on purpose.
"""

from typing import Final, SupportsIndex, final

from kvorum.client.keys import EVERYTHING, KeyRange, Keys, WithoutStart


@final
class _Zero(int):
    """A zero whose identity differs from the 0 with which a program asks for no lease."""


@final
class _Empty(str):
    """An empty text whose identity differs from the one that an unset variable gives."""

    __slots__ = ()


OMITTED: Final[str] = _Empty()
"""The default of an argument that a program may leave out, but must not pass empty."""
NOT_GRANTED: Final[int] = _Zero()
"""The ID of a lease that is not granted yet."""
UNSPECIFIED: Final[int] = _Zero()
"""The default of a ``lease`` argument, where it matters whether the program has chosen 0."""


def check_range(keys: Keys) -> None:
    """Raise an error if a call for ranges has got one key that looks like a prefix or a pattern."""
    if isinstance(keys, str) and keys.endswith(("/", "*")):
        raise ValueError(
            f"a str that ends with {keys[-1]!r} names one key, not the keys that begin with it. Use"
            f" prefix({keys.rstrip('*')!r}) for those, or {keys.encode()!r} for this one key"
        )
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


def check_watch(keys: Keys, start_revision: int) -> None:
    """Refuse a watch that would silently miss the changes that the program waits for."""
    check_range(keys)
    if not keys:
        raise ValueError("the key is empty, so it never changes. Pass EVERYTHING to watch all keys")
    if not isinstance(start_revision, SupportsIndex):
        raise TypeError("start_revision is a revision, or 0 to watch from now on")
    check_not_negative("start_revision", start_revision)


def check_granted(lease: object) -> None:
    """Refuse the ID of a lease that is not granted, with which a key would never expire."""
    if lease is NOT_GRANTED:
        raise ValueError("the lease is not granted yet: use `with etcd.lease(ttl) as lease`, or `grant`")
