"""Copies of the project's files, from a clone or from a source archive, which has no ``.git``."""

import shutil
import subprocess
from pathlib import Path

from tests.support import peers
from tests.tidy.source import ROOT


def copy_source(target: Path) -> None:
    """Copy the files as they are now, without ``.git`` and without those that ``.gitignore`` names."""
    patterns = [line.rstrip("/") for line in ("/.git", *(ROOT / ".gitignore").read_text().split())]

    def is_ignored(path: Path) -> bool:
        return any(("/" / path.relative_to(ROOT)).match(one) for one in patterns)

    def ignored(folder: str, names: list[str]) -> list[str]:
        return [name for name in names if is_ignored(Path(folder, name))]

    shutil.copytree(ROOT, target, symlinks=True, ignore=ignored)


def copy_as_published(target: Path) -> None:
    """Make what a new user gets: a clone of the last commit or, in a source archive, a copy of the files."""
    if (ROOT / ".git").exists():
        subprocess.run([peers.program("git"), "clone", "-q", "--no-hardlinks", ROOT, target], check=True)
    else:
        copy_source(target)


def export_commit(commit: str, target: Path) -> Path:
    """Write the files of a commit to a new directory, and return it."""
    done = subprocess.run([peers.program("git"), "archive", commit], cwd=ROOT, capture_output=True)
    if done.returncode:
        peers.leave_out(f"no commit {commit} in the history")
    target.mkdir()
    subprocess.run(["tar", "-x", "-C", target], input=done.stdout, check=True)
    return target
