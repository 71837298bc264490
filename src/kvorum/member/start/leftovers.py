"""Finds what ``kvorumutl`` has left in a member's way, and the one command line that fixes all of it.

That is a data directory that is not finished, or files that belong to another user, usually root. Some of
these files would fail only at a later snapshot, so the member checks them before it changes anything.

A wrong setting may name the files of another program, so the advice has a command only for those of root.
"""

import os
import pwd
import re
import shlex
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvorum.config.settings import Config
from kvorum.storage import layout
from kvorum.storage.unfinished_command import UnfinishedCommand, is_running, read_command

_WRITTEN_FILES: Final = re.compile(r"lock|db|kvorum\.lmdb|\d\.tmp|[0-9a-f-]{33}\.(snap|wal|wal\.broken)")
"""Other files, such as an operator's copy of the database, must not prevent a start."""
_ALL: Final = os.R_OK | os.W_OK | os.X_OK


class LeftoverError(OSError):
    """The member must not start. ``advice`` ends with the command, if one is known."""

    def __init__(self, problem: str, advice: str) -> None:
        super().__init__(f"{problem}; {advice}")
        self.problem: Final = problem
        self.advice: Final = advice


def check_leftovers(config: Config, *, may_wait: bool = False, read_only: bool = False) -> None:
    """Raise LeftoverError if an operator must act first.

    A member that ``may_wait`` for its cluster checks again before it opens its files. Until then it ignores
    an unfinished command of its own user, because in a container that can be repeated only while it runs.
    Unless ``read_only`` is set, this removes the reservation of a command that has done all its work.
    """
    root = Path(os.path.realpath(config.data_dir))
    note = root / layout.UNFINISHED_COMMAND_FILE
    data, tls = list(_denied_data(root, config.wal_dir)), list(_denied_tls_files(config))
    _check_other_owners(data)
    _check_shared_tls_files(tls)
    _check_sandbox(root, config.wal_dir)
    denied = [*data, *tls]
    if os.path.isfile(note) and _is_missing(root / layout.MEMBER / "snap"):
        with suppress(FileNotFoundError, PermissionError), note.open("rb") as file:
            if _is_foreign(note) or not may_wait:
                if is_running(file):
                    raise LeftoverError(f"`kvorumutl` is still writing to {root}", "wait until it has ended")
                raise _interrupted(note, read_command(file), denied)
    elif os.path.isfile(note) and not (denied or read_only):  # the command ended after its last rename
        with suppress(OSError):
            note.unlink()
    if denied:
        problem = f"{denied[0]}: permission denied, because it belongs to another user"
        if root in denied and _is_missing(root / layout.MEMBER):
            problem += "; it has no data, so repeat any restore that was meant to fill it"
        line = " && ".join(_commands_for(denied))
        raise LeftoverError(problem, f"{_caution(data)}run as root: {line}")


def _check_other_owners(denied: Iterable[Path]) -> None:
    """Refuse the data of a user other than root, whose program would fail after a chown."""
    for path in map(_obstacle, denied):
        if _is_foreign(path) and path.stat().st_uid != 0:
            raise LeftoverError(
                f"{path}: permission denied, because it belongs to the user {_owner(path)}",
                "check --data-dir and --wal-dir, and the user that runs this command; if they are right, stop"
                " the program that uses these files first, and then copy them or change their owner",
            )


def _check_shared_tls_files(denied: Iterable[Path]) -> None:
    """Refuse TLS files of another program, and those in a closed folder, which may protect other keys."""
    for path in denied:
        if (obstacle := _obstacle(path)) != path or path.stat().st_uid != 0:
            raise LeftoverError(
                f"{path}: permission denied, because {obstacle} belongs to the user {_owner(obstacle)}",
                "copy the member's key and certificates into a directory of its own, give the copies to its"
                " user, and name them in the settings; copy them again after each renewal",
            )


def _check_sandbox(root: Path, wal_dir: str) -> None:
    """Refuse a read-only folder under systemd, where the usual cause is ``ProtectSystem=``."""
    if "INVOCATION_ID" not in os.environ or os.path.isdir(layout.converted_folder(root)):
        return
    blocked = []
    for name, folder in ((str(root), root / layout.MEMBER), (wal_dir, Path(os.path.realpath(wal_dir)))):
        nearest = next(path for path in (folder, *folder.parents) if os.path.exists(path))
        if name and os.statvfs(nearest).f_flag & os.ST_RDONLY:
            blocked.append(os.path.realpath(name))
    if blocked:
        raise LeftoverError(
            f"{' and '.join(blocked)}: Read-only file system",
            "unless the disk itself is mounted read-only, create the directory if it is missing, and add it"
            " to ReadWritePaths= of the systemd unit with `systemctl edit`",
        )


def _caution(denied: Iterable[Path]) -> str:
    """Return the words that precede a command for folders whose contents this user cannot see."""
    unseen = {path for path in denied if not _may(path, os.R_OK | os.X_OK) and not os.path.isfile(path)}
    names = " and ".join(sorted(str(path) for path in unseen if unseen.isdisjoint(path.parents)))
    return names and (
        f"the member cannot look into {names}, so check first that the files there are this member's and"
        " that no other program uses them; only then "
    )


