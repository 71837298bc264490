"""``audit``: print the newest lines of all members' audit logs."""

import json
import time
from base64 import b64decode
from contextlib import suppress
from datetime import datetime
from typing import Any, Final

from kvorum.base.duration import parse_duration
from kvorum.base.golang import quote
from kvorum.base.key_range import prefix_end
from kvorum.base.limits import AUDIT_SEARCH_LINES
from kvorum.config.flags import BOOL, INT, STRING, Flag
from kvorum.diagnosis import audit
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.ctl.commands.keys import Params, Words
from kvorum.tools.ctl.session import Session

_SHOWN_KEYS: Final = 5
_OWN_PLACES: Final = frozenset(
    ("time", "address", "call", "keys", "more_keys", "result", "error", "logged_by")
)
_CALLER: Final = ("user", "certificate", "via")

AUDIT_FLAGS: Final = [
    Flag("prefix", BOOL, "false", "lines about all keys with this prefix"),
    Flag("deletions", BOOL, "false", "only lines that delete keys"),
    Flag("since", STRING, "", "only lines of the last 10m, 2h and so on, or since 2026-12-29T10:15:00Z"),
    Flag("limit", INT, "20", "maximum number of lines"),
]


def run_audit(session: Session, words: Words, params: Params) -> None:
    """Print the lines, newest first, and name the members whose lines may be missing."""
    form = session.require_format("simple", "json")
    if not 1 <= params["limit"] <= AUDIT_SEARCH_LINES:
        raise CtlError(EXIT_BAD_ARGUMENTS, f"--limit must be from 1 to {AUDIT_SEARCH_LINES}")
    since_ms = _since_ms(params["since"].strip())
    client = session.client.for_recipes()
    trail = session.client.run(
        audit.search(
            client,
            session.client.locate(),
            words[0] if words else b"",
            prefix=params["prefix"],
            only_deletions=params["deletions"],
            since_ms=since_ms,
            limit=params["limit"],
        )
    )
    if form == "json":
        members = [member._asdict() for member in trail.members]
        answer = {"lines": trail.lines, "members": members, "reached_limit": trail.reached_limit}
        session.printer.line(json.dumps(answer, separators=(",", ":")))
    else:
        _print(session, trail)
    if not any(member.is_searched for member in trail.members):
        raise CtlError(EXIT_ERROR, "no member has responded with an audit log")
    if any(member.problem for member in trail.members):
        raise CtlError(EXIT_ERROR, "the result is incomplete, because lines of some members may be missing")


def _print(session: Session, trail: audit.AuditTrail) -> None:
    for line in trail.lines:
        session.printer.line(_text_of(line))
    for member in trail.members:
        if member.problem:
            session.streams.error(f"Member {quote(member.name)}: {quote(member.problem)[1:-1]}.\n")
    if trail.reached_limit:
        session.streams.error(f"Older lines may match, too: --limit is {len(trail.lines)}.\n")
    if not trail.lines and any(member.is_searched for member in trail.members):
        session.streams.error("No line matches.\n")


def _since_ms(text: str) -> int:
    if not text:
        return 0
    with suppress(ValueError):
        if (seconds := parse_duration(text).seconds) >= 0:
            return int((time.time() - seconds) * 1000)
    with suppress(ValueError):
        when = datetime.fromisoformat(text)
        if when.tzinfo is not None and text[13:14] == ":":  # 2024-03-05_10-15 would have the offset -15
            return int(when.timestamp() * 1000)
    wanted = "a duration such as 10m, or a time with its zone such as 2026-12-29T10:15:00Z"
    raise CtlError(EXIT_BAD_ARGUMENTS, f"--since must be {wanted}, not {quote(text)}")


def _text_of(line: dict[str, Any]) -> str:
    keys = line.get("keys", [])
    shown = [_keys_text(one) for one in keys[:_SHOWN_KEYS]]
    if more := len(keys) - len(shown) + line.get("more_keys", 0):
        shown.append(f"{more} more")
    caller = [f"{name}={_word(line[name])}" for name in _CALLER if name in line]
    others = [
        f"{name}={_word(value)}" for name, value in line.items() if name not in (*_OWN_PLACES, *_CALLER)
    ]
    result = _word(line.get("result")) + (f" {quote(line['error'])}" if "error" in line else "")
    parts = [
        _word(line["time"]),
        " ".join([*caller, _word(line.get("address", "cluster"))]),
        quote(line.get("call", ""))[1:-1],
        ", ".join(shown),
        " ".join([result, *others]),
        f"on {_word(line['logged_by'])}",
    ]
    return "  ".join(filter(None, parts))


def _word(value: object) -> str:
    """Return a value as it is if it is one harmless word, or else in quotes."""
    text = str(value).lower() if isinstance(value, bool) else str(value)
    return text if quote(text)[1:-1] == text and " " not in text else quote(text)


def _keys_text(keys: dict[str, Any]) -> str:
    key, end = (
        keys[name].encode() if name in keys else b64decode(keys.get(f"{name}_base64", ""))
        for name in ("key", "end")
    )
    text = quote(key) + ("..." if "key_bytes" in keys else "")
    if end == b"\0":
        text = "all keys" if key == b"\0" else f"from {text}"
    elif end:
        text = f"prefix {text}" if end == prefix_end(key) else f"from {text} before {quote(end)}"
    return f"{_word(keys['op'])} {text}" + (f" ({keys['deleted']} deleted)" if "deleted" in keys else "")
