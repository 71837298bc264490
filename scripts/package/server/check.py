"""Checks that a server's tree runs on any Linux with glibc 2.28, wherever it is.

Usage: check.py TREE DIRECTORY..., where the directories are those of the build, which no file may name.
"""

import os
import sys
from collections.abc import Iterator
from pathlib import Path

from elftools.elf.elffile import ELFFile

NEWEST_GLIBC = (2, 28)
GLIBC = {
    "ld-linux-aarch64.so.1", "ld-linux-x86-64.so.2", "libc.so.6", "libdl.so.2", "libm.so.6",
    "libpthread.so.0", "librt.so.1", "libutil.so.1",
}  # fmt: skip


def _is_too_new(version: str) -> bool:
    numbers = version.removeprefix("GLIBC_").split(".")
    return not numbers[0].isdigit() or tuple(map(int, numbers)) > NEWEST_GLIBC  # as GLIBC_ABI_DT_RELR is


def _problems_of_program(path: Path, tree: Path, elf: ELFFile) -> Iterator[str]:
    for section in elf.iter_sections("SHT_GNU_verneed"):
        for library, versions in section.iter_versions():
            if library.name in GLIBC:
                yield from (f"needs {one.name}" for one in versions if _is_too_new(one.name))
    tags = [tag for segment in elf.iter_segments("PT_DYNAMIC") for tag in segment.iter_tags()]
    folders = [tree / "lib"]  # the interpreter's search path also applies to what it loads
    for tag in tags:
        if search_path := getattr(tag, "rpath", "") or getattr(tag, "runpath", ""):
            for entry in search_path.split(":"):
                folders.append(Path(entry.replace("$ORIGIN", str(path.parent))).resolve())
                if not entry.startswith("$ORIGIN") or not folders[-1].is_relative_to(tree):
                    yield f"looks for libraries in {entry!r}"
    for name in {tag.needed for tag in tags if hasattr(tag, "needed")} - GLIBC:
        if not any((folder / name).exists() for folder in folders):
            yield f"needs the machine's {name}"


def problems_of(path: Path, tree: Path, build_directories: list[str]) -> Iterator[str]:
    """Yield what ties a file to the machine that has built it."""
    if path.is_symlink():
        if path.readlink().is_absolute() or not (path.exists() and path.resolve().is_relative_to(tree)):
            yield f"is a link to {path.readlink()}"
    elif path.is_file():
        content = path.read_bytes()
        yield from (f"names {one}" for one in build_directories if os.fsencode(one) in content)
        if content.startswith(b"\x7fELF"):
            with path.open("rb") as file:
                yield from _problems_of_program(path, tree, ELFFile(file))


if __name__ == "__main__":
    root = Path(sys.argv[1]).resolve()
    found = [
        f"{path.relative_to(root)} {problem}"
        for path in sorted(root.rglob("*"))
        for problem in problems_of(path, root, sys.argv[2:])
    ]
    sys.exit("\n".join(found) or None)
