"""Write the blocking client, ``src/kvorum/client/blocking``, from the one for asyncio.

Each class ``AsyncX`` becomes a class ``X`` with the same methods. They run the coroutines of an ``AsyncX`` in
the thread of a ``Portal``. So both clients have the same signatures and documentation, and only one has the
logic.

    python scripts/blocking_client.py           writes the package
    python scripts/blocking_client.py --check   fails if it is not up to date
"""

import ast
import re
import subprocess
import sys
import tempfile
from collections.abc import Container
from pathlib import Path
from typing import Final

SOURCE: Final = Path("src/kvorum/client")
TARGET: Final = SOURCE / "blocking"
MODULES: Final = (
    "admin", "asynchronous", "lease", "recipes.barrier", "recipes.cached", "recipes.election", "recipes.lock",
    "recipes.queue", "recipes.registry", "recipes.semaphore", "recipes.transaction", "watch",
)  # fmt: skip

_ORDER: Final = (
    "close", "set_password", "set_endpoints", "closed", "with_timeout",
    "get", "range", "count", "pages", "scan", "put", "create", "get_json", "put_json", "delete", "txn",
    "compact", "watch", "on_change", "lease",
    "lock", "semaphore", "election", "queue", "barrier", "registry", "cached", "transact",
    "members", "maintenance", "leases", "users", "roles", "call",
)  # fmt: skip
"""The public methods of the client, which two classes define, in the order of the manual's reference."""
_RENAMED: Final = {
    "__aenter__": "__enter__",
    "__aexit__": "__exit__",
    "__aiter__": "__iter__",
    "__anext__": "__next__",
}
_GIVING_BACK: Final = frozenset({"reject", "release", "resign", "revoke"})
"""Methods that an interruption must not prevent."""
_UNDONE_BY: Final = {"__anext__": "_unread", "batch": "_unread_batch", "get": "_unget"}
"""Methods that take something, and those that put it back if an interruption has come too late."""
_GIVEN_BACK_BY: Final = {"acquire": "release", "campaign": "resign"}
"""The same for what only another call gives back."""
_IN_CALLERS_THREAD: Final = frozenset({"copy", "items", "list", "values"})
"""Methods that call the program's decoder. In the loop's thread, it would delay the renewals of leases."""
_BY_HAND: Final = {"AsyncElection": ("recipes.leading", "BlockingLeading", ("run_as_leader", "stop"))}
"""Methods that differ in the blocking client, with the module and the base class that has them."""
_ON_CHANGE: Final = """check_callbacks(callback, on_error, blocking=True)
        watch = self._portal.run(started(
            lambda: watch_for_callback(self._inner, keys, current, start_revision, previous, puts, deletes)
        ))
        return Subscription(watch, callback, on_error)._start(Watch.wrap(self._portal, watch))"""
"""The callbacks of the blocking client run in threads, so ``subscription.py`` has both forms."""
_NEXT_EVENT: Final = """if self._inner._events and self._portal.runs_by_itself:
            try:
                # Python handles signals after a direct call of popleft, so Ctrl-C would lose the event.
                for event in self._inner._taken_events:
                    return event
            except IndexError:
                pass  # another thread has taken it
        """
"""A call to the loop's thread costs far more than an event, so the reader takes those that have arrived."""
_TRANSACTIONS: Final = {
    "AsyncClient.transact": """return transact_blocking(
        self._inner, lambda txn: function(Transaction.wrap(self._portal, txn)), when, attempts,
        self._portal.run
    )""",
    "AsyncTransaction.put": "self._inner.put(key, value, lease=lease, ttl=ttl)",
    "AsyncTransaction.put_json": "self._inner.put_json(key, value, lease=lease, ttl=ttl)",
    "AsyncTransaction.delete": "self._inner.delete(key)",
    "AsyncTransaction.rollback": "self._inner.rollback()",
}
"""The function of a transaction runs in the caller's thread, and its writes only fill a buffer."""
_RUN: Final = {
    "AsyncQueue.run": """workers.check_handler(handler, is_blocking=True)
        workers.run_in_threads(
            self._portal,
            lambda in_thread: self._inner.run(
                in_thread, concurrency=concurrency, hold_seconds=hold_seconds, grace_seconds=grace_seconds,
                attempts=attempts, retry_seconds=retry_seconds, ttl=ttl
            ),
            lambda job: handler(Job.wrap(self._portal, job)),
        )"""
}
"""The handler of a queue runs in threads of its own."""
_TAKING: Final = {
    "AsyncCached.open": "self._portal.enter(self._inner)\n        return self",
    "AsyncLease.grant": "self._portal.take(self._inner._grant_unless_alive(), self._inner.revoke)",
    "AsyncQueue.get_json": """getting = self._inner._get_parsed(default, wait_seconds)
        return self._portal.run(getting, lambda taken: self._inner._unget(taken[0]))[1]""",
}
"""Methods whose result does not tell what to give back after an interruption."""
_DIRECT: Final = frozenset({"AsyncQueue.stop"})
"""Methods for signal handlers, which must not wait for the loop's thread."""
_LEAVING: Final = {"AsyncJob": "self._portal.leave(self._inner, error, *_[:1])"}
"""A job records the exception itself, whereas other blocks need only its type."""
_WORDS: Final = (
    (r"\bCoroutine\[Any, Any, (\w+)\]", r"\1"),
    (r"\bAwaitable\[(\w+)\]", r"\1"),
    (r"\bAsync(?=[A-Z])(?!Iterator)", ""),
    (r"\bAsyncIterator\b", "Iterator"),
    (r"\basync (?=with|for|def)", ""),
    (r"\bawait ", ""),
    (r"\bAn asynchronous\b", "A"),
    (r"\ban asynchronous\b", "an"),
)


