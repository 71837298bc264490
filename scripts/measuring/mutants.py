"""Draws mutations with mutmut's operators. ``mutations.py`` has the rules."""

import ast
import random
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import zip_longest
from pathlib import Path

import libcst as cst
from mutmut.mutation.mutators import mutation_operators


@dataclass(frozen=True)
class Mutant:
    """A module with one change. ``lines`` run from the start of the changed statement to the change."""

    path: Path
    operator: str
    text: str
    lines: range


def _without_guard(node: cst.If) -> Iterator[cst.If]:
    yield node.with_changes(test=cst.Name("False"))


_OPERATORS = (*mutation_operators, (cst.If, "guard", _without_guard))


def _changes(node: cst.CSTNode, in_function: bool = False) -> Iterator[tuple[str, cst.CSTNode, cst.CSTNode]]:
    """Yield the operator, the old node and the new node of each mutation in the bodies of functions."""
    is_message = isinstance(node, cst.SimpleString) and " " in node.raw_value.strip()
    if is_message or isinstance(node, cst.Annotation | cst.BaseParenthesizableWhitespace):
        return
    if isinstance(node, cst.FunctionDef):
        yield from _changes(node.body, True)
        return
    for kind, name, operator in _OPERATORS if in_function else ():
        if isinstance(node, kind):
            yield from ((name, node, new) for new in operator(node))
    for child in node.children:
        yield from _changes(child, in_function)


def _lines(old: str, new: str) -> range:
    pairs = zip_longest(old.splitlines(), new.splitlines())
    line = next(number for number, (before, after) in enumerate(pairs, 1) if before != after)
    starts = (node.lineno for node in ast.walk(ast.parse(old)) if isinstance(node, ast.stmt))
    return range(max(start for start in starts if start <= line), line + 1)


def draw(paths: list[Path], seed: int) -> Iterator[Mutant]:
    """Yield all mutants that Python can compile, in a random order."""
    modules = {path: cst.parse_module(path.read_text()) for path in paths}
    changes = [(path, *change) for path, module in modules.items() for change in _changes(module)]
    print(f"seed {seed} draws from {len(changes)} mutations")
    random.Random(seed).shuffle(changes)
    for path, operator, old, new in changes:
        try:
            text = modules[path].deep_replace(old, new).code
            compile(text, path, "exec")
        except SyntaxError, cst.CSTValidationError:
            continue
        yield Mutant(path, operator, text, _lines(path.read_text(), text))
