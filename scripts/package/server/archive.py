"""Packs a server's tree as kvorum-VERSION-linux-ARCHITECTURE.tar.gz. Usage: archive.py TREE DIRECTORY

Only gzip is on every system. To stay small with it, the archive is compressed with libdeflate, and each
module is followed by its bytecode, whose names and docstrings then cost almost nothing.
"""

import io
import os
import re
import subprocess
import sys
import tarfile
from pathlib import Path

import deflate

LARGEST_BYTES = 40_000_000
BEST_LEVEL = 12


def _position(path: Path) -> tuple[bool, str]:
    return not path.is_dir(), re.sub(r"__pycache__/(.*)\.cpython-\d+\.pyc$", r"\1.pyc", str(path))


def _without_builder(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    time = int(os.environ.get("SOURCE_DATE_EPOCH") or entry.mtime)
    return entry.replace(uid=0, gid=0, uname="root", gname="root", mtime=time, deep=False)


def main(tree: Path, directory: Path) -> None:
    """Write the archive, unless it would be too large."""
    about = subprocess.check_output([tree.absolute() / "bin/kvorum", "--version"], text=True)
    facts = dict(line.split(": ", 1) for line in about.splitlines())
    name = f"kvorum-{facts['Kvorum Version']}-{facts['OS/Arch'].replace('/', '-')}"
    with tarfile.open(fileobj=(plain := io.BytesIO()), mode="w", format=tarfile.GNU_FORMAT) as archive:
        for path in sorted([tree, *tree.rglob("*")], key=_position):
            archive.add(path, name / path.relative_to(tree), recursive=False, filter=_without_builder)
    packed = deflate.gzip_compress(plain.getvalue(), BEST_LEVEL)
    if len(packed) > LARGEST_BYTES:
        sys.exit(f"The archive would have {len(packed):,} bytes, but may have at most {LARGEST_BYTES:,}.")
    (directory / f"{name}.tar.gz").write_bytes(packed)


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
