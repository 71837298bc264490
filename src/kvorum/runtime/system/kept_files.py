"""Keeps the files of the running release, so that a new one can be installed over a running process.

Python reads a module when it is first imported, and a child process reads all of its modules again. After an
upgrade, those files are missing or belong to another release. So ``keep`` copies the source of Kvorum and of
its dependencies into one unnamed file, and holds large extension modules open. Later imports, in this process
and in its children, use the installed file while it is unchanged, and otherwise the kept one.

A child process runs this module before it can import anything of Kvorum, so the module imports only the
standard library at once. Python itself and its standard library are not kept.

A server with its own Python needs no copy. ``deploy/install-service`` gives each of its releases a folder
that never changes, and deletes it only when no process holds its ``running.lock``.
"""

import marshal
import os
import runpy
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from importlib import machinery, util
from types import ModuleType
from typing import IO, Any, Final, final
lazy import fcntl
lazy import tempfile
lazy from glob import escape, glob
lazy from importlib.metadata import PathDistribution
lazy from pathlib import Path

lazy from kvorum.runtime.system.interpreter import is_frozen, module_command, options
lazy from kvorum.runtime.system.memory_file import memory_file

PACKAGES: Final = (
    "kvorum", "kvorum__mypyc", "bcrypt", "crc32c", "google._upb", "google.protobuf", "hpack", "httptools",
    "lmdb", "websockets", "cryptography", "_cffi_backend", "dns", "idna", "jwt", "yaml",
)  # fmt: skip
"""What a member may import late or in a child process. Other packages are loaded during its start."""
UNUSED: Final = (
    "kvorum.demo", "kvorum.embed", "kvorum.etcd3", "kvorum.testing", "kvorum.tools",
    "websockets.asyncio", "websockets.legacy", "websockets.sync", "websockets.trio",
)  # fmt: skip
"""The parts of these packages that no member, proxy or console imports."""
SUFFIXES: Final = [*machinery.EXTENSION_SUFFIXES, *machinery.SOURCE_SUFFIXES]
"""The endings of modules, in the order of preference."""
_METADATA: Final = ".dist-info/METADATA"
_NAMESPACES: Final = ("google", "google._upb")
_LARGEST_COPY: Final = 256 * 1024
"""A larger extension module is held open instead of copied, which costs a file descriptor but no space."""
_BUFFER_BYTES: Final = 120 * 1024
"""Most modules are small, and one write for many of them costs less."""

_BEGIN: Final = """
import marshal, os, sys
source, state = marshal.loads(os.pread({0}, {2}, {1}))
kept = sys.modules[{name!r}] = type(sys)({name!r})
exec(source, vars(kept))
kept.run_child(state, ({0}, {1}, {2}))
"""
type _Place = tuple[int, int, int]
"""The descriptor, offset and size of kept bytes."""
type _Stamp = tuple[int, int, float]
"""The inode, size and modification time of an installed file."""


@final
class _Release:
    """The kept files, as a finder for ``sys.meta_path``."""

    def __init__(self, state: dict[str, Any], state_place: _Place) -> None:
        self.python: Final[str] = state["python"]
        self.homes: Final[dict[str, str]] = state["homes"]
        """The folder that contains each top-level package."""
        self.files: Final[dict[str, tuple[_Place, _Stamp]]] = state["files"]
        self.state_place: Final = state_place

    def is_installed(self, path: str) -> bool:
        """Return whether the file at a path is still the one that was kept."""
        try:
            return _stamp(os.stat(path)) == self.files[path][1]
        except OSError:
            return False

    def read(self, path: str) -> bytes:
        descriptor, offset, size = self.files[path][0]
        return os.pread(descriptor, size, offset)

    def find_spec(
        self, name: str, path: Sequence[str] | None, _target: ModuleType | None = None
    ) -> machinery.ModuleSpec | None:
        if (home := self.homes.get(name.partition(".")[0])) is None:
            return None
        base = f"{home}/{name.replace('.', '/')}"
        for stem, folders in ((f"{base}/__init__", [base]), (base, None)):
            for suffix in SUFFIXES:
                if (file := stem + suffix) in self.files:
                    loader = (_SourceLoader if file.endswith(".py") else _ExtensionLoader)(name, file)
                    spec = machinery.ModuleSpec(name, loader, origin=file)
                    spec.has_location, spec.submodule_search_locations = True, folders
                    spec.cached = ""  # the loader computes this path anyway, and once is enough
                    return spec
        if name in _NAMESPACES:  # other distributions may have modules in them
            empty = machinery.ModuleSpec(name, None, is_package=True)
            return machinery.PathFinder.find_spec(name, path) or empty
        return None

    def find_distributions(self, context: Any) -> Iterator[Any]:
        """Yield a kept package for ``importlib.metadata``. crc32c reads its version when it is imported."""
        prefix = os.path.join(self.homes.get(context.name, ""), f"{context.name}-")
        for path in (one for one in self.files if one.startswith(prefix) and one.endswith(_METADATA)):
            found: Any = PathDistribution(Path(path).parent)
            found.read_text = {"METADATA": self.read(path).decode()}.get
            yield found


