"""A plugin for mypy that refuses a narrowed attribute which a call or an await may have changed.

After ``if self.task is None`` or ``self.task = None``, mypy keeps the narrowed type of the attribute to the
end of the block, whatever runs in between. mypyc checks that type at each read, so compiled code raises
TypeError where the source works. Only the type checker knows what it has narrowed, so this check runs inside
it, both in ``make check`` and in the build.
"""

import ast
from collections.abc import Callable, Iterable
from functools import lru_cache, partial
from pathlib import Path
from typing import Any

from mypy.erasetype import erase_type
from mypy.errorcodes import ErrorCode
from mypy.nodes import MemberExpr
from mypy.plugin import AttributeContext, Plugin, ReportConfigContext
from mypy.subtypes import is_proper_subtype
from mypy.typeops import make_simplified_union
from mypy.types import LiteralType, Type, flatten_nested_unions, get_proper_types
from mypy.types_utils import remove_optional

LISTED = Path(__file__).with_name("compiled_modules.txt").read_text().split()
COMPILED = {f"kvorum.{name.replace('/', '.')}" for name in LISTED}
CODE = ErrorCode("stale-narrowing", "A narrowed attribute is read after a call or an await", "General")
HARMLESS = {"bool", "bytes", "float", "int", "isinstance", "len", "max", "min", "str"}
"""Functions that change no attribute."""
WAITS = (ast.Await, ast.Yield, ast.YieldFrom, ast.AsyncFor, ast.AsyncWith)
LOOPS = (ast.For, ast.AsyncFor, ast.While, ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp)


class Narrowing(Plugin):
    """Checks each read of an attribute in the compiled modules."""

    def get_attribute_hook(self, fullname: str) -> Callable[[AttributeContext], Type]:
        """Return the check, which applies to the attributes of all classes."""
        return partial(_check, fullname.rpartition(".")[2])

    def report_config_data(self, ctx: ReportConfigContext) -> bool:
        """Make mypy check a module again after it has been added to the list."""
        return ctx.id in COMPILED


def plugin(version: str) -> type[Plugin]:
    """Return the class of the plugin. mypy looks for this function."""
    return Narrowing


def _check(name: str, context: AttributeContext) -> Type:
    checker: Any = context.api
    read, declared = context.context, context.default_attr_type
    if checker.tree.fullname not in COMPILED or not isinstance(read, MemberExpr) or read.name != name:
        return declared
    narrowed = checker.binder.get(read)
    if narrowed is None or is_proper_subtype(_at_run_time(declared), _at_run_time(narrowed)):
        return declared
    only_not_none = is_proper_subtype(_at_run_time(remove_optional(declared)), _at_run_time(narrowed))
    for function in _functions(checker.path):
        if function.lineno <= read.line <= (function.end_lineno or 0):
            for node in ast.walk(function):
                if _is_at(node, read) and (line := Flow(function, node, only_not_none).changed_at):
                    checker.fail(
                        f'Line {line} may change "{name}", but compiled code enforces its narrowed type.'
                        " Keep the value in a local variable, or read it again in another method",
                        read,
                        code=CODE,
                    )
    return declared


def _at_run_time(static: Type) -> Type:
    """Return what compiled code checks of a type, which is neither literal values nor type arguments."""
    items = get_proper_types(flatten_nested_unions([static]))
    return make_simplified_union([erase_type(t.fallback if isinstance(t, LiteralType) else t) for t in items])


@lru_cache(maxsize=1)
def _functions(path: str) -> list[ast.FunctionDef | ast.AsyncFunctionDef]:
    nodes = ast.walk(ast.parse(Path(path).read_bytes()))
    return [node for node in nodes if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]


def _is_at(node: ast.AST, read: MemberExpr) -> bool:
    return (
        isinstance(node, ast.Attribute)
        and isinstance(node.ctx, ast.Load)
        and (node.attr, node.lineno, node.col_offset) == (read.name, read.line, read.column)
    )


def _change(node: ast.AST) -> int:
    """Return the line of a node that lets other code run, and otherwise 0."""
    if isinstance(node, WAITS) or (isinstance(node, ast.Call) and ast.unparse(node.func) not in HARMLESS):
        return node.lineno
    return 0


def _any_change(nodes: Iterable[ast.AST]) -> int:
    return max((_change(each) for node in nodes for each in ast.walk(node)), default=0)


def _dereferenced(node: ast.AST) -> ast.AST | None:
    """Return the operand for which None is an error in interpreted code, too."""
    if isinstance(node, ast.Attribute | ast.Subscript | ast.Await):
        return node.value
    if isinstance(node, ast.For | ast.comprehension):
        return node.iter
    return node.func if isinstance(node, ast.Call) else None


class Flow:
    """Follows a function to one read of an attribute, in the order of execution.

    The state is the line of the last call or await since the attribute was assigned or read, or 0. A read
    resets it, because that read either narrows the type anew or is reported itself.
    """

    def __init__(self, function: ast.AST, read: ast.AST, only_not_none: bool) -> None:
        self.changed_at = 0
        self._read, self._text = read, ast.unparse(read)
        self._exempt = set(map(_dereferenced, ast.walk(function))) if only_not_none else set()
        self._all(ast.iter_child_nodes(function), 0)

    def _all(self, nodes: Iterable[ast.AST | None], state: int) -> int:
        for node in filter(None, nodes):
            state = self._one(node, state)
        return state

    def _one(self, node: ast.AST, state: int) -> int:
        if isinstance(node, ast.Attribute) and node not in self._exempt and ast.unparse(node) == self._text:
            if node is self._read:
                self.changed_at = self.changed_at or state
            return 0
        if isinstance(node, ast.Assign):
            return self._all([node.value, *node.targets], state)
        if isinstance(node, ast.AnnAssign):
            return self._all([node.value, node.target], state)
        if isinstance(node, ast.If):
            state = self._one(node.test, state)
            return max(self._all(node.body, state), self._all(node.orelse, state))
        if isinstance(node, ast.IfExp):
            state = self._one(node.test, state)
            return max(self._one(node.body, state), self._one(node.orelse, state))
        if isinstance(node, ast.Try):
            failed = _any_change(node.body) or state
            ends = [self._all([*node.body, *node.orelse], state)]
            ends += [self._one(handler, failed) for handler in node.handlers]
            self._all(node.finalbody, _any_change([node]) or state)
            return self._all(node.finalbody, max(ends))
        parts = list(ast.iter_child_nodes(node))
        if isinstance(node, LOOPS):
            parts.sort(key=lambda part: not isinstance(part, ast.comprehension))
            once = [node.iter] if isinstance(node, ast.For | ast.AsyncFor) else []
            state = self._all(once, state)
            repeated = [part for part in parts if part not in once]
            state = _change(node) or _any_change(repeated) or state
            self._all(repeated, state)
            return state
        state = self._all(parts, _change(node) or state if isinstance(node, ast.AsyncWith) else state)
        if isinstance(node, ast.Return | ast.Raise | ast.Continue | ast.Break):
            return 0  # the next statement is reached in another way
        return _change(node) or state
