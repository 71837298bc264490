"""The bytes of a segment, of which only a small window is in memory. Sans-IO.

The file is not mapped, because a bad sector would then kill the process instead of raising an error.
"""

import re
from collections.abc import Callable, Iterator
from typing import Final, final

from crc32c import crc32c

from kvorum.proto.wire import read_varint
from kvorum.storage.wal.record import FRAME_BYTES, METADATA_TYPE, SNAPSHOT_TYPE

BLOCK_BYTES: Final = 64 * 1024
"""The size of a read. Larger blocks are slower, because the allocator maps new pages for each."""
_VARINT_BYTES: Final = 10
_FIRST_FIELDS: Final = re.compile(b"\x08[%c-%c]\x10" % (METADATA_TYPE, SNAPSHOT_TYPE))


@final
class SegmentContent:
    """Reads a file of ``size`` bytes in aligned blocks, for each of which it calls ``fetch(start, end)``.

    ``window`` has the bytes from the offset ``base`` on. All ranges are cut off at the end of the file.
    """

    __slots__ = ("_block_bytes", "_fetch", "base", "size", "window")

    def __init__(self, size: int, fetch: Callable[[int, int], bytes], block_bytes: int = BLOCK_BYTES) -> None:
        self.size: Final = size
        self._fetch: Final = fetch
        self._block_bytes: Final = block_bytes
        self.base = 0
        self.window = b""

    def read(self, start: int, end: int) -> bytes:
        """Return a range, and move the window there if necessary."""
        if start < self.base or end > self.base + len(self.window):
            if start >= self.size:
                return b""
            self._move(start - start % self._block_bytes, min(end, self.size))
        return self.window[start - self.base : end - self.base]

    def _move(self, base: int, end: int) -> None:
        kept = self.window[base - self.base :] if base >= self.base else b""
        starts = range(base + len(kept), end, self._block_bytes)
        blocks = [self._fetch(at, min(at + self._block_bytes, self.size)) for at in starts]
        self.base, self.window = base, b"".join([kept, *blocks] if kept else blocks)

    def forget(self) -> None:
        """Drop the window, so that the next read sees what was written since."""
        self.window = b""

    def byte(self, at: int) -> int:
        """Return one byte. Raises IndexError after the end."""
        return self.read(at, at + 1)[0]

    def varint(self, at: int) -> tuple[int, int]:
        """Return a varint and the offset after it. Raises IndexError if it is truncated or too long."""
        value, length = read_varint(self.read(at, at + _VARINT_BYTES), 0)
        return value, at + length

    def _pieces(self, start: int, end: int) -> Iterator[bytes]:
        while start < min(end, self.size):
            piece = self.read(start, min(end, start - start % self._block_bytes + self._block_bytes))
            yield piece
            start += len(piece)

    def crc(self, start: int, end: int, crc: int) -> int:
        """Continue a CRC over a range of any size."""
        for piece in self._pieces(start, end):
            crc = crc32c(piece, crc)
        return crc

    def is_zero_from(self, start: int) -> bool:
        zeros = bytes(self._block_bytes)
        return all(zeros.startswith(piece) for piece in self._pieces(start, self.size))

    def find_frame(self, start: int) -> int:
        """Return the first aligned offset from ``start`` on whose bytes begin like a frame, or -1."""
        at = ((start + 7) & ~7) + FRAME_BYTES
        while self.read(at, at + 1):  # aligned fields never span two blocks
            found = _FIRST_FIELDS.search(self.window, at - self.base)
            if found is None:
                at = self.base + len(self.window)
            elif found.start() & 7:
                at = self.base + found.end()
            else:
                return self.base + found.start() - FRAME_BYTES
        return -1


def content_of(segment: SegmentContent | bytes) -> SegmentContent:
    """Return the content of a segment, which may be in memory already."""
    if isinstance(segment, SegmentContent):
        return segment
    data: bytes = segment
    content = SegmentContent(len(data), lambda start, end: data[start:end])
    content.window = data
    return content
