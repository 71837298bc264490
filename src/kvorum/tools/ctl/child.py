"""The command that ``lock`` or ``watch`` runs, started as Go's ``os/exec`` does it and with Go's errors."""

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final
lazy import ctypes

from kvorum.base.golang import quote
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError

_EXIT_SIGNAL: Final = 255
"""The exit status of etcdctl if a signal has ended the command."""
_POLL_SECONDS: Final = 0.05
_PR_SET_PDEATHSIG: Final = 1
_SIGKILL: Final = 9


def run_child(
    command: Sequence[bytes],
    environment: Mapping[str, str],
    supervise: Callable[[subprocess.Popen[bytes]], object] = lambda _: None,
    *,
    ends_with_parent: bool = False,
) -> None:
    """Run a command to its end. It gets no input, and inherits the other descriptors.

    ``supervise`` is called once it has started. With ``ends_with_parent``, Linux kills it if this process
    is killed.

    Raises:
        CtlError: The command cannot start, or has failed. The code is then its exit status.
    """
    words = [os.fsdecode(word) for word in command]
    prepare = None
    if ends_with_parent and sys.platform == "linux":
        prepare = partial(ctypes.CDLL(None).prctl, _PR_SET_PDEATHSIG, ctypes.c_ulong(_SIGKILL))
    try:
        child = subprocess.Popen(
            words,
            env=environment,
            stdin=subprocess.DEVNULL,
            close_fds=False,
            preexec_fn=prepare,
        )
    except ValueError:
        raise CtlError(EXIT_ERROR, "exec: environment variable contains NUL") from None
    except OSError as error:
        if path := words[0] if os.sep in words[0] else shutil.which(words[0]):
            raise CtlError(EXIT_ERROR, f"fork/exec {path}: {str(error.strerror).lower()}") from None
        raise CtlError(EXIT_ERROR, f"exec: {quote(words[0])}: executable file not found in $PATH") from None
    with child:
        try:
            supervise(child)
            status = child.wait()
        except KeyboardInterrupt:
            child.kill()
            raise
    if status > 0:
        raise CtlError(status, f"exit status {status}")
    if status < 0:
        name = signal.strsignal(-status) or f"signal {-status}"
        raise CtlError(_EXIT_SIGNAL, f"signal: {name[:1].lower()}{name[1:]}")


def end_child(child: subprocess.Popen[bytes], grace_seconds: float) -> None:
    """Send SIGTERM to a command and its descendants, and SIGKILL to those that remain after some time.

    The command has no process group of its own, because it would lose the terminal and Ctrl-C with that.
    """
    family, deadline = _family({child.pid}), time.monotonic() + grace_seconds
    child.terminate()
    _send(family - {child.pid}, signal.SIGTERM)
    while (child.poll() is None or family) and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
        family = _family(family)
    child.kill()
    if sys.platform == "linux":
        _send(family - {child.pid}, signal.SIGKILL)


def _family(roots: set[int]) -> set[int]:
    """Return those of some processes that still run, and their descendants. Only Linux lists any."""
    parents = {}
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, ValueError):  # it has ended meanwhile
            state, parent = (path / "stat").read_bytes().rpartition(b")")[2].split()[:2]
            if state != b"Z":
                parents[int(path.name)] = int(parent)
    found = roots & parents.keys()
    while children := {pid for pid, of in parents.items() if of in found} - found:
        found |= children
    return found


def _send(pids: set[int], number: int) -> None:
    for pid in pids:
        with suppress(OSError):  # it has ended, or belongs to another user
            os.kill(pid, number)
