"""Python programs, each installed into an environment of its own."""

import shutil
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from tests.system.ecosystem.tools import call


def installer(*packages: str) -> Callable[[Path], None]:
    """Return a function that installs packages from PyPI into an environment in a directory."""

    def install(directory: Path) -> None:
        build_once(directory, packages, lambda: build(directory))

    def build(directory: Path) -> None:
        call(sys.executable, "-m", "venv", directory)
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