_kept: Final[list[_Release]] = []
"""Has one element once the files are kept."""


@final
class _SourceLoader(machinery.SourceFileLoader):
    """Loads kept source. It uses the cached bytecode only while that belongs to the same source."""

    def get_data(self, path: str) -> bytes:
        if path in _kept[0].files:
            return _kept[0].read(path)
        with open(path, "rb", buffering=0) as file:
            data = file.readall()
        if not _kept[0].is_installed(self.path):  # checked after the read, because an upgrade may be running
            raise FileNotFoundError(path)
        return data

    def path_stats(self, path: str) -> dict[str, Any]:
        _, size, modified = _kept[0].files[path][1]
        return {"mtime": modified, "size": size}

    def set_data(self, path: str, data: Any, *, _mode: int = 0o666) -> None:
        if _kept[0].is_installed(self.path):
            super().set_data(path, data, _mode=_mode)


@final
class _ExtensionLoader(machinery.ExtensionFileLoader):
    def create_module(self, spec: machinery.ModuleSpec) -> ModuleType:
        if _kept[0].is_installed(self.path):
            with suppress(ImportError):  # it has just been removed
                return super().create_module(spec)
        (descriptor, _, size), stamp = _kept[0].files[self.path]
        if size <= _LARGEST_COPY:
            with _unnamed_file(in_memory=True) as file:  # the temporary directory may be mounted noexec
                file.write(_kept[0].read(self.path))
                descriptor = os.dup(file.fileno())  # stays open: the linker identifies libraries by path
        elif _stamp(os.fstat(descriptor)) != stamp:
            raise ImportError(f"{self.path} was overwritten while this process runs; restart the process")
        return super().create_module(machinery.ModuleSpec(spec.name, self, origin=f"/dev/fd/{descriptor}"))


def keep(warn: Callable[..., None] = lambda *_, **__: None) -> None:
    """Keep the files of this release, unless that is done. ``warn`` logs a failure."""
    if _kept or sys.platform == "win32" or is_frozen() or not os.path.isfile(__file__):
        return
    try:
        if os.path.exists(lock := os.path.join(sys.prefix, "running.lock")):
            # A command holds it already, but a program that embeds a member does not.
            fcntl.flock(os.open(lock, os.O_RDONLY), fcntl.LOCK_SH)
            return
        try:
            _use(_copy(in_memory=False))
        except OSError:  # the temporary directory is read-only or full
            _use(_copy(in_memory=True))
    except OSError as error:
        warn("cannot keep the files of this release; restart right after an upgrade", error=str(error))


def _use(release: _Release) -> None:
    _kept.append(release)
    sys.meta_path.insert(sys.meta_path.index(machinery.PathFinder), release)


