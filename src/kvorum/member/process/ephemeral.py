"""``kvorum --ephemeral``: a member for tests, with temporary data on free ports.

When it serves clients, it prints one line of JSON to its standard output::

    {"endpoints": ["http://127.0.0.1:41234"], "name": "default", "pid": 4711}

It stops when the process that started it ends, even by SIGKILL, and its data is removed. All flags can be
added. With ``--data-dir``, the data stays and is synced to disk. Variables ``ETCD_*`` have no effect, so that
a test does not depend on them.

Programs that embed a member (``embed/``) also set failpoints. With ``KVORUM_FAILPOINTS_FROM_INPUT``, each
line ``name=terms`` of the standard input sets one, and is printed again when it is in force. The line
``clock=seconds`` moves the wall clock.
"""

import io
import json
import os
import signal
import tempfile
import threading
from collections.abc import Mapping, MutableMapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvorum.base.presence import exists
from kvorum.config.flag_table import FLAGS
from kvorum.config.flags import FlagError, Value, parse_command_line
from kvorum.config.settings import DEFAULT_NAME, Config
from kvorum.member.process import clock_steps
from kvorum.member.process.fork_client import FAILPOINTS_FROM_INPUT
from kvorum.member.process.parent_exit import end_with, remove_at_end
from kvorum.runtime import failpoint
from kvorum.storage import layout
from kvorum.storage.layout import LOCK_NAME
from kvorum.storage.wal.errors import WalLockedError
from kvorum.storage.wal.segments import wait_for_lock

CLOCK: Final = "clock"
"""The name for steps of the wall clock, among those of failpoints."""
ANY_PORT: Final = "http://127.0.0.1:0"
_UNLOCK_SECONDS: Final = 3.0
"""The member of a program that has crashed notices that within a second, and then stops."""


def prepare(arguments: Sequence[str], environment: MutableMapping[str, str]) -> list[str]:
    """Return the complete command line, and tie the member to the parent process. Raises FlagError."""
    for name in [name for name in environment if name.startswith("ETCD_")]:
        del environment[name]
    parent = os.getppid()
    given = parse_command_line(arguments, FLAGS).values
    kept = given.get("data-dir")
    if kept == "":
        raise FlagError("--data-dir is empty; leave it out for temporary data")
    if kept is not None:
        _wait_unlocked(Path(str(kept)))
    elif given.get("wal-dir"):
        raise FlagError("--wal-dir needs --data-dir, because the log would outlive temporary data")
    else:
        directory = tempfile.mkdtemp(prefix="kvorum-")
        remove_at_end(directory)
        # Nothing reads the data after this process, so it need not reach the disk.
        arguments = [f"--data-dir={directory}", "--unsafe-no-fsync", *arguments]
    end_with(parent)
    if environment.pop(FAILPOINTS_FROM_INPUT, ""):
        threading.Thread(target=_set_failpoints, name="kvorum-failpoints", daemon=True).start()
    return complete_flags(arguments)


def complete_flags(arguments: Sequence[str]) -> list[str]:
    """Return the command line of a cluster of one, by default on free ports. Raises FlagError."""
    given = parse_command_line(arguments, FLAGS).values
    if "config-file" in given:
        raise FlagError("--ephemeral cannot be used with --config-file, which replaces all flags")
    defaults = _addresses(given) | {"log-level": "error"}
    return [*(f"--{name}={text}" for name, text in defaults.items() if name not in given), *arguments]


def print_address(config: Config) -> None:
    """Print where the member serves clients. Stop the member if no process reads that.

    The parent may have ended before this process knew its ID.
    """
    endpoints = [str(url) for url in config.advertise_client_urls]
    if not _print(json.dumps({"endpoints": endpoints, "name": config.name, "pid": os.getpid()})):
        os.kill(os.getpid(), signal.SIGTERM)


def _wait_unlocked(data_dir: Path) -> None:
    """Wait a while for another member to leave a directory. The start reports all errors."""
    with suppress(OSError, WalLockedError):
        folder = layout.member_folder(data_dir)
        if exists(folder / LOCK_NAME):  # a folder of etcd has none, and must not get one
            wait_for_lock(str(folder), _UNLOCK_SECONDS).release()


def _addresses(given: Mapping[str, Value]) -> dict[str, str]:
    """Return the flags for addresses, which depend on each other."""

    def text(name: str, default: str) -> str:
        urls = given.get(name)
        return ",".join(map(str, urls)) if isinstance(urls, tuple) else default

    clients, peers = text("listen-client-urls", ANY_PORT), text("listen-peer-urls", ANY_PORT)
    advertised = text("initial-advertise-peer-urls", peers)
    name = given.get("name", DEFAULT_NAME)
    return {
        "listen-client-urls": clients,
        "listen-peer-urls": peers,
        "advertise-client-urls": clients,
        "initial-advertise-peer-urls": advertised,
        "initial-cluster": ",".join(f"{name}={url}" for url in advertised.split(",")),
    }


def _set_failpoints() -> None:
    """Set failpoints until the input ends. Empty terms disable one.

    ``sys.stdin`` has a lock, which the interpreter needs when it exits. So this reads without it.
    """
    for raw in io.FileIO(0, closefd=False):
        line = raw.decode().strip()
        name, _, terms = line.partition("=")
        try:
            if name == CLOCK:
                clock_steps.step(float(terms))
            else:
                woken = failpoint.woken(name)
                if terms:
                    failpoint.set_terms(name, terms)
                else:
                    failpoint.clear_terms(name)
                woken.set()  # ends the sleeps of the former terms
        except KeyError, ValueError:
            _print("invalid")
        else:
            _print(line)


def _print(line: str) -> bool:
    """Print a line. Returns False if the reader has closed its pipe."""
    try:
        os.write(1, f"{line}\n".encode())
    except BrokenPipeError:
        return False
    return True
