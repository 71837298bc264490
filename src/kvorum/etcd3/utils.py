"""Conversions of keys, values and leases."""

from collections.abc import Iterable, Iterator
from typing import Protocol, SupportsInt

lazy from kvorum.etcd3.events import Event, WatchResponse

__all__ = ["increment_last_byte", "lease_to_id", "prefix_range_end", "response_to_event_iterator", "to_bytes"]


class _HasId(Protocol):
    @property
    def id(self) -> int: ...


type Text = str | bytes
type AnyLease = _HasId | SupportsInt | str | None


def to_bytes(maybe_bytestring: Text) -> bytes:
    """Return bytes as they are, and text as UTF-8."""
    try:
        return maybe_bytestring if isinstance(maybe_bytestring, bytes) else maybe_bytestring.encode()
    except AttributeError:
        raise TypeError(f"a key or value is str or bytes, not {type(maybe_bytestring).__name__}") from None


def refuse_negative(name: str, number: int | None) -> None:
    """Raise ValueError for a negative limit or revision, which the member would take for none at all."""
    if number is not None and number < 0:
        raise ValueError(f"{name}={number} does not count from the end; pass a positive one, or omit it")


def increment_last_byte(byte_string: bytes) -> bytes:
    """Return the end of the range of a prefix whose last byte is not 0xff."""
    return bytes((*byte_string[:-1], byte_string[-1] + 1))


def prefix_range_end(prefix: bytes) -> bytes:
    """Return the end of a prefix's range as python-etcd3 computes it.

    If the prefix ends in 0xff, this range also contains other keys. The client's methods use the exact one.
    """
    head = prefix.rstrip(b"\xff")
    return bytes(head and increment_last_byte(head)) + prefix[len(head) :]


def lease_to_id(lease: AnyLease) -> int:
    """Return the ID of a lease, or 0 for None. Raises TypeError or ValueError for what is not a lease."""
    if lease is None:
        return 0
    found = getattr(lease, "id", lease)
    return int(found)  # type: ignore[arg-type]


def response_to_event_iterator(response_iterator: Iterable[WatchResponse]) -> Iterator[Event]:
    """Yield the events of each response."""
    for response in response_iterator:
        yield from response.events
