"""Replays the system calls of real programs against what POSIX promises after a power cut. It needs no root.

The content of a file is safe once the file is synced, and a name once its directory is synced. Nothing else
is, although ext4 often keeps more. ``Replay.faults`` names the files below a folder that break a rule:

1. When the programs have ended, a cut leaves every file as it is, and brings back no removed one.
2. A file or a directory is safe before a rename or a link gives it its name, so that no cut leaves a part.
3. The thread that gives such a name makes it safe before it writes to a terminal, a pipe or a socket, which
   is how it tells a user or the event loop that it is done. So another job's sync hides no missing one.
"""

import os
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from tests.support import peers

_WRITES = ("write", "writev", "pwrite64", "pwritev", "pwritev2", "ftruncate", "fallocate", "sendfile")
_OTHERS = (
    "openat", "?mkdir", "mkdirat", "?rename", "?renameat", "renameat2", "?link", "linkat", "?unlink",
    "unlinkat", "?rmdir", "fsync", "fdatasync", "io_submit", "copy_file_range", "sendto", "sendmsg",
)  # fmt: skip
"""With a question mark, strace accepts a call that the architecture lacks."""
_LINE = re.compile(r"^(\d+) +(\w+)\((.*)\) += (.*)\n", re.MULTILINE)
_SIGNAL_NUMBER = re.compile(r', "\\(2|17)", 1$')
"""Python's handler of SIGINT and SIGTERM writes this to the event loop, on whichever thread it interrupts."""
_DESCRIPTOR = re.compile(r"(\d+)<([^>]*)>(\(deleted\))?")
_NAME = re.compile(r'(?:<([^>]*)>, )?"([^"]*)"')


@dataclass(eq=False)
class _Inode:
    is_synced: bool = True
    names: dict[str, _Inode] = field(default_factory=dict)
    synced_names: dict[str, _Inode] = field(default_factory=dict)

    def walk(self, path: Path) -> Iterator[tuple[Path, _Inode]]:
        yield path, self
        for name, inode in self.names.items():
            yield from inode.walk(path / name)

    def losses(self, top: Path) -> Iterator[tuple[Path, str]]:
        """Yield what a cut would change here and below."""
        for path, inode in self.walk(top):
            if not inode.is_synced:
                yield path, "its content is not synced"
            for name in inode.names.keys() | inode.synced_names.keys():
                if inode.names.get(name) is not inode.synced_names.get(name):
                    yield path / name, f"its {'name' if name in inode.names else 'removal'} is not synced"


def _read(path: Path) -> _Inode:
    names = {child.name: _read(child) for child in path.iterdir()} if path.is_dir() else {}
    return _Inode(True, names, dict(names))


