"""The command line that ``ps``, ``pidof`` and monitoring agents read from Linux.

The kernel starts a script as ``python /usr/bin/etcd --flag``. Init scripts and compliance scanners look for a
command line that begins with the program, so this module removes the interpreter from it. The library
setproctitle does not fit: it joins the arguments with spaces, and overwrites ``/proc/PID/environ``.
"""

import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

_STAT_ARGUMENTS: Final = slice(45, 47)
"""``arg_start`` and ``arg_end`` in /proc/self/stat, counted after the name (proc(5): fields 48 and 49)."""


def drop_interpreter_from_command_line() -> None:
    """Make the command line begin with the script. Does nothing without a script, or if the system refuses.

    The memory keeps its size, so the command line ends with some null bytes, like that of nginx.
    """
    wanted = b"".join(os.fsencode(argument) + b"\0" for argument in sys.argv)
    with suppress(OSError, ValueError):
        start, end = map(
            int, Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()[_STAT_ARGUMENTS]
        )
        with open("/proc/self/mem", "r+b", buffering=0) as memory:
            if os.pread(memory.fileno(), end - start, start).endswith(b"\0" + wanted):
                os.pwrite(memory.fileno(), wanted.ljust(end - start, b"\0"), start)
