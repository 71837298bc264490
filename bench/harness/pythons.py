"""Choose the Python of the compiled server, and describe a Python for the results."""

import subprocess
import sys
from ast import literal_eval
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

SYSTEM: Final = "/usr/bin/python3"
"""The Python that the Debian package runs on."""
_OLDEST: Final = (3, 11)
# Debian and Ubuntu build their interpreter with profile-guided optimization on these architectures. Their
# sysconfig does not show that, because it describes the shared library, which they build separately.
_QUESTIONS: Final = """
import os, platform, sys, sysconfig
is_debians = (
    os.path.exists("/etc/debian_version")
    and os.path.dirname(os.path.realpath(sys.executable)) == "/usr/bin"
    and platform.machine() in ("x86_64", "aarch64")
)
print((
    platform.python_implementation(),
    sys.version_info[:2],
    is_debians or "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or ""),
    os.path.exists(os.path.join(sysconfig.get_config_var("INCLUDEPY"), "Python.h")),
    sysconfig.get_config_var("EXT_SUFFIX"),
))
"""


class Python(NamedTuple):
    """What the benchmarks know about an interpreter. ``suffix`` ends the names of its compiled modules."""

    implementation: str
    version: tuple[int, int]
    is_optimized: bool
    has_headers: bool
    suffix: str

    def __str__(self) -> str:
        kind = "optimized" if self.is_optimized else "unoptimized"
        return f"{kind} {self.implementation} {self.version[0]}.{self.version[1]}"


@cache
def inspected(executable: str) -> Python:
    """Ask an interpreter about itself."""
    return Python(*literal_eval(subprocess.check_output([executable, "-I", "-c", _QUESTIONS], text=True)))


def for_compiled_server(system: str = SYSTEM) -> str:
    """Return the system's Python if it is optimized and can build Kvorum, and otherwise the project's."""
    if Path(system).exists():
        python = inspected(system)
        is_supported = python.implementation == "CPython" and python.version >= _OLDEST
        if is_supported and python.is_optimized and python.has_headers:
            return system
    return sys.executable