def _copy(*, in_memory: bool) -> _Release:
    """Copy the files, followed by what a child process needs to find them. Raises OSError."""
    homes: dict[str, str] = {}
    files: dict[str, tuple[_Place, _Stamp]] = {}
    with ExitStack() as on_failure, _unnamed_file(in_memory=in_memory) as copy:

        def hold(descriptor: int) -> int:
            held = os.dup(descriptor)
            on_failure.callback(os.close, held)
            return held

        own, offset = hold(copy.fileno()), 0
        for name, location in _locations():
            homes[name.partition(".")[0]] = location.rsplit(os.sep, name.count(".") + 1)[0]
            for path in _files_at(name, location):
                file = os.open(path, os.O_RDONLY)  # a file object would double the system calls
                try:
                    _, size, _ = stamp = _stamp(os.fstat(file))
                    if size > _LARGEST_COPY and path.endswith(tuple(machinery.EXTENSION_SUFFIXES)):
                        files[path] = (hold(file), 0, size), stamp
                        continue
                    begin = offset
                    while offset - begin < size and (piece := os.read(file, size)):
                        offset += copy.write(piece)
                    files[path] = (own, begin, offset - begin), stamp
                finally:
                    os.close(file)
        # A virtual environment may be removed, or created again for another version of Python.
        python = os.path.realpath(getattr(sys, "_base_executable", sys.executable))
        search_path = [os.path.dirname(os.__file__), *map(str, sys.path)]
        state = {"python": python, "path": search_path, "homes": homes, "files": files}
        with open(__file__, "rb") as source:
            release = _Release(state, (own, offset, copy.write(marshal.dumps((source.read(), state)))))
        copy.flush()
        on_failure.pop_all()
    return release


def _unnamed_file(*, in_memory: bool) -> IO[bytes]:
    if in_memory and sys.platform == "linux":
        return open(memory_file("kvorum-release"), "wb", _BUFFER_BYTES)
    # Without ``dir``, tempfile would remember its choice, also for forks that have another environment.
    return tempfile.TemporaryFile("wb", _BUFFER_BYTES, dir=os.environ.get("TMPDIR") or "/tmp")  # noqa: S108


def _locations() -> Iterator[tuple[str, str]]:
    """Yield each installed package with its folder, or with its file if it is a single module."""
    for name in PACKAGES:
        with suppress(ImportError, ValueError, StopIteration):
            if spec := util.find_spec(name):
                location = next(iter(spec.submodule_search_locations or [spec.origin or ""]))
                if os.path.exists(location):
                    yield name, location


def _files_at(name: str, location: str) -> list[str]:
    """Return the paths of a package's modules, of the console's pages, and of the metadata of crc32c."""
    paths = [location] if os.path.isfile(location) else _files_below(name, location, tuple(SUFFIXES))
    if name == "crc32c":
        paths += glob(f"{escape(location)}-*{_METADATA}")
    return paths


def _files_below(package: str, folder: str, endings: tuple[str, ...]) -> list[str]:
    paths = []
    with suppress(PermissionError), os.scandir(folder) as entries:
        for entry in entries:
            if not entry.is_dir():
                if entry.name.endswith(endings):
                    paths.append(entry.path)
            elif entry.name != "__pycache__" and (inner := f"{package}.{entry.name}") not in UNUSED:
                paths += _files_below(inner, entry.path, ("",) if entry.name == "static" else endings)
    return paths


def _stamp(status: os.stat_result) -> _Stamp:
    return status.st_ino, status.st_size, status.st_mtime


def python_command(module: str) -> tuple[list[str], list[int]]:
    """Return the command that runs a module of the running release, and the descriptors that it must inherit.

    Raises OSError without an interpreter.
    """
    if not _kept:
        return module_command(module), []
    (release,) = _kept
    begin = _BEGIN.format(*release.state_place, name=__name__).strip().replace("\n", "; ")
    descriptors = {place[0] for place, _ in release.files.values()}
    return [release.python, *options(), "-c", begin, "-m", module], sorted(descriptors)


def run_child(state: dict[str, Any], state_place: _Place) -> None:
    """Run the module that the arguments name after ``-m``, as Python would, with the parent's kept files."""
    sys.path[:] = state["path"]
    _use(_Release(state, state_place))
    del sys.argv[:2]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)


def read_folder(folder: str) -> Iterator[tuple[str, bytes]]:
    """Yield the relative path, with slashes, and the content of each file below a folder of this release."""
    prefix = folder + os.sep
    if _kept:
        yield from (
            (one[len(prefix) :], _kept[0].read(one)) for one in _kept[0].files if one.startswith(prefix)
        )
        return
    for parent, _, names in os.walk(folder):
        for path in (os.path.join(parent, name) for name in names):
            with open(path, "rb") as file:
                yield path.removeprefix(prefix).replace(os.sep, "/"), file.read()
