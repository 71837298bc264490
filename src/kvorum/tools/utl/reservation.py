"""Reserves the data directory that a command will create, before the command reads its source.

The reservation (``storage/unfinished_command.py``) ends when the command succeeds, or fails in front of its
operator. After any other end, which includes SIGTERM and a pipe that was cut, a member refuses the directory
and names the command, which can be repeated.
"""

import os
import select
import shlex
import shutil
import stat
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import IO

from kvorum.base.presence import exists
from kvorum.runtime.system.file_sync import sync_file, sync_path
from kvorum.storage import layout
from kvorum.storage.unfinished_command import PASSABLE_MODE, UnfinishedCommand, is_running, read_command
from kvorum.storage.wal.disk import PRIVATE_DIR_MODE
from kvorum.tools.utl.datadir import DataDirError
from kvorum.tools.utl.piped_backup import PipeError


def describe(arguments: Sequence[str], data_dir: str, wal_dir: str, *, reads_pipe: bool) -> UnfinishedCommand:
    """Return how another shell can repeat this call of ``kvorumutl``."""
    program = Path(sys.argv[0]).parent / "kvorumutl"
    line = shlex.join([str(program.absolute()) if os.path.isfile(program) else program.name, *arguments])
    with suppress(FileNotFoundError):  # the operator may have deleted the current directory
        line = f"cd {shlex.quote(os.getcwd())} && {line}"
    wal_dir = wal_dir and os.path.realpath(wal_dir)
    return UnfinishedCommand(line, os.path.realpath(data_dir), wal_dir, reads_pipe)


@contextmanager
def reserving(command: UnfinishedCommand) -> Iterator[None]:
    """Reserve a command's directory during the block.

    Raises:
        DataDirError: Another command is creating it.
        OSError: The directory cannot be written.
    """
    root = Path(command.data_dir)
    path, is_new = root / layout.UNFINISHED_COMMAND_FILE, not exists(root)
    is_repeated = os.path.lexists(path)
    if exists(root / layout.MEMBER) or not (is_repeated or layout.is_vacant(root)):
        yield  # the command refuses the directory in its own words
        return
    with ExitStack() as stack:
        file = _create(command, stack)
        if is_running(file):
            raise DataDirError(f"another kvorumutl is still writing to {root}: wait until it has ended")
        wal = Path(command.wal_dir)
        if command.wal_dir and read_command(file).wal_dir == command.wal_dir:
            _remove_separate_log(root, wal, path.stat().st_mtime_ns)
        is_reported = False
        try:
            if not (command.wal_dir and exists(wal)):  # the command refuses that log, which is not its own
                _write(file, command)
            yield
            is_reported = True
        except PipeError as error:
            raise PipeError(f"{error}; repeat the restore, or delete {path} to give it up") from None
        except (Exception, KeyboardInterrupt) as error:
            # SIGTERM raises a subclass of KeyboardInterrupt. No operator watches a reboot or a timeout.
            is_watched = isinstance(error, Exception) or type(error) is KeyboardInterrupt
            is_reported = is_watched and not _is_output_closed()
            raise
        finally:
            if exists(root / layout.MEMBER) or (is_reported and not is_repeated):
                file.close()  # NFS would keep an open file under another name
                _release(root, makes_private=is_new or is_repeated)


def _create(command: UnfinishedCommand, stack: ExitStack) -> IO[bytes]:
    """Open the file, so that the member's user can read it. ``stack`` removes new folders that stay empty."""
    root = Path(command.data_dir)
    path = root / layout.UNFINISHED_COMMAND_FILE
    above_log = [folder for folder in Path(command.wal_dir).parents if not folder.is_relative_to(root)]
    umask = os.umask(0o022)
    try:
        for folder in reversed((root, *root.parents, *above_log)):
            if not exists(folder):
                folder.mkdir(PASSABLE_MODE if os.geteuid() == 0 else PRIVATE_DIR_MODE, exist_ok=True)
                stack.callback(_remove_if_empty, folder)
                if folder != root:
                    sync_path(folder.parent)
        handle = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o644)
    finally:
        os.umask(umask)
    file = stack.enter_context(os.fdopen(handle, "r+b", buffering=0))
    if os.fstat(handle).st_nlink > 1:
        raise DataDirError(f"{path} is a link to another file: remove it")
    return file


def _write(file: IO[bytes], command: UnfinishedCommand) -> None:
    file.seek(0)
    file.write(command.encode())
    file.truncate()
    sync_file(file.fileno())
    sync_path(command.data_dir)
    with suppress(PermissionError):  # then this command has not created the directory
        sync_path(Path(command.data_dir).parent)


def _remove_separate_log(root: Path, wal: Path, began_ns: int) -> None:
    """Remove the log of the interrupted call, which gets its name just before the member's folder does."""
    member, unfinished = layout.unfinished(root / layout.MEMBER), layout.unfinished(wal)
    # The log's temporary folder is created before the database, so only the rename can have removed it.
    is_renamed = exists(member / "snap" / layout.DATABASE_FILE) and not exists(unfinished)
    if is_renamed and exists(wal) and wal.stat().st_mtime_ns >= began_ns:
        wal.rename(unfinished)
    if exists(member) and exists(unfinished):
        shutil.rmtree(member / "snap", ignore_errors=True)
        shutil.rmtree(unfinished)


def _is_output_closed() -> bool:
    """Return whether the terminal has hung up, or the reader of stdout or stderr is gone."""
    outputs = select.poll()
    for handle in (1, 2):
        outputs.register(handle, select.POLLOUT)
    return any(events & (select.POLLERR | select.POLLHUP) for _, events in outputs.poll(0))


def _release(root: Path, *, makes_private: bool) -> None:
    handle = os.open(root, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        if makes_private and (mode := stat.S_IMODE(os.fstat(handle).st_mode)) & 0o777 == PASSABLE_MODE:
            os.fchmod(handle, mode & ~0o077)
        with suppress(FileNotFoundError):  # the member has started already
            os.unlink(layout.UNFINISHED_COMMAND_FILE, dir_fd=handle)
    finally:
        os.close(handle)
    sync_path(root)


def _remove_if_empty(folder: Path) -> None:
    with suppress(OSError):
        folder.rmdir()
