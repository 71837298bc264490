"""A FUSE file system with one file, which a loop device uses as its disk.

The arguments of this program are the descriptors of ``/dev/fuse`` and of a control connection, and a seed.
The loop device turns a flush into an fsync of the file. The layouts of the messages are those of Linux's
``include/uapi/linux/fuse.h``, version 7.31.
"""

import errno
import os
import random
import select
import signal
import struct
import sys
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from multiprocessing.connection import Connection

from tests.system.faults.power.write_cache import PAGE_BYTES, CachedContents

DISK_BYTES = 1 << 30
WRITE, FLUSH = 16, 20
"""The opcodes of the requests at which the power can be cut: FUSE_WRITE and FUSE_FSYNC."""
COMMIT = -1
"""In place of an opcode: a flush after the write of one of LMDB's meta pages."""
_LMDB_MAGIC = (0xBEEFC0DE).to_bytes(4, sys.byteorder)

_LOOKUP, _GETATTR, _SETATTR, _OPEN, _READ, _STATFS, _INIT, _FALLOCATE = 1, 3, 4, 14, 15, 17, 26, 43
_WITHOUT_RESPONSE = (2, 36, 42)  # FORGET, INTERRUPT, BATCH_FORGET
_WITHOUT_EFFECT = (18, 25)  # RELEASE, and the FLUSH that each close sends
_ROOT, _FILE = 1, 2
_MAX_WRITE_BYTES = 1 << 20
_BIG_WRITES, _MAX_PAGES, _DIRECT_IO = 1 << 5, 1 << 22, 1
_VALID_SECONDS = 3600
_EXTENT_AT, _DATA_AT = 48, 80
"""Where a read or write request has its offset and size, and where a write has its data."""


def _attributes(node: int) -> bytes:
    mode, size = (0o40700, 0) if node == _ROOT else (0o100600, DISK_BYTES)
    return struct.pack("<6Q10I", node, size, size // 512, 0, 0, 0, 0, 0, 0, mode, 1, 0, 0, 0, PAGE_BYTES, 0)


_FIXED_RESPONSES = {
    _INIT: struct.pack(
        "<4I2H2I2H32x", 7, 31, 0, _BIG_WRITES | _MAX_PAGES, 16, 12, _MAX_WRITE_BYTES, 1, 256, 0
    ),
    _LOOKUP: struct.pack("<4Q8x", _FILE, 0, _VALID_SECONDS, _VALID_SECONDS) + _attributes(_FILE),
    _OPEN: struct.pack("<Q2I", 0, _DIRECT_IO, 0),
    _STATFS: struct.pack("<40x3I28x", PAGE_BYTES, 255, PAGE_BYTES),
    **dict.fromkeys(_WITHOUT_EFFECT, b""),
}


class DiskServer:
    """The disk. The control connection calls the public methods by their names."""

    def __init__(self, seed: int) -> None:
        self._rng = random.Random(seed)
        self._contents = CachedContents(DISK_BYTES)
        self._requests: Counter[int] = Counter()
        self._cut_at: tuple[int, int] | None = None  # opcode, and its count
        self._groups: Sequence[int] = ()
        self._flush_seconds = 0.0
        self._has_meta_page = False

    def arm(self, opcode: int, skipped: int, groups: Sequence[int]) -> None:
        """Cut the power during a later request, and kill these process groups then."""
        self._cut_at, self._groups = (opcode, self._requests[opcode] + skipped + 1), groups

    def cut(self, groups: Sequence[int]) -> None:
        """Cut the power. The processes die first, so that they never see a sync that had no effect."""
        for group in groups:
            with suppress(ProcessLookupError):
                os.killpg(group, signal.SIGKILL)
        self._cut_at = None
        self._contents.cut()

    def is_cut(self) -> bool:
        return self._contents.is_cut

    def power_on(self) -> None:
        self._contents.power_on(self._rng)
        self._flush_seconds = self._rng.choice([0, 0.001, 0.005])

    def count(self, opcode: int) -> int:
        return self._requests[opcode]

    def respond(self, opcode: int, node: int, request: bytes) -> tuple[int, bytes]:
        """Return the error number and the body of the response to a request of the kernel."""
        if opcode in (_GETATTR, _SETATTR):
            return 0, struct.pack("<Q8x", _VALID_SECONDS) + _attributes(node)
        if opcode == _READ:
            return 0, self._contents.read(*struct.unpack_from("<QI", request, _EXTENT_AT))
        if opcode == WRITE:
            offset, size = struct.unpack_from("<QI", request, _EXTENT_AT)
            self._contents.write(offset, request[_DATA_AT:])
            self._has_meta_page = self._has_meta_page or _LMDB_MAGIC in request
            self._note(WRITE)
            return 0, struct.pack("<I4x", size)
        if opcode == FLUSH:
            self._note(FLUSH)
            if self._has_meta_page:
                self._has_meta_page = False
                self._note(COMMIT)
            self._contents.flush()
            time.sleep(self._flush_seconds)
            return 0, b""
        if opcode in _FIXED_RESPONSES:
            return 0, _FIXED_RESPONSES[opcode]
        return errno.EOPNOTSUPP if opcode == _FALLOCATE else errno.ENOSYS, b""

    def _note(self, opcode: int) -> None:
        self._requests[opcode] += 1
        if self._cut_at == (opcode, self._requests[opcode]):
            self.cut(self._groups)


def _serve(fuse: int, control: Connection, server: DiskServer) -> None:
    while True:
        if control in select.select([fuse, control], [], [])[0]:
            name, *arguments = control.recv()
            control.send(getattr(server, name)(*arguments))
            continue
        with suppress(BlockingIOError, FileNotFoundError):  # the kernel has withdrawn the request
            request = os.read(fuse, _MAX_WRITE_BYTES + 2 * PAGE_BYTES)
            _, opcode, unique, node = struct.unpack_from("<IIQQ", request)
            if opcode not in _WITHOUT_RESPONSE:
                error, body = server.respond(opcode, node, request)
                os.write(fuse, struct.pack("<IiQ", 16 + len(body), -error, unique) + body)


def main(fuse: int, control: int, seed: int) -> None:
    """Serve until the file system is unmounted, or the control connection ends."""
    try:
        with suppress(EOFError, OSError):
            _serve(fuse, Connection(control), DiskServer(seed))
    finally:
        # The last process of the namespace unmounts ext4 as it exits, and must not wait for itself then.
        os.close(fuse)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
