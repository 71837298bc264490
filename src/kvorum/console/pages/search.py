"""The search for a text in keys and values. The text is not a pattern, so the time is linear.

Each message has new ``hits``, the number of keys that this call has ``searched``, and how many are ``left``.
Another call continues with its ``next`` as ``start``, and with its ``revision``. ``next`` is None at the end.
"""

import time
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress
from typing import Final, final

from kvorum.client import (
    AsyncClient,
    CompactedError,
    KeyRange,
    KeyValue,
    KeyValues,
    prefix,
)
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.pages.keys.values import whole_object
from kvorum.diagnosis.readable import readable_parts
from kvorum.diagnosis.scan import scan


async def search(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield the keys with ``prefix`` that have ``text`` ``within`` their key, their value, or both.

    ``restricted`` says that the user may read only a part of the prefix.
    """
    query = _Query(call)
    whole = prefix(call.data("prefix"))
    keys = KeyRange(max(whole.start, call.data("start", b"")), whole.end)
    ranges = await readable_parts(call.client, call.user.account, keys)
    hits: list[Answer] = []
    searched = count = size = 0
    due = 0.0
    async with aclosing(_slices(call.client, ranges, call.revision("revision", 0), query)) as slices:
        async for part in slices:
            read, is_full = 0, False
            while read < len(part) and not is_full:
                if hit := query.hit(part[read]):
                    hits.append(hit)
                    count, size = count + 1, size + len(hit["key"]) + len(hit.get("object", b""))
                    is_full = count == limits.ROWS or size >= limits.PAGE_BYTES
                read += 1
            searched += read
            is_last = not part.more and read == len(part)
            if is_last or hits or (read and time.monotonic() > due):
                yield {
                    "hits": hits,
                    "searched": searched,
                    "left": part.total - read,
                    "next": None if is_last else part[read - 1].key + b"\0",
                    "revision": part.revision,
                    "restricted": ranges != [keys],
                }
                hits, due = [], time.monotonic() + limits.GATHER_SECONDS
            if is_full:
                return


async def _slices(
    client: AsyncClient, ranges: Sequence[KeyRange], revision: int, query: _Query
) -> AsyncGenerator[KeyValues]:
    """Yield the slices of all ranges. After a compaction, continue at the current revision.

    ``total`` counts the keys from a slice to the end of its range.
    """
    waiting = list(ranges)
    while waiting:
        done = 0
        try:
            async for part in scan(client, waiting[0], revision=revision, keys_only=not query.in_values):
                revision = part.revision
                yield KeyValues(part[:], part.total - done, part.more or len(waiting) > 1, revision)
                done += len(part)
                if part:
                    waiting[0] = KeyRange(part[-1].key + b"\0", waiting[0].end)
            del waiting[0]
        except CompactedError:
            revision = 0


@final
class _Query:
    def __init__(self, call: PageCall) -> None:
        within, text = call.choice("within", ("both", "keys", "values")), call.data("text")
        if not 0 < len(text) <= limits.SEARCH_TEXT_BYTES:
            raise ConsoleError("invalid", f"the text must have 1 to {limits.SEARCH_TEXT_BYTES} bytes")
        self._in_keys: Final = within != "values"
        self.in_values: Final = within != "keys"
        self._matches_case: Final = call.flag("match_case")
        self._bytes: Final = text if self._matches_case else text.lower()
        self._letters = ""
        """The text in lower case, if the case of letters outside ASCII must be ignored."""
        if not self._matches_case and not text.isascii():
            with suppress(UnicodeDecodeError):
                self._letters = _lower(text.decode())

    def hit(self, kv: KeyValue) -> Answer | None:
        """Return the row for a key that matches, with excerpts of the key and the value."""
        in_key = self._find(kv.key) if self._in_keys else None
        in_value = self._find(kv.value) if self.in_values else None
        if not in_key and not in_value:
            return None
        return {
            "key": kv.key,
            "in_key": in_key and _excerpt(kv.key, *in_key, limits.PREVIEW_BYTES),
            "in_value": _excerpt(kv.value, *in_value or (0, 0), limits.CONTEXT_BYTES),
            "preview": kv.value[: limits.PREVIEW_BYTES],
        } | whole_object(kv.value)

    def _find(self, data: bytes) -> tuple[int, int] | None:
        """Return the start and the end of the first match, in bytes."""
        if not self._letters:
            at = (data if self._matches_case else data.lower()).find(self._bytes)
            return None if at < 0 else (at, at + len(self._bytes))
        text = data.decode(errors="surrogateescape")
        if (at := _lower(text).find(self._letters)) < 0:
            return None
        start = len(text[:at].encode(errors="surrogateescape"))
        return start, start + len(text[at : at + len(self._letters)].encode())


def _lower(text: str) -> str:
    """Return a text in lower case, with one character for each character, whatever its neighbours are."""
    lower = text.replace("\N{LATIN CAPITAL LETTER I WITH DOT ABOVE}", "i").lower()
    return lower.replace("\N{GREEK SMALL LETTER FINAL SIGMA}", "\N{GREEK SMALL LETTER SIGMA}")


def _excerpt(data: bytes, start: int, end: int, context: int) -> Answer:
    """Return the ``parts`` before, in and after a match, and whether bytes are ``cut`` on each side."""
    first = max(start - context, 0)
    last = end + 2 * context - (start - first)
    return {
        "parts": [data[first:start], data[start:end], data[end:last]],
        "cut": [first > 0, last < len(data)],
    }
