"""Find the constructs that mypyc compiles wrongly (docs/design/compiled-modules.md).

A rule takes the syntax tree of a function or class and yields the nodes that break it. Its docstring is the
message.
"""

import ast
import builtins
import re
from collections.abc import Callable, Iterable, Iterator

Function = ast.FunctionDef | ast.AsyncFunctionDef
_SCOPES = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
_YIELDS = (ast.Yield, ast.YieldFrom)
_WAITS = (*_YIELDS, ast.Await, ast.AsyncWith, ast.AsyncFor)
_OPERATIONS = (ast.BinOp, ast.Compare, ast.Call, ast.Tuple, ast.List, ast.Dict, ast.Subscript, ast.AugAssign)
_LAZY = re.compile(r"(itertools\.)?(chain(\.from_iterable)?|islice|takewhile|iter|map|filter|zip|enumerate)")
_LEVELS = ("debug", "info", "warn", "warning", "error", "exception", "panic", "fatal")
_LOGGER = re.compile(r".*\b_?(log|logger)|.*\.named\(.*\)", re.IGNORECASE)

EXITS_AT_ONCE = re.compile(r"(asyncio\.timeout(_at)?|self\._places\.held_for)\(.*\)|response")
"""The asynchronous context managers whose ``__aexit__`` never waits: timeouts, locks and an HTTP response."""


def within(nodes: Iterable[ast.AST]) -> Iterator[ast.AST]:
    """Yield the nodes and all below them, without the insides of nested functions."""
    for node in nodes:
        yield node
        if not isinstance(node, _SCOPES):
            yield from within(ast.iter_child_nodes(node))


def _assigned(nodes: Iterable[ast.AST]) -> set[str]:
    return {n.id for n in within(nodes) if isinstance(n, ast.Name) and isinstance(n.ctx, ast.Store)}


def _called(node: ast.AST) -> str:
    return ast.unparse(node.func) if isinstance(node, ast.Call) else ""


def loop_source_is_assigned(function: Function) -> Iterator[ast.AST]:
    """The compiled loop would follow the new value of the variable. Assign to another name."""

    def sources(node: ast.expr) -> Iterator[str]:
        if isinstance(node, ast.Name):
            yield node.id
        elif isinstance(node, ast.Call) and _called(node) in ("range", "enumerate", "zip", "reversed"):
            is_range = _called(node) == "range"
            for argument in node.args[1:] or node.args if is_range else node.args:
                yield from sources(argument)
        elif _called(node).endswith((".items", ".keys", ".values")):
            yield from sources(node.func.value)

    for node in within(function.body):
        if isinstance(node, ast.For) and _assigned([node.target, *node.body]) & {*sources(node.iter)}:
            yield node


def operand_is_assigned(function: Function) -> Iterator[ast.AST]:
    """The earlier operand would get the new value of the variable. Assign in a statement of its own."""
    for node in within(function.body):
        if isinstance(node, _OPERATIONS):
            earlier = set()
            for part in ast.iter_child_nodes(node):
                if any(isinstance(n, ast.NamedExpr) and n.target.id in earlier for n in within([part])):
                    yield node
                if isinstance(operand := part.value if isinstance(part, ast.keyword) else part, ast.Name):
                    earlier.add(operand.id)


def next_without_default(function: Function) -> Iterator[ast.AST]:
    """StopIteration would end a compiled generator silently. Give ``next`` a default, and test for it."""
    if any(isinstance(node, _WAITS) for node in within(function.body)):
        caught = {
            node
            for block in within(function.body)
            if isinstance(block, ast.Try)
            and any(h.type and "StopIteration" in ast.unparse(h.type) for h in block.handlers)
            for node in within(block.body)
        }
        for node in within(function.body):
            if _called(node) == "next" and len(node.args) == 1 and node not in caught:
                yield node


def waits_in_handler(function: Function) -> Iterator[ast.AST]:
    """Waiting coroutines would exchange their exceptions. Save the exception, and wait after the block."""
    for node in within(function.body):
        if isinstance(node, ast.Try):
            yield from (n for n in within([*node.handlers, *node.finalbody]) if isinstance(n, _WAITS))


def exit_may_wait(function: Function) -> Iterator[ast.AST]:
    """``__aexit__`` runs inside ``except``. Use an interpreted module, or extend EXITS_AT_ONCE."""
    for node in within(function.body):
        if isinstance(node, ast.AsyncWith):
            managers = [item.context_expr for item in node.items]
            yield from (one for one in managers if not EXITS_AT_ONCE.fullmatch(ast.unparse(one)))


