"""Which build of Kvorum runs: its commit, and whether it is compiled (docs/design/compiled-modules.md).

``scripts/package/build_hook.py`` runs this module outside the package, so it imports only the standard
library.
"""

import re
from contextlib import suppress
from importlib.machinery import ExtensionFileLoader
from importlib.util import find_spec
from pathlib import Path
from typing import Final

COMMIT_FILE: Final = "commit.txt"


def build_kind() -> str:
    """Return ``compiled`` or ``interpreted``. It imports no compiled module, so ``--version`` stays quick."""
    spec = find_spec("kvorum.raft.core")
    return "compiled" if spec and isinstance(spec.loader, ExtensionFileLoader) else "interpreted"


def commit_of(package: Path) -> str:
    """Return the abbreviated commit of the package in a directory, or "" if it is unknown."""
    commit, root = _read(package / COMMIT_FILE), package.parent.parent
    # Another project's repository may contain a copy of Kvorum, or an environment in which it is installed.
    if (
        not commit
        and package.parent.name == "src"
        and '\nname = "kvorum"\n' in _read(root / "pyproject.toml")
    ):
        commit = _head_of(root)
    return commit[:8] if re.fullmatch(r"[0-9a-f]{8,64}", commit) else ""


def _head_of(root: Path) -> str:
    """Read Git's files, because its command may be missing, and refuses the checkout of another user."""
    own = root / (_read(root / ".git").removeprefix("gitdir: ") or ".git")  # a worktree has a file
    head = _read(own / "HEAD")
    if not head.startswith("ref: "):
        return head
    branch, shared = head.removeprefix("ref: "), own / _read(own / "commondir")
    packed = (line.partition(" ") for line in _read(shared / "packed-refs").splitlines())
    return _read(shared / branch) or next((commit for commit, _, name in packed if name == branch), "")


def _read(path: Path) -> str:
    with suppress(OSError, ValueError):
        return path.read_text("utf-8").strip()
    return ""


COMMIT: Final = commit_of(Path(__file__).resolve().parents[2])
"""It is read at the start, because another release may be installed while the process runs."""
