"""The request of a read, built from the arguments of the client's methods."""

from typing import Any, Final, TypedDict

from kvorum.etcd3.utils import Text, increment_last_byte, refuse_negative, to_bytes
from kvorum.proto import rpc_pb2 as pb

_RANGE: Final = pb.RangeRequest
_ORDERS: Final = {None: _RANGE.NONE, "ascend": _RANGE.ASCEND, "descend": _RANGE.DESCEND}
_TARGETS: Final = {
    None: _RANGE.KEY,
    "key": _RANGE.KEY,
    "version": _RANGE.VERSION,
    "create": _RANGE.CREATE,
    "mod": _RANGE.MOD,
    "value": _RANGE.VALUE,
}


class UnsortedOptions(TypedDict, total=False):
    """The options of a read without those for sorting."""

    limit: int | None
    revision: int | None
    keys_only: bool
    count_only: bool | None
    min_mod_revision: int | None
    max_mod_revision: int | None
    min_create_revision: int | None
    max_create_revision: int | None
    serializable: bool


class ReadOptions(UnsortedOptions, total=False):
    sort_order: str | None
    sort_target: str | None


class GetOptions(ReadOptions, total=False):
    """The options of a read whose method has no parameter for the end of the range."""

    range_end: Text | None


_OPTIONS: Final = UnsortedOptions.__optional_keys__


def range_request(
    key: Text,
    range_end: Text | None = None,
    limit: int | None = None,
    revision: int | None = None,
    *,
    sort_order: str | None = None,
    sort_target: str | None = "key",
    **options: Any,
) -> pb.RangeRequest:
    """Return the request of a read. Raises TypeError or ValueError for an unknown option or order."""
    if not _OPTIONS.issuperset(options):
        raise TypeError(f"unexpected keyword argument {min(options.keys() - _OPTIONS)!r}")
    request = _RANGE(key=to_bytes(key), **options)
    for name, number in options.items():
        refuse_negative(name, number)
    if limit or revision:
        refuse_negative("limit", limit)
        refuse_negative("revision", revision)
        request.limit, request.revision = limit or 0, revision or 0
    if range_end is not None:
        request.range_end = to_bytes(range_end)
    if sort_order is not None or sort_target != "key":
        if sort_order not in _ORDERS:
            raise ValueError(f"sort_order is {sort_order!r}, but must be 'ascend', 'descend' or None")
        if sort_target not in _TARGETS:
            raise ValueError(f"sort_target is {sort_target!r}, but must be one of {[*_TARGETS][1:]}")
        request.sort_order, request.sort_target = _ORDERS[sort_order], _TARGETS[sort_target]
    return request


def end_of(prefix: Text) -> bytes:
    """Return the end of the range that has exactly the keys with a prefix."""
    head = to_bytes(prefix).rstrip(b"\xff")
    return increment_last_byte(head) if head else b"\0"
