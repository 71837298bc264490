"""Run a command with limited resources.

``limited.py [--file-bytes N] [--files SOFT:HARD] [--bound-root] -- command``

``--file-bytes`` limits the size of every file that the command writes (RLIMIT_FSIZE). For the command this is
like a full disk, without a separate file system. ``--files`` limits its descriptors (RLIMIT_NOFILE).
``--bound-root`` removes root's right to ignore permissions (CAP_DAC_OVERRIDE), so that tests that run as root
can have an unwritable directory. The command replaces this process and keeps its process ID.
"""

import argparse
import ctypes
import os
import resource
from typing import Final

_PR_CAPBSET_DROP: Final = 24
_CAP_DAC_OVERRIDE: Final = 1


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--file-bytes", type=int)
    parser.add_argument("--files")
    parser.add_argument("--bound-root", action="store_true")
    parser.add_argument("command", nargs=argparse.REMAINDER)
    asked = parser.parse_args()
    if asked.file_bytes is not None:
        resource.setrlimit(resource.RLIMIT_FSIZE, (asked.file_bytes, asked.file_bytes))
    if asked.files is not None:
        soft, hard = map(int, asked.files.split(":"))
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    if asked.bound_root and os.geteuid() == 0:
        dropped = ctypes.CDLL(None, use_errno=True).prctl(_PR_CAPBSET_DROP, _CAP_DAC_OVERRIDE, 0, 0, 0)
        assert dropped == 0, os.strerror(ctypes.get_errno())
    command = asked.command[1:]
    os.execv(command[0], command)


if __name__ == "__main__":
    main()
