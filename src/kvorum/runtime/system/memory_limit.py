"""How much memory the system allows this process, and how unused memory returns to it."""

import ctypes
import os
from contextlib import suppress
from pathlib import Path


def memory_limit(root: Path = Path("/")) -> int:
    """Return the machine's memory, or the lowest limit of the process's cgroup and its parents, in bytes.

    A container may see its own cgroup at the top of the hierarchy, so folders that are missing are skipped.
    """
    found = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    with suppress(OSError, ValueError):
        for line in (root / "proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            name = "memory.limit_in_bytes" if controllers else "memory.max"  # version 1 or 2
            group = Path(path.lstrip("/"))
            for folder in (group, *group.parents):
                with suppress(OSError, ValueError):  # "max" means no limit
                    found.append(int((root / "sys/fs/cgroup" / controllers / folder / name).read_text()))
    return min(found)


def return_free_memory() -> None:
    """Give the heap's free pages to the kernel. By itself, glibc returns only those at the heap's end."""
    with suppress(OSError, AttributeError):  # other C libraries lack the function
        ctypes.CDLL(None).malloc_trim(ctypes.c_size_t(0))
