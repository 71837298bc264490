"""The prefix under which a request is counted."""

import re
from typing import Final

from kvorum.proto.wire import read_varint

_LONGEST: Final = 96
_LEVELS: Final = re.compile(rb"[/:]?(?:[^/:]*[/:]){1,3}(?<=..)|[^0-9]*", re.DOTALL)
_PARENT: Final = re.compile(rb"(.*[/:]).", re.DOTALL)
_FIELDS_SEARCHED: Final = 8

_ELECTION: Final = "/v3electionpb.Election/"
_KEY_DEPTHS: Final = {
    "/etcdserverpb.KV/RangeStream": 1,
    "/etcdserverpb.Watch/Watch": 2,
    "/v3lockpb.Lock/Lock": 1,
    "/v3lockpb.Lock/Unlock": 1,
    _ELECTION + "Campaign": 1,
    _ELECTION + "Leader": 1,
    _ELECTION + "Observe": 1,
    _ELECTION + "Proclaim": 2,
    _ELECTION + "Resign": 2,
}
"""The methods with a key but no typed request. The key is the field 1, at this depth of messages."""


def prefix_of(key: bytes) -> bytes:
    """Return up to three levels of a key, which end with ``/`` or ``:``. Without any, a digit ends it."""
    found = _LEVELS.match(key, 0, _LONGEST)
    assert found is not None, "the pattern matches the empty text"
    return found[0]


def parent_of(prefix: bytes) -> bytes:
    """Return a prefix without its last level."""
    found = _PARENT.match(prefix)
    return b"" if found is None else found[1]


def shared_by(one: bytes, other: bytes) -> bytes:
    """Return the levels with which both prefixes begin."""
    while not other.startswith(one):
        one = parent_of(one)
    return one


def prefix_of_request(path: str, message: bytes) -> bytes:
    """Return the prefix of a request that is not typed, or b"". The time does not depend on its size."""
    if path not in _KEY_DEPTHS:
        return b""
    start, end = 0, len(message)
    try:
        for _ in range(_KEY_DEPTHS[path]):
            start, end = _first_field(message, start, end)
    except ValueError, IndexError:
        return b""
    return prefix_of(message[start : min(end, start + _LONGEST)])


def _first_field(message: bytes, at: int, end: int) -> tuple[int, int]:
    """Return the start and end of the field 1. Raises ValueError if it is not among the first."""
    for _ in range(_FIELDS_SEARCHED):
        if at >= end:
            break
        tag = message[at]
        value, at = read_varint(message, at + 1)
        if tag == 0x0A:
            return at, min(end, at + value)
        if tag & 7 == 2:
            at += value
    raise ValueError("no such field")
