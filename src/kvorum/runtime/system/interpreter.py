"""How to run a module of Kvorum in a child process, also if ``sys.executable`` is not Python.

In a frozen program (PyInstaller, cx_Freeze, Nuitka), it is the program itself, which would start a member
again, and so on without end. Such a program is run only if it has called ``freeze_support``, which then takes
over the child. A host that embeds Python, such as uWSGI, usually has an interpreter in its installation.
"""

import os
import re
import runpy
import sys
from typing import Final, cast

_CHILD: Final = "--kvorum-child"
"""The first argument of a frozen program that must run a module of Kvorum."""
_PYTHON: Final = re.compile(r"(platform-)?(python|pypy)[\d.]*[a-z]{0,2}(-dbg)?(\.exe)?", re.IGNORECASE)
_RUN_WITH_PATH: Final = (
    "import runpy, sys; sys.path[:] = {path!a}; del sys.argv[:2];"
    " runpy.run_module(sys.argv[0], run_name='__main__', alter_sys=True)"
)
"""Runs the module that the arguments name after ``-m``, as Python would, but with a given search path."""
_supported: Final[list[str]] = []
"""The frozen program, once it has called ``freeze_support``."""


class NoInterpreterError(OSError):
    """This program cannot start a process of Kvorum. The text says what to do."""


def is_frozen() -> bool:
    return bool(getattr(sys, "frozen", False)) or _is_of_nuitka()


def _is_of_nuitka() -> bool:
    return bool(getattr(globals().get("__compiled__"), "standalone", False))


def freeze_support() -> None:
    """Let a frozen program run members. Call this first in its main module; PyInstaller does so by itself.

    In a child process of a member, the call does that process's work and exits. Without freezing, it does
    nothing.
    """
    if not is_frozen():
        return
    if not _supported:
        # Nuitka's sys.executable names a Python that does not exist.
        program = "/proc/self/exe" if sys.platform == "linux" else sys.argv[0]
        _supported.append(os.path.realpath(program) if _is_of_nuitka() else sys.executable)
    if sys.argv[1:2] == [_CHILD] and len(sys.argv) > 2 and sys.argv[2].startswith("kvorum."):
        del sys.argv[:2]
        runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
        sys.exit(0)


def options() -> list[str]:
    """Return Python's options for a child process. With ``-P``, it does not search the working directory.

    If this process ignores variables such as PYTHONPATH or the user's site directory, as the commands of a
    server do, so must the child. The variables stay set, because the user's programs may need them.
    """
    inherited = {"-E": sys.flags.ignore_environment, "-s": sys.flags.no_user_site}
    return ["-P", *(option for option, is_set in inherited.items() if is_set)]


def search_path() -> list[str]:
    """Return ``sys.path`` for a child. The standard library comes first: a program may have a secrets.py."""
    own = [entry for entry in cast("list[object]", sys.path) if isinstance(entry, str)]  # as imports do
    return [os.path.dirname(os.__file__), *own]


def module_command(module: str) -> list[str]:
    """Return the command that runs a module. Raises NoInterpreterError."""
    if not is_frozen():
        command = [python(), *options()]
        if sys.flags.ignore_environment:  # PYTHONPATH cannot tell the child where Kvorum is
            command += ["-c", _RUN_WITH_PATH.format(path=search_path())]
        return [*command, "-m", module]
    if not _supported or _CHILD in sys.argv:  # the second: a child has gone past the call
        raise NoInterpreterError(
            "this program is frozen, so Kvorum's child processes would start it again; call"
            " kvorum.embed.freeze_support() at the very beginning of its main module"
        )
    return [_supported[0], _CHILD, module]


def python() -> str:
    """Return the interpreter of a program that is not frozen. Raises NoInterpreterError."""
    name = f"python{sys.version_info.major}.{sys.version_info.minor}{getattr(sys, 'abiflags', '')}"
    installed = [os.path.join(prefix, "bin", name) for prefix in (sys.exec_prefix, sys.base_exec_prefix)]
    own = sys.executable or ""
    named = [own] if _PYTHON.fullmatch(os.path.basename(os.path.realpath(own))) else []
    # A host has no orig_argv, and its sys.executable may be any Python in PATH, of another version.
    for path in named + installed if sys.orig_argv else installed + named:
        if os.path.isfile(path) and os.access(path, os.X_OK):
            return path
    raise NoInterpreterError(
        f"Kvorum needs Python for its child processes, but sys.executable is {own!r}, and there is no"
        f" {installed[0]}; set sys.executable to the path of {name}"
    )
