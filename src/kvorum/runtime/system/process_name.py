"""The command line that ``ps``, ``pidof`` and monitoring agents show to every user of the machine.

The kernel starts a script as ``python /usr/bin/etcd --password=secret``. Init scripts and compliance scanners
look for a command line that begins with the program, and other users must not find the password.

On Linux, the library setproctitle does not fit: it joins the arguments with spaces, overwrites
``/proc/PID/environ``, and silently does nothing in an empty environment, as after ``env -i``.
"""

import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

_STAT_ARGUMENTS: Final = slice(45, 47)
"""``arg_start`` and ``arg_end`` in /proc/self/stat, counted after the name (proc(5): fields 48 and 49)."""


def show_command_line(arguments: Sequence[str]) -> None:
    """Show the script with these arguments instead of the process's own, unless the system refuses."""
    hides_secrets = list(arguments) != sys.argv[1:]
    if sys.platform == "linux":
        is_script = sys.orig_argv[-len(sys.argv) :] == sys.argv  # and not python -m or -c
        if is_script or hides_secrets:
            _overwrite(b"\0".join(map(os.fsencode, [sys.argv[0], *arguments])))
    elif sys.platform != "win32" and hides_secrets:
        from setproctitle import setproctitle  # noqa: PLC0415 - Windows lacks it

        setproctitle(" ".join([sys.argv[0], *arguments]))


def _overwrite(shown: bytes) -> None:
    """Replace the command line. It keeps its size, so it ends with null bytes, like that of nginx."""
    with (
        suppress(OSError, ValueError),
        open("/proc/self/stat", "rb") as stat,
        open("/proc/self/mem", "r+b", buffering=0) as memory,
    ):
        start, end = map(int, stat.read().rpartition(b")")[2].split()[_STAT_ARGUMENTS])
        memory.seek(start)
        memory.write(shown[: end - start - 1].ljust(end - start, b"\0"))
