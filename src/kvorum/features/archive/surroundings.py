"""What the archiver needs from its process, and what the simulator replaces."""

import os
import secrets
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple, Protocol

from kvorum.features.archive.errors import ArchiveError, is_panic
from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.storage import small_files
from kvorum.storage.wal.disk import OsDisk


class RunInThread(Protocol):
    """Runs a blocking call without holding the event loop."""

    def __call__[T](self, call: Callable[[], T], /) -> Awaitable[T]: ...


async def run_in_thread[T](call: Callable[[], T]) -> T:
    """Run a call to the store. A store that hangs holds only this thread, and not the end of the program."""
    return await in_own_thread(partial(_without_panic, call), "kvorum-archive", daemon=True)


def _without_panic[T](call: Callable[[], T]) -> T:
    """Turn a library's panic into an error, because it would pass all handlers and end the calling task."""
    try:
        return call()
    except BaseException as error:
        if is_panic(error):
            raise ArchiveError(f"a library has panicked: {' '.join(str(error).split())}") from error
        raise


def replace_text(path: Path, text: str) -> None:
    """Write a small file of the member, so that a kill leaves the old or the new text. It blocks.

    The text stays plain, so that release 0.3.0 continues the same timeline after a rollback.
    """
    small_files.replace(OsDisk(), path, lambda _unfinished: os.fsencode(text), is_durable=False)


class Surroundings(NamedTuple):
    """Threads, and the random part of names, which has the given number of bytes."""

    run_in_thread: RunInThread = run_in_thread
    random_hex: Callable[[int], str] = secrets.token_hex