def blocking(text: str) -> str:
    """Return an annotation, import or docstring in the words of the blocking client."""
    for pattern, replacement in _WORDS:
        text = re.sub(pattern, replacement, text)
    return text


def wrapped(annotation: str) -> str:
    """Return the name of the blocking class in an annotation, or an empty string."""
    found = re.search(r"\bAsync(?!Iterator)(\w+)", annotation)
    return found[1] if found else ""


def arguments(function: ast.FunctionDef | ast.AsyncFunctionDef) -> str:
    """Return how a method passes its arguments on."""
    passed = [unwrapped(argument) for argument in function.args.args[1:]]
    if function.args.vararg is not None:
        passed.append(f"*{function.args.vararg.arg}")
    passed += [f"{argument.arg}={unwrapped(argument)}" for argument in function.args.kwonlyargs]
    return ", ".join(passed)


def unwrapped(argument: ast.arg) -> str:
    """Return an argument. One that is a blocking object is replaced by its object for asyncio."""
    annotation = ast.unparse(argument.annotation) if argument.annotation else ""
    if not wrapped(annotation):
        return argument.arg
    inner = f"{argument.arg}._inner"
    return f"None if {argument.arg} is None else {inner}" if "None" in annotation else inner


def docstring(node: ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef, source: str) -> str:
    """Return a docstring as it stands in the source, with its indentation."""
    if ast.get_docstring(node) is None:
        return ""
    text = ast.get_source_segment(source, node.body[0])
    assert text is not None
    return " " * node.body[0].col_offset + blocking(text) + "\n"


def type_parameters(node: ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef) -> str:
    """Return the type parameters in their brackets, or an empty string."""
    return f"[{', '.join(map(ast.unparse, node.type_params))}]" if node.type_params else ""


def method(
    function: ast.FunctionDef | ast.AsyncFunctionDef, source: str, names: Container[str], *, class_name: str
) -> str:
    """Return a method of the blocking class. ``names`` are those of all methods of the class for asyncio."""
    name, owner = _RENAMED.get(function.name, function.name), class_name == CLIENT
    inner = f"self._inner.{function.name}({arguments(function)})"
    returns = ast.unparse(function.returns) if function.returns else "None"
    decorators = {ast.unparse(decorator) for decorator in function.decorator_list}
    undo = _UNDONE_BY.get(function.name, "")
    undo = f", self._inner.{undo}" if undo in names else ""
    signature = f"{type_parameters(function)}({ast.unparse(function.args)}) -> {returns}"
    head = f"    def {name}{blocking(signature)}:\n{docstring(function, source)}"
    if "overload" in decorators:
        return f"    @overload\n{head.rstrip()} ...\n"
    if "property" in decorators:
        head = "    @property\n" + head
        body = f"return self._inner.{function.name}"
    elif name == "__init__":
        body = f"self._portal = Portal()\n        self._inner = {CLIENT}({arguments(function)})"
        body += "\n        self._portal.close_unused = self._inner._close_unused"
        body += "\n        self._inner._session.portal = weakref.ref(self._portal)"
    elif name == "__enter__":
        body = "self._inner._check_block()\n        return self"
    elif name == "__exit__":
        head = "    def __exit__(self, error: type[BaseException] | None = None, *_: object) -> None:\n"
        body = "self.close()" if owner else _LEAVING.get(class_name, "self._portal.leave(self._inner, error)")
    elif function.name == "__aiter__":
        body = "return self"
    elif name == "__next__":
        body = _NEXT_EVENT if class_name == "AsyncWatch" else ""
        body += f"return self._portal.next({inner}{undo})"
    elif name.startswith("__") or f"{class_name}.{name}" in _DIRECT:
        body = f"return {inner}"
    else:
        body = call(function, returns, inner, undo)
        if owner and name == "close":
            body = f"self._portal.close({inner})"
            body += "\n        self._inner._session.closed = True  # also if no call has started the thread"
    target = wrapped(returns)
    if target and name not in ("__enter__", "__iter__"):
        value = body.removeprefix("return ")
        body = f"return {target}.wrap(self._portal, {value})"
    if owner and name == "watch":
        body = f"return Watch.wrap(self._portal, self._portal.run(started(lambda: {inner})))"
    if owner and name == "on_change":
        body = _ON_CHANGE
    if "close" in names and not owner and name in ("close", "__exit__"):
        body = f"with suppress(EtcdError):  # the client is closed already\n            {body}"
    body = (_TRANSACTIONS | _RUN | _TAKING).get(f"{class_name}.{function.name}", body)
    return head + hiding(function) + f"        {body}\n"


