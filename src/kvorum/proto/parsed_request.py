"""What a call keeps of its request. It is here because ``net/`` and ``state/`` may not import each other."""

from typing import Final


class ParsedRequest:
    """The base of the typed requests, so that a call needs no second object for its request.

    An object of this class itself has only the bytes, in ``body``, to be decoded again. Calls that may wait
    for long use that form, because no pool counts a typed request. To save time, a typed request leaves
    ``body`` unset, unless ``api/v3/kv_requests.py`` has decoded it as the write of a call.
    """

    __slots__ = ("body",)

    def __init__(self, body: bytes = b"") -> None:
        self.body = body

    def take_body(self) -> bytes:
        """Return a call's write as it enters the log, and drop this copy, which no pool counts."""
        body, self.body = self.body, b""
        return body


NOT_PARSED: Final = ParsedRequest()
