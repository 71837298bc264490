"""An ext4 file system whose power can be cut, and what the machine needs for it."""

import ctypes
import multiprocessing
import os
import random
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from tests.support.waiting import wait_until
from tests.system.faults.power.write_cache import PAGE_BYTES

_ROOT = Path(__file__).parents[4]
_PROGRAMS = {
    "mkfs.ext4": "e2fsprogs",
    **dict.fromkeys(("mount", "umount", "losetup"), "mount"),
    **dict.fromkeys(("setsid", "setpriv"), "util-linux"),
}
_DEVICES = {"/dev/fuse": "fuse", "/dev/loop-control": "loop"}
_CLONE_NEWNS = 0x20000
_SYNC_FILE_RANGE_WRITE = 2
_libc = ctypes.CDLL(None, use_errno=True)


class SetupError(Exception):
    """The machine cannot provide a disk. This says nothing about Kvorum."""


def missing() -> list[str]:
    """Return what this machine lacks."""
    if sys.platform != "linux":
        return ["Linux"]
    lacking = ["root, to mount file systems"] if os.geteuid() else []
    lacking += [f"{path} (modprobe {module})" for path, module in _DEVICES.items() if not Path(path).exists()]
    return lacking + [
        f"{name} (Debian's package {package})"
        for name, package in _PROGRAMS.items()
        if not shutil.which(name)
    ]


def enter_mount_namespace() -> None:
    """Make all later mounts private to this process and its children. Call it before a thread starts."""
    if _libc.unshare(_CLONE_NEWNS):
        cause = os.strerror(ctypes.get_errno())
        raise SetupError(f"cannot create a mount namespace ({cause}); a container must be privileged")
    _run("mount", "--make-rprivate", "/")


def _run(*command: str | Path) -> str:
    # In a session of its own, Ctrl-C cannot interrupt the command halfway.
    done = subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, start_new_session=True
    )
    if done.returncode:
        raise SetupError(f"{' '.join(map(str, command))}: {done.stderr.strip()}")
    return done.stdout


class Disk:
    """The file system at ``path``. ``ask`` calls a method of ``fuse_server.DiskServer``."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "ext4"
        self._file = folder / "fuse" / "disk"
        self._control, self._servers_end = multiprocessing.Pipe()
        self._in_use = threading.Lock()

    @contextmanager
    def created(self, seed: int) -> Iterator[Disk]:
        """Create and mount an empty file system for the block."""
        self.path.mkdir(parents=True)
        self._file.parent.mkdir()
        with ExitStack() as stack:
            self._serve(seed, stack)
            _run("mkfs.ext4", "-q", f"-b{PAGE_BYTES}", "-N512", "-Enodiscard", self._file)
            stack.callback(self._unmount)
            self._mount()
            yield self

    def _serve(self, seed: int, stack: ExitStack) -> None:
        with open("/dev/fuse", "r+b", buffering=0) as fuse, self._servers_end:
            os.set_blocking(fuse.fileno(), False)
            options = b"fd=%d,rootmode=40000,user_id=0,group_id=0" % fuse.fileno()
            if _libc.mount(b"power-cuts", bytes(self._file.parent), b"fuse", 0, options):
                raise SetupError(f"cannot mount a FUSE file system: {os.strerror(ctypes.get_errno())}")
            stack.callback(_run, "umount", "--lazy", "--no-canonicalize", self._file.parent)
            handles = fuse.fileno(), self._servers_end.fileno()
            command = [
                sys.executable,
                "-m",
                "tests.system.faults.power.fuse_server",
                *map(str, (*handles, seed)),
            ]
            server = subprocess.Popen(command, cwd=_ROOT, pass_fds=handles, start_new_session=True)
        stack.callback(server.wait)
        stack.callback(self._control.close)

    def ask(self, method: str, *arguments: object) -> Any:
        self._control.send((method, *arguments))
        return self._control.recv()

    def power_on(self) -> None:
        """Drop the page cache and the lost writes after a cut, and let ext4 recover from its journal."""
        with self._in_use:
            self._unmount()
            self.ask("power_on")
            self._mount()

    def sync(self) -> None:
        _run("sync", "--file-system", self.path)

    def write_back(self, path: Path, rng: random.Random) -> None:
        """Write some dirty pages of a file without a flush, as the kernel may do at any time.

        The first two pages are LMDB's meta pages, which so reach the disk before the pages they point to.
        """
        with self._in_use, suppress(FileNotFoundError), path.open("rb") as file:
            pages = os.fstat(file.fileno()).st_size // PAGE_BYTES + 1
            for extent in ((rng.randrange(2), rng.randint(1, 2)), (rng.randrange(pages), pages // 8 + 1)):
                offset, size = (ctypes.c_int64(number * PAGE_BYTES) for number in extent)
                _libc.sync_file_range(file.fileno(), offset, size, _SYNC_FILE_RANGE_WRITE)

    def _mount(self) -> None:
        _run("mount", "-o", "loop", self._file, self.path)  # takes a free device, and frees it at the unmount

    def _unmount(self) -> None:
        def is_released() -> bool:
            if self.path.is_mount():
                with suppress(SetupError):  # a child of the member may still be exiting
                    _run("umount", self.path)
            return not _run("losetup", "--associated", self._file)

        try:
            wait_until(is_released, f"the unmount of {self.path}")
        except AssertionError as error:
            raise SetupError(str(error)) from None
