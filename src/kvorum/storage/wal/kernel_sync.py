"""Asynchronous fdatasync by the Linux kernel, which signals completion on an eventfd.

Since Linux 4.18, native asynchronous I/O (``io_submit``, man 2) supports a data sync of a file. It can signal
completion on an eventfd, which the event loop watches like any socket. So no second thread is needed that
would wait for the interpreter lock; ``writer.py`` has measurements. The calls are made through ctypes: one to
submit the sync, two to get its result, and none of them blocks. ``PyDLL`` keeps the interpreter lock during
the calls, because the event loop would have to wait to get it back.

Where this is not supported (another system, another processor, a sandbox without these calls), the
constructor of :class:`KernelSync` fails and the WAL thread makes all syncs.
"""

import asyncio
import ctypes
import errno
import os
import struct
import sys
from collections.abc import Callable
from functools import partial
from typing import Final, final

_CALLS: Final = {
    "x86_64": (206, 207, 208, 209),
    "aarch64": (0, 1, 4, 2),
}
"""Numbers of io_setup, io_destroy, io_getevents, io_submit (the kernel's ``unistd.h``)."""
_IOCB: Final = struct.Struct("<QIIHhIQQqQII")
"""``struct iocb``: data, key, rw_flags, opcode, priority, file, buf, nbytes, offset, -, flags, resfd."""
_IOCB_CMD_FDSYNC: Final = 3
_IOCB_FLAG_RESFD: Final = 1


@final
class KernelSync:
    """Runs one data sync at a time, for the event loop that created it.

    ``on_done(error)`` is called on the event loop with None or the OSError of the sync.
    """

    __slots__ = (
        "_block",
        "_blocks",
        "_context",
        "_event",
        "_events",
        "_getevents",
        "_handle",
        "_loop",
        "_numbers",
        "_on_done",
        "_submit",
        "_syscall",
    )

    def __init__(self, loop: asyncio.AbstractEventLoop, on_done: Callable[[OSError | None], None]) -> None:
        """Create the kernel's context and the eventfd.

        Raises:
            OSError: the system does not support this.
        """
        numbers = _CALLS.get(os.uname().machine)
        if numbers is None or struct.calcsize("P") != 8:
            raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
        event = _new_eventfd()
        self._numbers: Final = numbers
        self._loop: Final = loop
        self._on_done: Final = on_done
        self._syscall: Final = ctypes.PyDLL(None, use_errno=True).syscall
        self._context: Final = ctypes.c_ulong(0)
        self._block: Final = ctypes.create_string_buffer(_IOCB.size)
        self._blocks: Final = (ctypes.c_void_p * 1)(ctypes.addressof(self._block))
        self._events: Final = (ctypes.c_int64 * 4)()
        """``struct io_event``: data, object, result, second result."""
        if self._syscall(numbers[0], 1, ctypes.byref(self._context)) != 0:
            os.close(event)
            raise self._error()
        self._event = event
        self._handle = -1
        """The file that ``_block`` names."""
        context = self._context.value
        blocks, events = ctypes.addressof(self._blocks), ctypes.addressof(self._events)
        self._submit: Final = _prepared(self._syscall, numbers[3], context, 1, blocks)
        self._getevents: Final = _prepared(self._syscall, numbers[2], context, 1, 1, events, 0)
        loop.add_reader(self._event, self._take_result)

    def submit(self, handle: int) -> None:
        """Start a data sync of the file.

        Raises:
            OSError: the kernel rejected the request; no sync was started.
        """
        if handle != self._handle:
            fields = 0, 0, 0, _IOCB_CMD_FDSYNC, 0, handle, 0, 0, 0, 0, _IOCB_FLAG_RESFD, self._event
            _IOCB.pack_into(self._block, 0, *fields)
            self._handle = handle
        if self._submit() != 1:
            raise self._error()

    def close(self) -> None:
        """Release the kernel's context and the eventfd, after a running sync. A second call does nothing."""
        if self._event >= 0:
            self._loop.remove_reader(self._event)
            self._syscall(self._numbers[1], self._context)
            os.close(self._event)
            self._event = -1

    def _take_result(self) -> None:
        try:
            os.read(self._event, 8)
        except BlockingIOError:
            return
        if self._getevents() != 1:
            self._on_done(self._error())
            return
        result: int = self._events[2]
        self._on_done(None if result == 0 else OSError(-result, os.strerror(-result)))

    def _error(self) -> OSError:
        number = ctypes.get_errno()
        return OSError(number, os.strerror(number))


def _prepared(function: Callable[..., int], *arguments: int) -> Callable[[], int]:
    """Return a call whose arguments are converted already. That takes longer than the system call."""
    return partial(function, *[ctypes.c_ulong.from_param(argument) for argument in arguments])


def _new_eventfd() -> int:
    """Return a new eventfd. Raises OSError where the system has none."""
    if sys.platform == "linux" and hasattr(os, "eventfd"):
        return os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
    raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