def hiding(function: ast.FunctionDef | ast.AsyncFunctionDef) -> str:
    """Return the statements that hide secret arguments. A traceback has the blocking method's frame, too."""
    statements = map(ast.unparse, function.body)
    return "".join(f"        {text}\n" for text in statements if re.fullmatch(r"[\w, ]+ = \(?hidden.*", text))


def call(function: ast.FunctionDef | ast.AsyncFunctionDef, returns: str, inner: str, undo: str) -> str:
    """Return the statement that makes the call ``inner`` of the method for asyncio."""
    if "AsyncIterator" in returns:
        return f"return self._portal.iterate({inner})"
    if function.name in _GIVING_BACK:
        return f"self._portal.finish({inner})"
    if function.name in _GIVEN_BACK_BY:
        return f"return self._portal.take({inner}, self._inner.{_GIVEN_BACK_BY[function.name]})"
    if isinstance(function, ast.AsyncFunctionDef) or returns.startswith("Coroutine"):
        return f"{'' if blocking(returns) == 'None' else 'return '}self._portal.run({inner}{undo})"
    if wrapped(returns) or function.name in _IN_CALLERS_THREAD:
        return f"return {inner}"
    return f"{'' if returns == 'None' else 'return '}self._portal.call(lambda: {inner})"


CLIENT: Final = "AsyncClient"


def module(name: str) -> str:
    """Return the source of a module of the blocking client."""
    source = path_of(SOURCE, name).read_text()
    if name == "asynchronous":
        source += path_of(SOURCE, "core").read_text()
    tree = ast.parse(source)
    imports = [node for node in ast.walk(tree) if isinstance(node, ast.Import | ast.ImportFrom)]
    classes = [node for node in tree.body if isinstance(node, ast.ClassDef) and node.name.startswith("Async")]
    others = [
        target
        for node in tree.body
        for target in (
            [node.name]
            if isinstance(node, ast.ClassDef) and not node.name.startswith("_")
            else [node.name.id]
            if isinstance(node, ast.TypeAlias)
            else [node.target.id]
            if isinstance(node, ast.AnnAssign) and isinstance(node.target, ast.Name)
            else [node.targets[0].id]
            if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name)
            else []
        )
    ]
    path = path_of(Path(), name)
    text = [f'"""The blocking form of ``{path}``. Written by ``scripts/blocking_client.py``."""\n']
    text.append("import weakref\nfrom contextlib import suppress\nfrom kvorum.client.errors import EtcdError")
    text += map(blocking_import, imports)
    text.append(f"from kvorum.client.{name} import {', '.join(others)}")
    if name == "asynchronous":
        text.append("from kvorum.client.watch import started")
        text.append("from kvorum.client.recipes.transaction import transact_blocking")
    text.append("from kvorum.client.interruptions.blocks import guarded, guarded_by")
    text.append("from kvorum.client.threads.portal import Blocking, BlockingContext, Portal\n")
    for found in classes:
        source_module, base, by_hand = _BY_HAND.get(found.name, ("", "", ()))
        if base:
            text.insert(1, f"from kvorum.client.{source_module} import {base}")
        if owner := found.name == CLIENT:
            include_core(found, tree)
        names = {item.name for item in found.body if isinstance(item, ast.FunctionDef | ast.AsyncFunctionDef)}
        text.append("\n@final")
        if "__aexit__" in names:
            text.append('@guarded_by("close")' if owner else "@guarded")
        generic = type_parameters(found)
        text.append(f"class {blocking(found.name)}{generic}({bases(found, names)}{base and ', '}{base}):")
        text.append(docstring(found, source))
        for item in found.body:
            if not isinstance(item, ast.FunctionDef | ast.AsyncFunctionDef):
                continue
            is_private = item.name.startswith("_") and not item.name.endswith("__")
            if not is_private and item.name not in (*by_hand, *left_out(found.name, names)):
                text.append(method(item, source, names, class_name=found.name))
    return "\n".join(text)


