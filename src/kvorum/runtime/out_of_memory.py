"""Recognizes a lack of memory, after which a member must stop.

protobuf reports a failed allocation as DecodeError, EncodeError or TypeError. A member that took such an
error for an invalid log entry would skip the entry, while the other members apply it.
"""

from collections.abc import Mapping
from typing import Final

from google.protobuf.message import DecodeError

_PROBE_BYTES: Final = 64 * 1024 * 1024
"""More than the parser needs for a request of the default size limit, besides its copies."""


def raise_if_out_of_memory(error: Exception, message_bytes: int) -> None:
    """Raise MemoryError if a lack of memory may have caused an error with a message of this size.

    Call it in the error's handler, before its data is freed. The pages of the probe are never used, so this
    takes some microseconds.
    """
    if isinstance(error, DecodeError) and "alloc failed" in str(error):
        raise MemoryError from error
    bytes(_PROBE_BYTES + 3 * message_bytes)


def has_ended_callback(context: Mapping[str, object]) -> bool:
    """Return whether the event loop reports a lack of memory in a callback or task, and not in a connection.

    A callback often schedules the next one. Without it the member would stay up, but send no heartbeats or
    take no snapshots. The loop closes a failed connection, so nothing is left half done there.
    """
    return isinstance(context.get("exception"), MemoryError) and "transport" not in context
