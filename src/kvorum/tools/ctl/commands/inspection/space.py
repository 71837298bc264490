"""``ls`` and ``du``: what is in the store, and what fills its space."""

import os
import re
from base64 import b64encode
from collections.abc import Callable, Sequence
from contextlib import aclosing
from fnmatch import translate
from typing import Final

from kvorum.base.go_json import json_text
from kvorum.base.golang import human_bytes, quote
from kvorum.client import AsyncClient, KeyRange, prefix
from kvorum.config.flags import INT, STRING, Flag
from kvorum.diagnosis import limits, other_data
from kvorum.diagnosis.listing import Level, LevelRow
from kvorum.diagnosis.readable import certificate_user, intersection, readable_parts
from kvorum.diagnosis.space import Space, Survey, Usage, described, measure
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.ctl.commands.keys import Params, Words, text_of
from kvorum.tools.ctl.session import Session

_SHOWN_KEY_BYTES: Final = 200
_SEPARATOR: Final = Flag("separator", STRING, "/", "the separator between the levels of a key")
_PARTIAL: Final = "the result is incomplete, because it has only the keys that your user may read"
_NO_HISTORY: Final = (
    "The history and deleted keys are missing, because only members of Kvorum report their sizes.\n"
    "VERSIONS counts the changes since a key was created, also those that a compaction has removed."
)

LS_FLAGS: Final = [
    Flag("match", STRING, "", "list only names that match this pattern, such as 'web-*'"),
    _SEPARATOR,
]
DU_FLAGS: Final = [Flag("limit", INT, "15", "maximum rows in each list"), _SEPARATOR]


def run_ls(session: Session, words: Words, params: Params) -> None:
    """Print the keys and branches directly below a prefix."""
    is_json = session.require_format("simple", "json") == "json"
    branch, separator = words[0] if words else b"", os.fsencode(params["separator"])
    pattern = os.fsencode(params["match"])
    if separator and separator in pattern.removesuffix(separator):
        advice = f"give the part up to the last {quote(separator)} as the prefix"
        raise CtlError(EXIT_BAD_ARGUMENTS, f"--match applies to the names of one level; {advice}")
    matches = re.compile(translate(text_of(pattern) or "*")).match
    client = session.client.for_recipes()
    parts, is_partial = _parts(session, client, branch)
    parts = intersection(prefix(branch + re.split(rb"[*?[]", pattern)[0]), parts)

    def is_wanted(row: LevelRow) -> bool:
        name = row.key[len(branch) :]
        return bool(matches(text_of(name)) or (row.keys and matches(text_of(name.removesuffix(separator)))))

    opening = b'{"is_partial":%b,"rows":[' % json_text(is_partial).encode()
    is_first = True
    for rows in session.client.iterate(Level(client, branch, separator).rows(parts)):
        for row in filter(is_wanted, rows):
            if is_json:
                fields = {"key": _base64(row.key), "is_prefix": row.keys > 0, "keys": row.keys or 1}
                session.streams.out((opening if is_first else b",") + json_text(fields).encode())
                is_first = False
            else:
                session.printer.line(f"{row.keys or '-':>9}  {_shown(row.key)}")
    if is_json:
        session.streams.out((opening if is_first else b"") + b"]}\n")
    if is_partial:
        raise CtlError(EXIT_ERROR, _PARTIAL)


def run_du(session: Session, words: Words, params: Params) -> None:
    """Print the largest prefixes and keys below a prefix. Without one, also print the other data."""
    form, branch = session.require_format("simple", "json"), words[0] if words else b""
    if not 1 <= params["limit"] <= limits.SPACE_ROWS:
        raise CtlError(EXIT_BAD_ARGUMENTS, f"--limit must be from 1 to {limits.SPACE_ROWS}")
    client = session.client.for_recipes()
    parts, is_partial = _parts(session, client, branch)
    survey = Survey(branch, os.fsencode(params["separator"]), params["limit"])

    async def add_all(progress: ProgressLine) -> None:
        progress.total = sum([await client.count(part, serializable=True) for part in parts])
        async with aclosing(measure(client, parts)) as batches:
            async for sizes in batches:
                survey.add(sizes)
                progress.done = survey.total.keys

    with ProgressLine("Measuring keys") as progress:
        session.client.run(add_all(progress))
    space = survey.finish()
    others = () if branch else session.client.run(other_data.measure(client))
    if form == "json":
        more = {"is_partial": is_partial, "other_data": [one._asdict() for one in others]}
        session.printer.line(json_text(described(space, _base64) | more))
    else:
        _print_space(space, others, session.printer.line)
    if is_partial:
        raise CtlError(EXIT_ERROR, _PARTIAL)


def _print_space(space: Space, others: Sequence[other_data.OtherData], say: Callable[[str], None]) -> None:
    def table(title: str, rows: Sequence[tuple[str, Usage]], *, counts_keys: bool) -> None:
        lines = [["TOTAL", "CURRENT", "HISTORY", "VERSIONS", *(["KEYS", "DELETED"] * counts_keys), title]]
        for name, usage in rows:
            history = [human_bytes(usage.history_bytes), str(usage.deleted_keys)]
            older, deleted = history if space.has_history else ("?", "?")
            sizes = [human_bytes(usage.total_bytes), human_bytes(usage.current_bytes), older]
            lines.append([*sizes, str(usage.versions), *([str(usage.keys), deleted] * counts_keys), name])
        for *cells, name in lines:
            say("".join(f"{cell:>8}  " for cell in cells) + name)

    whole = _cut(space.total.key) if space.total.key else "(all keys)"
    below = [("  " * (depth + 1) + _cut(usage.key), usage) for depth, usage in space.prefixes]
    table("PREFIX", [(whole, space.total), *below], counts_keys=True)
    for title, keys in (("LARGEST KEYS", space.largest_keys), ("MOST VERSIONS", space.most_versions)):
        if keys:
            say("")
            names = [(_cut(usage.key) + ("" if usage.keys else " (deleted)"), usage) for usage in keys]
            table(title, names, counts_keys=False)
    if others:
        say(f"\n{'TOTAL':>8}  {'RECORDS':>8}  BESIDES KEYS")
        for kind, records, size_bytes in others:
            say(f"{'?' if size_bytes is None else human_bytes(size_bytes):>8}  {records:>8}  {kind}")
    if not space.has_history:
        say("\n" + _NO_HISTORY)


def _parts(session: Session, client: AsyncClient, branch: bytes) -> tuple[list[KeyRange], bool]:
    """Return the parts of a branch that the user may read, and whether others are missing."""
    user = session.settings.user or certificate_user(session.settings.cert)
    parts = session.client.run(readable_parts(client, user, prefix(branch)))
    return parts, parts != [prefix(branch)]


def _base64(key: bytes) -> str:
    return b64encode(key).decode()


def _shown(key: bytes) -> str:
    """Return a key as it is, or in quotes if it has spaces or needs escapes."""
    text = text_of(key)
    return text if text.isprintable() and " " not in text and '"' not in text else quote(key)


def _cut(key: bytes) -> str:
    return _shown(key[:_SHOWN_KEY_BYTES]) + ("..." if len(key) > _SHOWN_KEY_BYTES else "")