def include_core(client: ast.ClassDef, tree: ast.Module) -> None:
    """Replace the client's base class by its methods, because the blocking client is a single class."""
    (core,) = (node for node in tree.body if isinstance(node, ast.ClassDef) and node.name == "CoreClient")
    functions = ast.FunctionDef | ast.AsyncFunctionDef
    public = [one for one in (*client.body, *core.body) if isinstance(one, functions) and one.name[0] != "_"]
    client.body = [item for item in client.body if item not in public]
    client.body += sorted(public, key=lambda item: _ORDER.index(item.name))
    client.bases.clear()


def left_out(class_name: str, names: Container[str]) -> list[str]:
    """Return the methods that a blocking class inherits, or does not need."""
    if class_name == CLIENT:
        return ["__repr__"]
    has_own_exit = "close" in names or class_name in _LEAVING
    return ["__init__", "__repr__", "__aenter__", *([] if has_own_exit else ["__aexit__"])]


def path_of(package: Path, module_name: str) -> Path:
    """Return the file of a module."""
    return package / f"{module_name.replace('.', '/')}.py"


def bases(found: ast.ClassDef, names: Container[str]) -> str:
    """Return the bases of a blocking class. They include ``Mapping`` and the like from the source."""
    own = [name for name in map(ast.unparse, found.bases) if not name.startswith("_")]
    base = "BlockingContext" if "__aexit__" in names and found.name != CLIENT else "Blocking"
    return ", ".join([f"{base}[{found.name}{type_parameters(found)}]", *own])


def blocking_import(node: ast.Import | ast.ImportFrom) -> str:
    """Return an import, with the blocking classes instead of those for asyncio."""
    if isinstance(node, ast.ImportFrom) and node.module == "kvorum.client.subscription":
        return blocking(ast.unparse(node))
    if isinstance(node, ast.ImportFrom) and node.module and node.module.startswith("kvorum.client."):
        classes = [alias.name for alias in node.names if alias.name.startswith("Async")]
        rest = [alias.name for alias in node.names if not alias.name.startswith("Async")]
        keyword = "lazy from" if node.is_lazy else "from"
        lines = []
        if classes:
            module_name = node.module.removeprefix("kvorum.client.")
            lines.append(
                f"{keyword} kvorum.client.blocking.{module_name} import {', '.join(map(blocking, classes))}"
            )
        if rest:
            lines.append(f"{keyword} {node.module} import {', '.join(rest)}")
        return "\n".join(lines)
    return blocking(ast.unparse(node))


def write(target: Path) -> None:
    """Write the package, formatted and without unused imports."""
    target.mkdir(exist_ok=True)
    for old in target.rglob("*.py"):
        old.unlink()
    for name in MODULES:
        path = path_of(target, name)
        path.parent.mkdir(exist_ok=True)
        (path.parent / "__init__.py").write_text(
            '"""The blocking client. ``scripts/blocking_client.py`` writes this package."""\n'
        )
        path.write_text(module(name))
    ruff = [sys.executable, "-m", "ruff"]
    subprocess.run([*ruff, "check", "-q", "--fix", "--select", "F401,I", str(target)], check=True)
    subprocess.run([*ruff, "format", "-q", str(target)], check=True)


def main() -> None:
    """Write or check the package."""
    if sys.argv[1:] != ["--check"]:
        write(TARGET)
        return
    with tempfile.TemporaryDirectory(dir=SOURCE) as directory:
        write(Path(directory))
        for path in sorted(Path(directory).rglob("*.py")):
            written = TARGET / path.relative_to(directory)
            if not written.exists() or path.read_text() != written.read_text():
                sys.exit(f"{written} is not up to date: run scripts/blocking_client.py")


if __name__ == "__main__":
    main()