class Replay:
    """Follows the programs that run in ``root`` with ``prefix`` before their command.

    The files that exist at its creation count as safe. ``trace`` is a new file outside of ``root``.
    """

    def __init__(self, root: Path, trace: Path) -> None:
        self.root, self._trace = root.resolve(), trace
        calls = ",".join((*_WRITES, *_OTHERS))
        # -D keeps the program's process ID, -y names the files, and -z prints only the calls that succeed.
        options = "-D", "-f", "-y", "-z", "-qq", "-s1", "-A", "--seccomp-bpf"
        self.prefix = peers.program("strace"), *options, f"--trace={calls}", f"--output={trace}"
        self._top = _read(self.root)
        self._is_synchronous: dict[tuple[str, _Inode], bool] = {}
        self._unreported: dict[str, list[tuple[Path, _Inode, _Inode]]] = {}
        """The names that each thread has given since its last report, with the directory and the inode."""
        self._faults: set[tuple[Path, str]] = set()
        self._changed: set[_Inode] = set()
        self.written: set[Path] = set()
        """After ``faults``: the files that the programs have created or changed, relative to ``root``."""

    def faults(self, *, interrupts_jobs: bool = False) -> list[tuple[Path, str]]:
        """Return the paths that break a rule, relative to ``root``. Call it once, after the programs' end.

        With ``interrupts_jobs``, a name needs no sync if the program has ended before its thread reported.
        """
        text = self._trace.read_text().replace(" <unfinished ...>\n", "")  # the next line has the rest
        for thread, call, arguments, result in _LINE.findall(text):
            self._replay(thread, call, arguments, result)
        present = dict(self._top.walk(self.root))
        assert present.keys() == dict(_read(self.root).walk(self.root)).keys(), "the replay has missed a call"
        self.written = {path.relative_to(self.root) for path in present if present[path] in self._changed}
        found = {fault for fault in self._faults if fault[0] in present} | {*self._top.losses(self.root)}
        if interrupts_jobs:
            found -= {
                (given[0], "its name is not synced") for each in self._unreported.values() for given in each
            }
        return sorted((path.relative_to(self.root), reason) for path, reason in found)

    def _replay(self, thread: str, call: str, arguments: str, result: str) -> None:
        if call == "openat":
            self._open(arguments.rpartition('"')[2], result)
        elif call.startswith(("mkdir", "rename", "link", "unlink", "rmdir")):
            paths = [Path(os.path.normpath(self.root / at / name)) for at, name in _NAME.findall(arguments)]
            self._change_names(thread, call, paths)
        elif descriptors := _DESCRIPTOR.findall(arguments):
            number, path, is_deleted = descriptors[-1 if call == "copy_file_range" else 0]
            if not path.startswith("/") or path.startswith("/dev/"):
                if not _SIGNAL_NUMBER.search(arguments):
                    self._report(thread)
            elif not is_deleted and (inode := self._find(Path(path))):
                if call in ("fsync", "fdatasync", "io_submit"):  # Kvorum submits nothing but syncs
                    inode.is_synced, inode.synced_names = True, dict(inode.names)
                else:
                    self._changed.add(inode)
                    if not (self._is_synchronous.get((number, inode)) or "RWF_DSYNC" in arguments):
                        inode.is_synced = False

    def _find(self, path: Path) -> _Inode | None:
        inode = self._top if path.is_relative_to(self.root) else None
        for name in path.parts[len(self.root.parts) :]:
            inode = inode and inode.names.get(name)
        return inode

    def _open(self, flags: str, result: str) -> None:
        number, name, is_deleted = _DESCRIPTOR.findall(result)[0]
        path = Path(name)
        if is_deleted or not (directory := self._find(path.parent)):
            return
        if "O_CREAT" in flags and path.name not in directory.names:
            self._changed.add(directory.names.setdefault(path.name, _Inode()))
        elif "O_TRUNC" in flags:
            directory.names[path.name].is_synced = False
        if inode := directory.names.get(path.name):
            self._is_synchronous[number, inode] = bool(re.search(r"\bO_D?SYNC\b", flags))

    def _change_names(self, thread: str, call: str, paths: list[Path]) -> None:
        source, target = paths[0], paths[-1]
        if not (directory := self._find(target.parent)):
            return
        if call.startswith("mkdir"):
            directory.names[target.name] = _Inode()
        elif call.startswith(("unlink", "rmdir")):
            directory.names.pop(target.name, None)
        else:
            former = self._find(source.parent)
            assert former, f"{source} comes from outside"
            inode = former.names[source.name]
            if call.startswith("rename"):
                del former.names[source.name]
            directory.names[target.name] = inode
            self._faults |= {(path, f"{loss} before it gets its name") for path, loss in inode.losses(target)}
            self._unreported.setdefault(thread, []).append((target, directory, inode))

    def _report(self, thread: str) -> None:
        for path, directory, inode in self._unreported.pop(thread, ()):
            if self._find(path.parent) is not directory:
                continue  # it has been moved meanwhile, so the path now means another file
            if directory.names.get(path.name) is inode is not directory.synced_names.get(path.name):
                self._faults.add((path, "its thread reports before its name is synced"))
