"""Compiles modules with mypyc while a wheel is built, for a server or for ``make test-compiled``.

The list is compiled_modules.txt. docs/design/compiled-modules.md has the rules for the modules in it.

The wheel has the source of these modules, too, for tracebacks. Python prefers the compiled ones. Nothing is
written into the source tree: compiled modules there would hide later changes of the source.
"""

import ast
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from mypyc.build import include_dir, mypycify
from setuptools import Distribution
from setuptools.command.build_ext import build_ext

MODULES = "scripts/package/compiled_modules.txt"
LIMITS = "src/kvorum/base/limits.py"
LOGS = re.compile(
    r"(.*\b_?(log|logger)|.*\.named\(.*\))\.(debug|info|warn|warning|error|exception|panic|fatal|log)"
    r"|self\._(trace|warn)|report",
    re.IGNORECASE,
)
"""The functions that write a log line. The last three are Raft's callbacks. To match others does no harm."""
FLAGS = [
    "-fvisibility=hidden",  # faster calls between the modules
    "-fno-plt",  # and of the interpreter
]
GCC_FLAGS = ["-freorder-blocks-algorithm=stc", "-freorder-blocks-and-partition", "-freorder-functions"]
"""Move the handling of errors, which is half of the code, away from what the processor has to cache."""
CORRECTIONS = {
    # Python deprecates ``throw`` with three arguments. If warnings are errors, the warning would replace
    # each cancellation.
    "throw_arguments": ("misc_ops.c", "(_m, type, value, traceback, NULL)", "(_m, value, NULL)"),
}
"""File, wrong text and right text in mypyc 2.5's runtime, by the name of the reproduction in
tests/guards/mypyc_faults."""
RARE_FUNCTIONS = [
    "CPy_AddTraceback",
    "CPy_AttributeError",
    "CPy_TypeError",
    "CPy_TypeErrorTraceback",
    "CPyError_OutOfMemory",
    "CPyTagged_DecRef",
    "CPyTagged_IncRef",
]
"""Functions of mypyc's runtime library for errors and for very large integers."""


def add_to_wheel(build_data: dict[str, Any], directory: Path) -> None:
    """Compile the listed modules below ``directory``, for build_hook.py."""
    sources = [f"src/kvorum/{name}.py" for name in Path(MODULES).read_text().split()]
    built = compile_modules(sources, directory)
    build_data["force_include"] |= {str(path): str(path.relative_to(built)) for path in built.rglob("*.so")}
    build_data["pure_python"], build_data["infer_tag"] = False, True


class ParallelBuild(build_ext):  # type: ignore[misc]
    """Compiles the C files of a library on all processors. setuptools compiles one after the other."""

    def build_extensions(self) -> None:
        """Compile and link all libraries."""
        compile_files = self.compiler.compile

        def compile_in_parallel(sources: list[str], **options: Any) -> list[str]:
            generated = [source for source in sources if Path(source).name.startswith("__native")]
            flags = options.pop("extra_postargs")
            tuned = self._tuned(flags, Path(generated[0]).parent, options) if generated else flags

            def compile_file(source: str) -> Any:
                return compile_files(
                    [source], extra_postargs=tuned if source in generated else flags, **options
                )

            with ThreadPoolExecutor(os.cpu_count()) as pool:
                return [file for files in pool.map(compile_file, sources) for file in files]

        self.compiler.compile = compile_in_parallel
        super().build_extensions()

    def _tuned(self, flags: list[str], folder: Path, options: dict[str, Any]) -> list[str]:
        """Return the flags for generated code. With gcc, its megabyte of headers is compiled only once."""
        command = self.compiler.compiler_so
        if b"Free Software Foundation" not in subprocess.check_output([*command, "--version"]):
            return flags
        header = folder / "common.h"
        header.write_text(
            '#include "__native_internal_kvorum.h"\n'
            + "".join(f"__typeof__({name}) {name} __attribute__((cold));\n" for name in RARE_FUNCTIONS)
        )
        includes = [f"-I{path}" for path in (*options["include_dirs"], *self.compiler.include_dirs)]
        subprocess.run(
            [*command, *includes, *flags, *GCC_FLAGS, "-c", header, "-o", f"{header}.gch"], check=True
        )
        return [*flags, *GCC_FLAGS, "-include", str(header)]


