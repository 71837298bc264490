"""Reads a range of any size in slices, at one revision.

A member counts all keys of a range for each read, also with a limit. Reads that all extend to the end of the
range would therefore take quadratic time. So each read ends where a few more slices probably end. A wrong
guess only costs time: the next read begins where this one has stopped.
"""

from collections.abc import AsyncGenerator
from typing import Final, final

from kvorum.client import AsyncClient, EtcdError, KeyRange, KeyValues
from kvorum.diagnosis import limits
from kvorum.errors import INTERNAL, RESOURCE_EXHAUSTED

_PLACE_BYTES: Final = 512
"""The part of a key that the guess treats as a number."""
_GROWTH: Final = 4


async def scan(
    client: AsyncClient, keys: KeyRange, *, revision: int = 0, keys_only: bool = False
) -> AsyncGenerator[KeyValues]:
    """Yield the keys of a range in their order, as of ``revision``. 0 is the revision at the beginning.

    Each slice has that ``revision``, the ``total`` of the whole range, and whether ``more`` slices follow.
    An empty range has one empty slice. A slice has about SLICE_BYTES, and never more than RESPONSE_BYTES.

    Raises:
        CompactedError: The revision was compacted, possibly between two slices.
    """
    most = limits.MANY_KEYS_PER_READ if keys_only else limits.SLICE_KEYS
    part, limit = keys, limits.LONG_KEYS_PER_READ
    total = done = 0
    guess = _EndGuess()
    while True:
        try:
            found = await client.range(part, limit=limit, revision=revision, keys_only=keys_only)
        except EtcdError as error:
            if error.code != RESOURCE_EXHAUSTED or limit == 1:
                raise
            limit = 1
            continue
        check_progress(part, found)
        revision, total, done = revision or found.revision, total or found.total, done + len(found)
        more = found.more or part.end != keys.end
        if found or not more:
            yield KeyValues(found[:], total, more, revision)
        if not more:
            return
        if size := sum(len(kv.key) + len(kv.value) for kv in found):
            limit = max(1, min(most, _GROWTH * limit, limits.SLICE_BYTES * len(found) // size))
        part = KeyRange(found[-1].key + b"\0" if found.more else part.end, keys.end)
        if total - done > limits.CHEAP_COUNT_KEYS:
            part = guess.shorten(part, found)


def check_progress(keys: KeyRange, found: KeyValues) -> None:
    """Raise EtcdError for an answer after which a reader would ask for the same keys again and again."""
    if (found and found[-1].key < keys.start) or (found.more and not found):
        raise EtcdError(INTERNAL, "the member has sent other keys than requested")


@final
class _EndGuess:
    """Guesses the end of the next read from the distance between the keys of the last one."""

    def __init__(self) -> None:
        self._width = 1
        self._growth = _GROWTH

    def shorten(self, rest: KeyRange, last: KeyValues) -> KeyRange:
        """Return the first part of ``rest``, or all of it."""
        if last.more:
            self._width = max(_place(last[-1].key) - _place(last[0].key), 1)
            self._growth = _GROWTH
        else:
            self._growth **= 2  # so that any gap between keys takes few reads
        self._width *= self._growth
        place = _place(rest.start) + self._width
        if place.bit_length() > 8 * _PLACE_BYTES:
            return rest
        end = place.to_bytes(_PLACE_BYTES).rstrip(b"\0")
        return KeyRange(rest.start, end) if rest.end == b"\0" or end < rest.end else rest


def _place(key: bytes) -> int:
    return int.from_bytes(key[:_PLACE_BYTES].ljust(_PLACE_BYTES, b"\0"))