def exception_name_is_reused(function: Function) -> Iterator[ast.AST]:
    """A compiled variable has one type. Give this exception another name."""
    types = {}
    for node in ast.walk(function):
        if isinstance(node, ast.ExceptHandler) and node.name:
            kind = ast.unparse(node.type)
            if types.setdefault(node.name, kind) != kind:
                yield node


def async_generator(function: Function) -> Iterator[ast.AST]:
    """The compiler cannot compile an async generator. Move it to an interpreted module."""
    if isinstance(function, ast.AsyncFunctionDef):
        yield from (node for node in within(function.body) if isinstance(node, _YIELDS))


def attribute_is_deleted(function: Function) -> Iterator[ast.AST]:
    """The compiler cannot delete an attribute. Assign None."""
    for node in within(function.body):
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Del):
            yield node


def lazy_generator_expression(function: Function) -> Iterator[ast.AST]:
    """The compiler computes all items at once. Write a list, or a generator function if the work is long."""
    for node in within(function.body):
        is_unpacked = isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Tuple)
        is_consumed = isinstance(node, ast.Call) and not _LAZY.fullmatch(_called(node))
        if not (is_unpacked or is_consumed or isinstance(node, ast.Starred)):
            yield from (part for part in ast.iter_child_nodes(node) if isinstance(part, ast.GeneratorExp))


def logger_has_another_name(function: Function) -> Iterator[ast.AST]:
    """The build would not record the caller of this line. Name the logger ``log`` or ``logger``."""
    for node in ast.walk(function):
        receiver, _, method = _called(node).rpartition(".")
        is_log_call = receiver and method in _LEVELS and node.args
        if is_log_call and not _LOGGER.fullmatch(receiver):
            yield node


def generator_needs_closing(function: Function) -> Iterator[ast.AST]:
    """A dropped generator does not run its cleanup. Close it in each caller, and list it in REVIEWED."""
    if "contextmanager" not in map(ast.unparse, function.decorator_list):
        for node in within(function.body):
            caught = [ast.unparse(each.type) for each in getattr(node, "handlers", []) if each.type]
            cleans_up = isinstance(node, ast.With) or getattr(node, "finalbody", None)
            cleans_up = cleans_up or "GeneratorExit" in caught
            if cleans_up and any(isinstance(each, _YIELDS) for each in within(node.body)):
                yield node


def nested_function(function: Function) -> Iterator[ast.AST]:
    """A nested function keeps its variables until a garbage collection. Use a method and ``partial``."""
    return (node for node in within(function.body) if isinstance(node, Function))


def recursion(scope: ast.Module | ast.ClassDef) -> Iterator[Function]:
    """Compiled code raises no RecursionError. Write a loop, or list it in REVIEWED with its bound."""
    prefix = "self." if isinstance(scope, ast.ClassDef) else ""
    functions = {prefix + node.name: node for node in scope.body if isinstance(node, Function)}
    calls = {name: functions.keys() & map(_called, within(node.body)) for name, node in functions.items()}
    for name, function in functions.items():
        reached = set(calls[name])
        while more := set().union(*(calls[each] for each in reached)) - reached:
            reached |= more
        if name in reached:
            yield function


def length_without_truth(cls: ast.ClassDef) -> Iterator[ast.AST]:
    """An empty object would be true where it may also be None. Define ``__bool__`` beside ``__len__``."""
    methods = {node.name: node for node in cls.body if isinstance(node, Function)}
    if "__len__" in methods and "__bool__" not in methods and "Protocol" not in map(ast.unparse, cls.bases):
        yield methods["__len__"]


def system_error_without_mark(cls: ast.ClassDef) -> Iterator[ast.AST]:
    """The compiler does not know the layout of OSError. Add ``@mypyc_attr(native_class=False)``."""
    if "mypyc_attr(native_class=False)" not in map(ast.unparse, cls.decorator_list):
        for base in cls.bases:
            name = ast.unparse(base)
            if name.startswith("ssl.SSL") or OSError in getattr(getattr(builtins, name, None), "__mro__", ()):
                yield base


def acyclic_mark(cls: ast.ClassDef) -> Iterator[ast.AST]:
    """Freeing such an object at the end of a long chain corrupts the heap. Remove the mark."""
    return (mark for mark in cls.decorator_list if "acyclic" in ast.unparse(mark))


def lazy_import(module: ast.Module) -> Iterator[ast.AST]:
    """The compiler would import it at once. Import it in the function, or under ``TYPE_CHECKING``."""
    for node in within(module.body):
        if getattr(node, "is_lazy", False) or getattr(node, "id", "") == "__lazy_modules__":
            yield node


