"""Counts the connections that a limit has closed. Like descriptors, the counts belong to the process."""

import errno
from typing import Final, Literal, TypeAlias, get_args

Limit: TypeAlias = Literal[
    "open_files", "memory", "tcp_timeout", "tls_handshake_time", "tls_handshake_size", "tls_handshakes",
    "keepalive", "pings", "control_frames", "header_size", "body_size", "unread_input", "half_closed",
    "http_timeout",
]  # fmt: skip

CLOSED: Final[dict[str, int]] = dict.fromkeys(get_args(Limit), 0)


def count_closed(limit: Limit) -> None:
    """Count a connection that is closed because of a limit."""
    CLOSED[limit] += 1


def count_lost(error: Exception | None) -> None:
    """Count a lost connection if the kernel has given up on the other host."""
    if isinstance(error, OSError) and error.errno in (errno.ETIMEDOUT, errno.EHOSTUNREACH):
        count_closed("tcp_timeout")
