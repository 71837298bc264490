"""Kvorum: a complete etcd in Python.

The packages are the stages of a request's path. Start with ARCHITECTURE.md, which follows that path.

PYTEST_DONT_REWRITE: without this word, pytest warns if a program imports Kvorum before it runs tests.
"""

import importlib
import os
import re
import sys

__version__ = "0.5.0"
"""The version of all packages. After you change it, run ``python scripts/version.py record``."""

_ASKED = os.environ.get("KVORUM_ETCD_VERSION", "")

ETCD_VERSION = _ASKED if re.fullmatch(r"3\.[4-7]\.[0-9]{1,4}", _ASKED) else "3.7.4"
"""The etcd release that this server reports, for example in ``/version``, and whose behaviour it has.

``KVORUM_ETCD_VERSION`` sets an older one. Members of that release can then join the cluster, as long as all
members report it.
"""

_COMMANDS = ("kvorum", "kvorumctl", "kvorumutl", "etcd", "etcdctl", "etcdutl")
if sys.argv and os.path.basename(sys.argv[0]) in _COMMANDS:  # other programs keep their settings and signals
    # PYTHON_LAZY_IMPORTS is ignored, because a late import can stall a member, or fail while a lock is held.
    sys.set_lazy_imports("normal")
    if os.getpid() == 1:  # in a container, a command needs its handler before the slow imports
        importlib.import_module("kvorum.runtime.system.process_end").end_at_sigterm()

TYPE_CHECKING = False  # importing ``typing`` would delay every command
if not TYPE_CHECKING:

    def __getattr__(name):
        """Import the packages for Python programs when they are first used (PEP 562)."""
        if name not in ("client", "embed"):
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return importlib.import_module(f"{__name__}.{name}")
