"""Ranges of keys with a common prefix."""


def prefix_end(prefix: bytes) -> bytes | None:
    """Return the exclusive end of the range of all keys with ``prefix``, or None if it has no end.

    Only prefixes that consist of 0xff bytes have no end. Requests express "no end" as a single zero byte.
    """
    stem = prefix.rstrip(b"\xff")
    if not stem:
        return None
    return stem[:-1] + bytes((stem[-1] + 1,))
