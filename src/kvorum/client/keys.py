"""Keys, and ranges of keys: what most calls take as their first argument."""

from typing import Final, NamedTuple, final

from kvorum.base.key_range import prefix_end

type Text = str | bytes
"""A key or a value. A ``str`` is encoded as UTF-8."""

_FIRST_KEY: Final = b"\0"
_NO_END: Final = b"\0"
"""What requests say for a range without an end."""


@final
class KeyRange(NamedTuple):
    """The keys from ``start`` (inclusive) to ``end`` (exclusive).

    The functions of this module make ranges. In a request, an empty ``end`` means the key ``start`` alone,
    and a zero byte that the range has no end.
    """

    start: bytes
    end: bytes


class WithoutStart(KeyRange):  # type: ignore[misc]  # it is final for users
    """A span whose start was empty, perhaps because a setting is missing. Deletions and grants refuse it."""

    __slots__ = ()


type Keys = str | bytes | KeyRange
"""One key, or a range."""


def encode(text: Text) -> bytes:
    """Return the bytes of a key or value. Raises TypeError if it is something else, such as None."""
    if isinstance(text, str):
        return text.encode()
    if not isinstance(text, bytes):
        if isinstance(text, KeyRange):  # type: ignore[unreachable]  # a program may have no type checker
            raise TypeError("this call takes one key, not a range. Use `range` or `scan` to read a range")
        raise TypeError(f"keys and values are str or bytes, not {type(text).__name__}")
    return text


def encode_key(key: Text) -> bytes:
    """Return the bytes of a key, also for the ``name`` of one that is not UTF-8."""
    return key.encode("utf-8", "surrogateescape") if isinstance(key, str) else encode(key)


def prefix(text: Text) -> KeyRange:
    """Return the range of all keys that begin with ``text``. Deletions and grants refuse an empty one."""
    start = encode_key(text)
    return KeyRange(start or _FIRST_KEY, prefix_end(start) or _NO_END)


def span(start: Text, end: Text) -> KeyRange:
    """Return the range of all keys from ``start`` on that are smaller than ``end``, which is not empty."""
    first, after = encode_key(start), encode_key(end)
    if not after:
        raise ValueError("the end of the span is empty. Use from_key(start) for a range without an end")
    if after == _NO_END:
        return _NOTHING
    return KeyRange(first, after) if first else WithoutStart(_FIRST_KEY, after)


def from_key(start: Text) -> KeyRange:
    """Return the range of ``start`` and all larger keys."""
    first = encode_key(start)
    return EVERYTHING if first == _FIRST_KEY else KeyRange(first or _FIRST_KEY, _NO_END)


EVERYTHING: Final = KeyRange(_FIRST_KEY, _NO_END)
"""The range of all keys."""
_NOTHING: Final = KeyRange(b"\1", b"\1")
"""A range without keys. It replaces those whose end has a special meaning in requests."""


def key_range(keys: Keys) -> KeyRange:
    """Return a key as a range, and a range as it is."""
    return keys if isinstance(keys, KeyRange) else KeyRange(encode_key(keys), b"")


def intended(keys: Keys) -> Keys:
    """Return ``EVERYTHING`` for a range that equals it, in a tool whose user has asked for that range."""
    return EVERYTHING if keys == EVERYTHING else keys
