"""Distinguishes a lack of memory from invalid bytes.

protobuf reports a failed allocation as DecodeError, EncodeError or TypeError. A member that took such an
error for an invalid log entry would skip the entry, while the other members apply it.
"""

from typing import Final

from google.protobuf.message import DecodeError

_PROBE_BYTES: Final = 64 * 1024 * 1024
"""More than the parser needs for a request of the default size limit, besides its copies."""


def raise_if_out_of_memory(error: Exception, message_bytes: int) -> None:
    """Raise MemoryError if a lack of memory may have caused an error with a message of this size.

    Call it in the error's handler, before its data is freed. The pages of the probe are never used, so this
    takes some microseconds.
    """
    if isinstance(error, DecodeError) and "alloc failed" in str(
        error
    ):  # only new versions of protobuf name the reason
        raise MemoryError from error
    bytes(_PROBE_BYTES + 3 * message_bytes)
