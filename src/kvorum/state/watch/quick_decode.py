"""Decodes the usual WatchRequests without protobuf, whose objects cost more than a new watch.

The functions return None for all other bytes, which protobuf then parses.
"""

from typing import Final, final

from kvorum.proto.wire import read_number, read_varint

PROGRESS_REQUEST: Final = b"\x1a\x00"

# Tags: a field's number, then three bits for its wire type.
_CREATE_REQUEST: Final = 0x0A
_CANCEL_REQUEST: Final = 0x12
_KEY: Final = 0x0A
_RANGE_END: Final = 0x12
_START_REVISION: Final = 0x18
_PROGRESS_NOTIFY: Final = 0x20
_PREV_KV: Final = 0x30
_WATCH_ID: Final = 0x38
_FRAGMENT: Final = 0x40


@final
class NewWatch:
    """The fields of a WatchCreateRequest."""

    __slots__ = (
        "filters", "fragment", "key", "prev_kv", "progress_notify", "range_end", "start_revision", "watch_id",
    )  # fmt: skip

    def __init__(self) -> None:
        self.key = self.range_end = b""
        self.start_revision = self.watch_id = 0
        self.progress_notify = self.prev_kv = self.fragment = False
        self.filters: tuple[int, ...] = ()


def read_creation(data: bytes) -> NewWatch | None:
    """Decode a request for a watch without filters, whose fields are in the order of their numbers."""
    try:
        size, at = read_varint(data, 1)
        is_creation = data[0] == _CREATE_REQUEST and at <= 3 and at + size == len(data)
        return _read_fields(data, at) if is_creation else None
    except IndexError:
        return None


def _read_fields(data: bytes, at: int) -> NewWatch | None:
    watch, tag = NewWatch(), 0
    while at < len(data) and data[at] > tag:
        tag = data[at]
        value, after = read_varint(data, at + 1)
        if after - at > (3 if tag <= _RANGE_END else 10):  # a padded length, or a negative number
            return None
        at = after
        if tag == _KEY:
            at += value
            watch.key = data[after:at]
        elif tag == _RANGE_END:
            at += value
            watch.range_end = data[after:at]
        elif tag == _START_REVISION:
            watch.start_revision = value
        elif tag == _WATCH_ID:
            watch.watch_id = value
        elif tag == _PROGRESS_NOTIFY:
            watch.progress_notify = value != 0
        elif tag == _PREV_KV:
            watch.prev_kv = value != 0
        elif tag == _FRAGMENT:
            watch.fragment = value != 0
        else:
            return None
    return watch if at == len(data) else None


def read_cancellation(data: bytes) -> int | None:
    """Return the ID of the watch that a request cancels."""
    if len(data) >= 2 and data[0] == _CANCEL_REQUEST and data[1] == len(data) - 2:
        return read_number(data[2:])
    return None