FUNCTION_RULES = (
    waits_in_handler, exit_may_wait, exception_name_is_reused, async_generator, attribute_is_deleted,
    loop_source_is_assigned, operand_is_assigned, next_without_default, lazy_generator_expression,
    logger_has_another_name, generator_needs_closing, nested_function,
)  # fmt: skip
CLASS_RULES = (length_without_truth, system_error_without_mark, acyclic_mark)


def offences(module: ast.Module) -> Iterator[tuple[Callable, str, int]]:
    """Yield the rule, the name of the function or class, and the line of each offence."""
    yield from ((lazy_import, "", node.lineno) for node in lazy_import(module))
    for scope in ast.walk(module):
        if isinstance(scope, ast.Module | ast.ClassDef):
            yield from ((recursion, function.name, function.lineno) for function in recursion(scope))
        if isinstance(scope, Function | ast.ClassDef):
            for rule in CLASS_RULES if isinstance(scope, ast.ClassDef) else FUNCTION_RULES:
                for node in rule(scope):
                    yield rule, scope.name, node.lineno


def closed_classes(name: str, module: ast.Module) -> Iterator[str]:
    """Yield the dotted names of a compiled module's classes that interpreted classes cannot inherit from."""
    for cls in module.body:
        if isinstance(cls, ast.ClassDef):
            heading = " ".join(map(ast.unparse, [*cls.decorator_list, *cls.bases]))
            if not re.search(r"allow_interpreted_subclasses=True|native_class=False|Protocol", heading):
                yield f"{name}.{cls.name}"


def base_classes(module: ast.Module) -> Iterator[tuple[int, str]]:
    """Yield the line and the dotted name of each imported base class."""
    imported = {
        alias.asname or alias.name: f"{node.module}.{alias.name}"
        for node in module.body
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
    }
    for cls in ast.walk(module):
        for base in cls.bases if isinstance(cls, ast.ClassDef) else ():
            first, dot, rest = ast.unparse(base).partition("[")[0].partition(".")
            if first in imported:
                yield base.lineno, imported[first] + dot + rest


_CAN_WAIT = "its cycle can wait for the next collection"
_NESTING = "follows a parsed message, whose depth protobuf bounds"
REVIEWED = {
    generator_needs_closing: {
        "server/leases/keeper": ("keys_in_steps", "closed by server/reads/long_reads.py"),
        "state/apply/applier": ("_txn", "closed with the steps of its entry"),
        "state/apply/compares": ("holds_for_range", "closed by TxnRun.close"),
        "state/apply/range": ("find_in_steps _find_in", "closed by each caller that stops early"),
        "state/apply/txn": ("_long_range read_in_steps", "closed by TxnRun.close and long_reads.py"),
        "state/lease/lessor": ("key_pages", "closed by keys_in_steps"),
    },
    nested_function: {
        "features/gateway/from_json": ("_converter _limited", _CAN_WAIT),
        "features/gateway/handlers": ("_websocket", _CAN_WAIT),
        "net/grpc/protocol": ("lost", _CAN_WAIT),
        "runtime/memory": ("__init__", _CAN_WAIT),
        "runtime/scheduler": ("wake", _CAN_WAIT),
        "server/snapshots/local": ("save_received", _CAN_WAIT),
        "server/stalls": ("_was_connected", _CAN_WAIT),
        "server/timed_out": ("_catch_up", _CAN_WAIT),
        "server/v2/store": ("list propose quorum_get", _CAN_WAIT),
        "storage/mvcc/write": ("_undo_changes", _CAN_WAIT),
    },
    recursion: {
        "features/audit/calls": ("_operations", _NESTING),
        "features/gateway/from_json": (
            "_fill _set",
            "follows a parsed document, whose depth the JSON parser bounds",
        ),
        "features/gateway/to_json": (
            "write_small _write_large _short_value _write_long_value",
            "follows a response, which is nested as deeply as its request",
        ),
        "api/v3/interceptors/call_contents": ("first_keys", _NESTING),
        "api/v3/kv_checks": ("_check_ops refuse_lost_keys _written", _NESTING),
        "features/archive/archiver": ("_decide _attempt", "each attempt is a task of its own"),
        "net/grpc/stream_call": ("fail writable _call finish", "a call finishes only once"),
        "proto/wire": ("varint", "each level takes 28 of 64 bits"),
        "runtime/memory": ("note forget _relieve", "forgetting a connection never relieves the pool"),
        "state/apply/decode": ("_txn_of _branch_of", _NESTING),
        "state/watch/intervals": ("_insert _remove _pop_first", "the tree is balanced"),
        "state/watch/response": ("field", "only the form with a previous value calls the other one"),
    },
}
"""The functions that may break a rule, by rule and module, with the reason."""