def _obstacle(path: Path) -> Path:
    """Return the first closed folder above a path, or else the path."""
    return next(iter(_closed_parents(path)), path)


def _owner(path: Path) -> str:
    user = path.stat().st_uid
    with suppress(KeyError):
        return pwd.getpwuid(user).pw_name
    return str(user)


def _interrupted(note: Path, command: UnfinishedCommand, denied: Sequence[Path]) -> LeftoverError:
    problem = f"`kvorumutl` was interrupted and left {note}"
    advice = "convert or restore the directory again"
    if command.data_dir != str(note.parent):  # the directory was moved, so the command would not fill it
        return LeftoverError(problem, advice)
    created = [Path(path) for path in (command.data_dir, command.wal_dir) if path]
    # The owner of the file does not tell who will repeat the command, because systemd may have changed it.
    line = " && ".join([command.shell_line, *_commands_for([*created, *denied])])
    pipe = "with the backup on its stdin, " if command.reads_pipe else ""
    caution = _caution(path for path in denied if not any(map(path.is_relative_to, created)))
    return LeftoverError(problem, f"{advice}; {caution}{pipe}run as root: {f'({line})' if pipe else line}")


def _denied_data(root: Path, wal_dir: str) -> Iterator[Path]:
    """Yield the folders and files that need a new owner, with all that is in them."""
    member = root / layout.MEMBER
    if os.path.isdir(layout.converted_folder(root)):
        member, wal_dir = layout.converted_folder(root), wal_dir and layout.converted_wal_dir(wal_dir)
    # A wrong flag may name a folder such as /var/lib, for which chown would be harmful advice.
    if _is_denied(root, _ALL) and (os.path.isdir(member) or not _entries(root)):
        yield root
    member, snap, wal = (
        Path(os.path.realpath(path)) for path in (member, member / "snap", wal_dir or member / "wal")
    )
    for folder in (member, snap, wal):
        entries = [path for path in _entries(folder) if not os.path.islink(path)]
        files = [path for path in entries if _WRITTEN_FILES.fullmatch(path.name)]
        folders = [path for path in entries if folder == snap and path.match("tmp*") and os.path.isdir(path)]
        if files or not entries or folder.is_relative_to(root):
            folders.append(folder)
        for paths, mode in ((folders, _ALL), (files, os.R_OK | os.W_OK)):
            for path in (path for path in paths if _is_denied(path, mode)):
                yield from (path, member) if path.is_relative_to(member) else (path,)


def _denied_tls_files(config: Config) -> Iterator[Path]:
    """Yield single files, because their folder may also have the key of a CA."""
    for tls, urls in (
        (config.peer_tls, config.listen_peer_urls),
        (config.client_tls, config.listen_client_urls),
    ):
        if any(url.scheme in ("https", "unixs") for url in urls):
            for name in filter(None, (tls.key_file, tls.cert_file, tls.trusted_ca_file)):
                if _is_denied(path := Path(os.path.realpath(name)), os.R_OK):
                    yield path


def _is_denied(path: Path, mode: int) -> bool:
    """Return whether another owner prevents an access. The access itself reports any other cause."""
    if closed := _closed_parents(path):  # no advice opens a home directory
        return _is_foreign(closed[0]) and not re.fullmatch(r"/root|/home(/[^/]+)?", str(closed[0]))
    if not _is_foreign(path) or _may(path, mode):
        return False
    return not (mode & os.W_OK and os.statvfs(path).f_flag & os.ST_RDONLY)


def _closed_parents(path: Path) -> list[Path]:
    """Return the folders above a path that this user cannot enter, from the top."""
    closed = [folder for folder in reversed(path.parents) if not _may(folder, os.X_OK)]
    return closed if closed and os.path.isdir(closed[0]) else []


def _may(path: Path, mode: int) -> bool:
    """Ask in both ways: the first ignores capabilities, and old container runtimes refuse the second."""
    return os.access(path, mode) or os.access(path, mode, effective_ids=True)


def _is_foreign(path: Path) -> bool:
    with suppress(OSError):
        return path.stat().st_uid != os.geteuid()
    return False


def _is_missing(path: Path) -> bool:
    with suppress(OSError):
        return not path.stat()
    return not _closed_parents(path)


def _entries(folder: Path) -> list[Path]:
    with suppress(OSError):
        return sorted(path for path in folder.iterdir() if path.name != layout.LOST_AND_FOUND)
    return []


def _commands_for(paths: Iterable[Path]) -> Iterator[str]:
    """Yield the commands that give paths to this user. ``chown -R`` follows no links."""
    named = set(paths)
    tops = sorted(path for path in named if named.isdisjoint(path.parents))
    if closed := sorted({str(folder) for path in tops for folder in _closed_parents(path)}):
        yield shlex.join(["chmod", "go+x", *closed])
    try:
        owner = f"{pwd.getpwuid(os.geteuid()).pw_name}:"
    except KeyError:
        owner = f"{os.geteuid()}:{os.getegid()}"
    yield shlex.join(["chown", "-R", owner, *map(str, tops)])
