"""Read the source tree: files, imports, functions."""

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]
PACKAGE: Final = ROOT / "src" / "kvorum"
_SKIPPED: Final = frozenset(
    {".git", ".venv", ".venv-lock", "default.etcd", "dist", "installed", "out", "__pycache__"}
)
_BINARY: Final = frozenset({".png", ".ico", ".db", ".wal", ".snap", ".gz", ".mdb"})


@cache
def tree() -> tuple[Path, ...]:
    """Return every text file of the checkout, committed or not."""
    found: list[Path] = []
    pending = [ROOT]
    while pending:
        for path in sorted(pending.pop().iterdir()):
            if path.name in _SKIPPED:  # ".git" is a file in a linked worktree
                continue
            if path.is_dir():
                if not path.name.startswith(".") or path.name in (".ci", ".github"):
                    pending.append(path)
            elif path.suffix not in _BINARY:
                found.append(path)
    return tuple(found)


def name_of(path: Path) -> str:
    """Return the path from the root, for rules and messages."""
    return path.relative_to(ROOT).as_posix()


@cache
def modules(folder: str) -> tuple[Path, ...]:
    """Return the hand-written Python files below a folder of the root."""
    return tuple(
        path
        for path in tree()
        if path.suffix == ".py"
        and name_of(path).startswith(f"{folder}/")
        and not path.name.endswith("_pb2.py")
    )


@cache
def text_of(path: Path) -> str:
    """Return a file's text."""
    return path.read_text(encoding="utf-8")


def parsed(path: Path) -> ast.Module:
    """Return a file's syntax tree. It is not cached, because it is large."""
    return ast.parse(text_of(path), name_of(path))


def in_package(path: Path) -> str:
    """Return a module's path below ``src/kvorum``."""
    return path.relative_to(PACKAGE).as_posix()


@cache
def imports(path: Path) -> tuple[tuple[int, str], ...]:
    """Return line and dotted name of each import, ``from a.b import c`` as ``a.b.c``."""
    return tuple(_imports(path))


def _imports(path: Path) -> Iterator[tuple[int, str]]:
    for node in ast.walk(parsed(path)):
        if isinstance(node, ast.Import):
            for alias in node.names:
                yield node.lineno, alias.name
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{name_of(path)}:{node.lineno}: imports are absolute"
            for alias in node.names:
                yield node.lineno, f"{node.module}.{alias.name}"


def functions(path: Path) -> Iterator[tuple[str, int]]:
    """Yield the qualified name of each function, and its length in lines without the docstring."""
    yield from _functions(parsed(path), "")


def _functions(parent: ast.AST, outer: str) -> Iterator[tuple[str, int]]:
    for node in ast.iter_child_nodes(parent):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield outer + node.name, _lines(node)
            yield from _functions(node, f"{outer}{node.name}.")
        elif isinstance(node, ast.ClassDef):
            yield from _functions(node, f"{outer}{node.name}.")


def _lines(node: ast.FunctionDef | ast.AsyncFunctionDef) -> int:
    assert node.end_lineno is not None
    whole = node.end_lineno - node.lineno + 1
    if ast.get_docstring(node, clean=False) is None:
        return whole
    docstring = node.body[0]
    assert docstring.end_lineno is not None
    return whole - (docstring.end_lineno - docstring.lineno + 1)


def make_targets() -> set[str]:
    """Return the targets with a description, of the Makefile and of the stages that it includes."""
    texts = (text_of(ROOT / name) for name in ("Makefile", "tests/release_runner/stages.mk"))
    return set(re.findall(r"^([a-z0-9-]+):.*## ", "".join(texts), re.MULTILINE))
