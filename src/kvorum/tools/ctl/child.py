"""The command that ``lock`` or ``watch`` runs, started as Go's ``os/exec`` does it and with Go's errors."""

import os
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence
from typing import Final

from kvorum.base.golang import quote
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError

_EXIT_SIGNAL: Final = 255
"""The exit status of etcdctl if a signal has ended the command."""


def run_child(command: Sequence[bytes], environment: Mapping[str, str]) -> None:
    """Run a command to its end. It gets no input, and inherits the other descriptors.

    Raises:
        CtlError: The command cannot start, or has failed. The code is then its exit status.
    """
    words = [os.fsdecode(word) for word in command]
    try:
        status = subprocess.call(words, env=environment, stdin=subprocess.DEVNULL, close_fds=False)
    except ValueError:
        raise CtlError(EXIT_ERROR, "exec: environment variable contains NUL") from None
    except OSError as error:
        if path := words[0] if os.sep in words[0] else shutil.which(words[0]):
            raise CtlError(EXIT_ERROR, f"fork/exec {path}: {str(error.strerror).lower()}") from None
        raise CtlError(EXIT_ERROR, f"exec: {quote(words[0])}: executable file not found in $PATH") from None
    if status > 0:
        raise CtlError(status, f"exit status {status}")
    if status < 0:
        name = signal.strsignal(-status) or f"signal {-status}"
        raise CtlError(_EXIT_SIGNAL, f"signal: {name[:1].lower()}{name[1:]}")
