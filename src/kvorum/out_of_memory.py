"""Distinguishes a lack of memory from invalid bytes.

protobuf reports a failed allocation as DecodeError, EncodeError or TypeError. A member that took such an
error for an invalid log entry would skip the entry, while the other members apply it.
"""

from typing import Final

_PROBE_BYTES: Final = 64 * 1024 * 1024
"""More than the parser needs for a request of the default size limit."""


def raise_if_out_of_memory() -> None:
    """Raise MemoryError if memory is short. Call it in the error's handler, before its data is freed.

    The pages of the probe are never used, so this takes some microseconds.
    """
    bytes(_PROBE_BYTES)
