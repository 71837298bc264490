"""Gives the files that root has created for a member to the member's user.

That user controls the folders, and could use a link to obtain any other file. So each path is opened one
name at a time, and the owner is changed through the open file.
"""

import os
import stat
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path


def hand_over(path: Path, owner: os.stat_result) -> None:
    """Give a file, or a folder with its contents, the owner of another file. Only root does anything.

    A path that is unsafe keeps its owner, which the member reports at its start. Raises OSError.
    """
    if os.geteuid() != 0:
        return
    with ExitStack() as handles:
        handle = handles.enter_context(_opened("/", None))
        for name in path.absolute().parts[1:]:
            entry = os.lstat(name, dir_fd=handle)
            users = {entry.st_uid, os.fstat(handle).st_uid} - {0}
            handle = handles.enter_context(_opened(name, handle))
            found = os.fstat(handle)
            if not os.path.samestat(entry, found) and users - {found.st_uid}:
                return  # a user's link may only lead to what that user already owns
        _change_owner(handle, owner)


def _change_owner(handle: int, owner: os.stat_result) -> None:
    """Change a folder after its contents, so that the user cannot enter it meanwhile."""
    found = os.fstat(handle)
    is_folder = stat.S_ISDIR(found.st_mode)
    for name in os.listdir(handle) if is_folder else ():
        if not stat.S_ISLNK(os.lstat(name, dir_fd=handle).st_mode):
            with _opened(name, handle, os.O_NOFOLLOW) as inner:
                _change_owner(inner, owner)
    if found.st_uid == 0 and (is_folder or found.st_nlink == 1):
        with suppress(PermissionError):  # root may lack the capability in a container
            os.fchown(handle, owner.st_uid, owner.st_gid)


@contextmanager
def _opened(name: str, folder: int | None, flags: int = 0) -> Iterator[int]:
    handle = os.open(name, os.O_RDONLY | os.O_NONBLOCK | flags, dir_fd=folder)
    try:
        yield handle
    finally:
        os.close(handle)
