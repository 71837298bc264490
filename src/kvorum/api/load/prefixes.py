"""The prefix under which a request is counted."""

import re
from typing import Final

from kvorum.proto.wire import read_varint

_LONGEST: Final = 96
_LEVELS: Final = re.compile(rb"[/:]?(?:[^/:]*[/:]){1,3}(?<=..)|[^0-9]*", re.DOTALL)
_PARENT: Final = re.compile(rb"(.*[/:]).", re.DOTALL)
_FIELDS_SEARCHED: Final = 8

_KV: Final = "/etcdserverpb.KV/"
_ELECTION: Final = "/v3electionpb.Election/"
_FIRST: Final = ((1,),)
_IN_LEADER: Final = ((1, 1),)
_KEY_PATHS: Final[dict[str, tuple[tuple[int, ...], ...]]] = {
    _KV + "Range": _FIRST,
    _KV + "RangeStream": _FIRST,
    _KV + "Put": _FIRST,
    _KV + "DeleteRange": _FIRST,
    _KV + "Txn": ((2, 2, 1), (2, 1, 1), (2, 3, 1), (1, 3)),  # the first operation, or else comparison
    "/etcdserverpb.Watch/Watch": ((1, 1),),
    "/v3lockpb.Lock/Lock": _FIRST,
    "/v3lockpb.Lock/Unlock": _FIRST,
    _ELECTION + "Campaign": _FIRST,
    _ELECTION + "Leader": _FIRST,
    _ELECTION + "Observe": _FIRST,
    _ELECTION + "Proclaim": _IN_LEADER,
    _ELECTION + "Resign": _IN_LEADER,
}
"""For each method, the numbers of the nested fields that may lead to its key."""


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
    """Return the prefix of a gRPC request, or b"". The time does not depend on the request's size."""
    for numbers in _KEY_PATHS.get(path, ()):
        start, end = 0, len(message)
        try:
            for number in numbers:
                start, end = _field(message, start, end, number)
        except (ValueError, IndexError):
            continue
        return prefix_of(message[start : min(end, start + _LONGEST)])
    return b""


def _field(message: bytes, at: int, end: int, number: int) -> tuple[int, int]:
    """Return the start and end of a field's content. Raises ValueError if it is not among the first."""
    for _ in range(_FIELDS_SEARCHED):
        if at >= end:
            break
        tag = message[at]
        value, at = read_varint(message, at + 1)
        if tag == number << 3 | 2:
            return at, min(end, at + value)
        if tag & 7 == 2:
            at += value
    raise ValueError("no such field")
