"""Python programs, each installed into an environment of its own."""

import shutil
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from tests.system.platforms.ecosystem.tools import call

_WITH_LIBPYTHON = "python=3.14", "python_abi=3.14=*_cp314", "libpython"
"""The newest Python for which conda-forge has that library."""


def installer(*packages: str, python: str = sys.executable) -> Callable[[Path], None]:
    """Return a function that installs packages from PyPI into an environment in a directory."""

    def install(directory: Path) -> None:
        build_once(directory, packages, lambda: build(directory))

    def build(directory: Path) -> None:
        call(python, "-m", "venv", directory)
        pip_install(directory, *packages)

    return install


def libpython_installer(*packages: str) -> Callable[[Path], None]:
    """Like ``installer``, for a program that embeds Python, and so needs a libpython that ours may lack."""

    def install(directory: Path) -> None:
        build_once(directory, (*_WITH_LIBPYTHON, *packages), lambda: build(directory))

    def build(directory: Path) -> None:
        home = directory / "python"
        call("micromamba", "create", "-qy", "-p", home, "-c", "conda-forge", *_WITH_LIBPYTHON)
        call(home / "bin/python", "-m", "venv", directory)
        pip_install(directory, *packages)

    return install


def build_once(directory: Path, recipe: Sequence[str], build: Callable[[], None]) -> None:
    """Build the content of a directory, unless it was built from the same recipe and is complete."""
    built = directory / "recipe.txt"
    wanted = "\n".join((sys.version, *recipe, "complete"))
    if built.is_file() and built.read_text() == wanted:
        return
    shutil.rmtree(directory)
    directory.mkdir()
    build()
    built.write_text(wanted)


def pip_install(directory: Path, *packages: str) -> None:
    """Install packages from PyPI into the environment in a directory."""
    pip = (directory / "bin/python", "-m", "pip", "--disable-pip-version-check")
    call(*pip, "install", "--quiet", *packages)