def compile_modules(sources: list[str], directory: Path) -> Path:
    """Compile modules below ``directory``. Returns the folder that corresponds to ``src``."""
    options = ["--config-file", "pyproject.toml", "--shadow-file", LIMITS, str(_variable_limits(directory))]
    for source in sources:
        options += ["--shadow-file", source, str(corrected_source(source, directory))]
    extensions = mypycify(
        [*options, *sources],
        opt_level="1",
        debug_level="0",
        multi_file=True,  # gcc needs twice the time for one large file
        target_dir=str(directory / "c"),
        group_name="kvorum",
    )
    correct_runtime(directory / "c")
    check_generated_code((directory / "c/ops.txt").read_text())
    check_rare_functions(Path(include_dir()))
    extensions[0].extra_compile_args += FLAGS
    build = ParallelBuild(Distribution({"name": "kvorum", "ext_modules": extensions}))
    build.build_lib, build.build_temp = str(directory / "lib"), str(directory / "temp")
    build.ensure_finalized()
    build.run()
    return directory / "lib"


def _variable_limits(directory: Path) -> Path:
    """Write a copy of base/limits.py in which the limits are variables, because tests change some of them.

    mypyc copies the values of constants into the code that uses them.
    """
    copy = directory / "limits.py"
    copy.write_text(re.sub(r": Final\b.*? =", " =", Path(LIMITS).read_text()))
    return copy


def corrected_source(source: str, directory: Path) -> Path:
    """Write a copy of a module in which log lines name their place.

    base/call_site.py has the inserted function. No line moves.
    """
    text = Path(source).read_bytes()
    lines = text.splitlines(keepends=True)
    insertions = []
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Call) and LOGS.fullmatch(ast.unparse(node.func)):
            method, opening = node.func, f"called_at({source!r}, {node.lineno}, "
            insertions.append((method.lineno, method.col_offset, opening.encode()))
            insertions.append((method.end_lineno or 0, method.end_col_offset or 0, b")"))
    if insertions:
        lines.append(b"from kvorum.base.call_site import called_at\n")
    for line, column, inserted in sorted(insertions, reverse=True):
        lines[line - 1] = lines[line - 1][:column] + inserted + lines[line - 1][column:]
    copy = directory / source.replace("/", ".")
    copy.write_bytes(b"".join(lines))
    return copy


def correct_runtime(folder: Path) -> None:
    """Correct errors in the copy of mypyc's runtime library."""
    for name, wrong, right in CORRECTIONS.values():
        text = (folder / name).read_text()
        if wrong not in text:
            raise RuntimeError(f"mypyc's {name} no longer contains {wrong!r}: update CORRECTIONS")
        (folder / name).write_text(text.replace(wrong, right))


def check_generated_code(listing: str) -> None:
    """Raise RuntimeError if mypyc's listing of its code (ops.txt) compares a tuple's copy with ``is``."""
    for function in re.split(r"^def ", listing, flags=re.MULTILINE):
        copies = set(re.findall(r"^ +(r\d+) = box\(tuple\[", function, re.MULTILINE))
        for operands in re.findall(r"^ +r\d+ = (\w+) [=!]= (\w+)$", function, re.MULTILINE):
            if copies.intersection(operands):
                raise RuntimeError(
                    f"{function.partition('(')[0]} compares a tuple of fixed length with `is`, but compiled"
                    " code copies such tuples: use `==`, or a class"
                )


def check_rare_functions(folder: Path) -> None:
    """Raise RuntimeError unless mypyc's headers declare each of RARE_FUNCTIONS."""
    headers = "".join(path.read_text() for path in folder.glob("*.h"))
    for name in RARE_FUNCTIONS:
        if not re.search(rf"\b{name}\(", headers):
            raise RuntimeError(f"mypyc no longer declares {name}: update RARE_FUNCTIONS")
