"""The contents of a disk whose writes are volatile until the next flush."""

import mmap
import random

PAGE_BYTES = 4096
_SURVIVING_SHARES = (0, 0.2, 0.5, 0.8, 0.95, 1)


class CachedContents:
    """The bytes of a disk. Reads see every write, but a power cut keeps only some of the unflushed ones."""

    def __init__(self, size: int) -> None:
        self._data = mmap.mmap(-1, size, mmap.MAP_PRIVATE)
        self._unflushed: list[tuple[int, bytes, bytes]] = []  # offset, old bytes, new bytes
        self._before_cut: int | None = None

    @property
    def is_cut(self) -> bool:
        """Whether the power is off. The disk still responds then, so that the kernel can unmount it."""
        return self._before_cut is not None

    def read(self, offset: int, size: int) -> bytes:
        return self._data[offset : offset + size]

    def write(self, offset: int, data: bytes) -> None:
        self._unflushed.append((offset, self.read(offset, len(data)), data))
        self._store(offset, data)

    def flush(self) -> None:
        if not self.is_cut:
            self._unflushed.clear()

    def cut(self) -> None:
        if not self.is_cut:
            self._before_cut = len(self._unflushed)

    def power_on(self, rng: random.Random) -> None:
        """Undo all unflushed writes, and repeat random pages or sectors of those before the cut."""
        for offset, old, _ in reversed(self._unflushed):
            self._store(offset, old)
        unit, share = rng.choice([512, PAGE_BYTES, PAGE_BYTES]), rng.choice(_SURVIVING_SHARES)
        for offset, _, new in self._unflushed[: self._before_cut]:
            step = unit if offset >= PAGE_BYTES else PAGE_BYTES  # ext4 cannot mount with a torn superblock
            for at in range(0, len(new), step):
                if rng.random() < share:
                    self._store(offset + at, new[at : at + step])
        self._unflushed.clear()
        self._before_cut = None

    def _store(self, offset: int, data: bytes) -> None:
        self._data[offset : offset + len(data)] = data
