"""Keys with a common prefix."""


def prefix_end(prefix: bytes) -> bytes | None:
    """Return the exclusive end of the range of all keys with ``prefix``, or None if it has no end.

    Only prefixes that consist of 0xff bytes have no end. Requests express "no end" as a single zero byte.
    """
    stem = prefix.rstrip(b"\xff")
    if not stem:
        return None
    return stem[:-1] + bytes((stem[-1] + 1,))


def queue_key(name: bytes, lease: int) -> bytes:
    """Return the key of a lease in the queue of a lock or election: ``<name>/<lease in hexadecimal>``."""
    return b"%s/%s" % (name, f"{lease:x}".encode())
