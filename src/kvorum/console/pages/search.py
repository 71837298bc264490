"""The search for a text in keys and values. The text is not a pattern, so the time is linear.

Each message has new ``hits``, the number of keys that this call has ``searched``, and how many are ``left``.
Another call continues with its ``next`` as ``start``, and with its ``revision``. ``next`` is None at the end.
"""

import re
import time
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing, suppress
from typing import Final, final

from kvorum.client import AsyncClient, CompactedError, KeyRange, KeyValue, KeyValues, prefix
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.pages.keys.tree import whole_object
from kvorum.diagnosis.readable import readable_parts
from kvorum.diagnosis.scan import scan

_REVEALED: Final = re.compile(rb"<U\+((?:10|[0-9A-F])?[0-9A-F]{4})>")
"""How the pages show an invisible character of a value."""
_JSON_MARKS: Final = frozenset("{}[],:")


async def search(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield the keys with ``prefix`` that have ``text`` ``within`` their key, their value, or both.

    A value also matches as the pages show it, or with ``typed``, the text before its escapes were read.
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
        typed, matches_case = call.data("typed", b""), call.flag("match_case")
        if len(typed) > 4 * len(text):
            raise ConsoleError("invalid", "the typed text is not that of the search")
        forms = dict.fromkeys(form for one in (text, typed) if one for form in (one, _unrevealed(one)))
        self._in_keys: Final = [_Finder(text, matches_case, re.escape)] if within != "values" else []
        self.in_values: Final = [_Finder(one, matches_case, _spaced) for one in forms if within != "keys"]

    def hit(self, kv: KeyValue) -> Answer | None:
        """Return the row for a key that matches, with excerpts of the key and the value."""
        in_key = _first_match(self._in_keys, kv.key)
        in_value = _first_match(self.in_values, kv.value)
        if not in_key and not in_value:
            return None
        return {
            "key": kv.key,
            "in_key": in_key and _excerpt(kv.key, *in_key, limits.PREVIEW_BYTES),
            "in_value": _excerpt(kv.value, *in_value or (0, 0), limits.CONTEXT_BYTES),
            "preview": kv.value[: limits.PREVIEW_BYTES],
        } | whole_object(kv.value)


@final
class _Finder:
    """Finds one text. ``pattern_of`` returns its regular expression."""

    def __init__(self, text: bytes, matches_case: bool, pattern_of: Callable[[str], str]) -> None:
        self._matches_case: Final = matches_case
        folded = text if matches_case else text.lower()
        self._bytes: Final = re.compile(pattern_of(folded.decode("latin-1")).encode("latin-1"))
        self._letters: re.Pattern[str] | None = None
        """The pattern in lower case, if the case of letters outside ASCII must be ignored."""
        if not matches_case and not text.isascii():
            with suppress(UnicodeDecodeError):
                self._letters = re.compile(pattern_of(_lower(text.decode())))

    def find(self, data: bytes) -> tuple[int, int] | None:
        """Return the start and the end of the first match, in bytes."""
        if not self._letters:
            found = self._bytes.search(data if self._matches_case else data.lower())
            return found.span() if found else None
        text = data.decode(errors="surrogateescape")
        if not (match := self._letters.search(_lower(text))):
            return None
        start = len(text[: match.start()].encode(errors="surrogateescape"))
        return start, start + len(text[match.start() : match.end()].encode())


def _first_match(finders: Sequence[_Finder], data: bytes) -> tuple[int, int] | None:
    for finder in finders:
        if found := finder.find(data):
            return found
    return None


def _unrevealed(text: bytes) -> bytes:
    return _REVEALED.sub(lambda code: chr(int(code[1], 16)).encode(errors="surrogatepass"), text)


def _spaced(text: str) -> str:
    """Return a pattern for a text whose inner spaces may differ, because pages join lines and indent JSON."""
    pattern, *rest = re.split(r"(?<=[^ \t\r\n])[ \t\r\n]+(?=[^ \t\r\n])", text)
    previous, pattern = pattern, re.escape(pattern)
    for word in rest:
        is_optional = previous[-1] in _JSON_MARKS or word[0] in _JSON_MARKS
        pattern += r"[ \t\r\n]" + ("*+" if is_optional else "++") + re.escape(word)
        previous = word
    return pattern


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
