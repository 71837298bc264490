"""Changes libraries in a server's tree so that they import only what is used. Run it with the tree's Python.

Imports take most of a short command's time. Such a command makes all imports lazy, but that has no effect on
a star import, on an import within ``try``, or on a name that a module uses at once. Each change here removes
one such obstacle and leaves the library's behaviour as it is. The build fails if one no longer applies.
"""

import asyncio
import sys
import sysconfig
from importlib.metadata import version
from pathlib import Path

LIBRARY = Path(sysconfig.get_path("stdlib"))
NOTICE = "# Changed by Kvorum in 2027 to import less, with scripts/package/server/defer_imports.py.\n"
OPTIONAL_SSL = "try:\n    import ssl\nexcept ImportError:  # pragma: no cover\n    ssl = None\n"
RARE_IN_ASYNCIO = ("graph", "queues", "runners", "streams", "subprocess", "taskgroups", "threads")


def spelled_out(module: str) -> dict[str, str]:
    """Return the replacements with which asyncio lists the names of one of its modules."""
    names = tuple(getattr(asyncio, module).__all__)
    return {
        f"from .{module} import *": f"from .{module} import {', '.join(names)}",
        f" {module}.__all__": f" {names}",
    }


CHANGES = {
    "asyncio/__init__.py": {old: new for name in RARE_IN_ASYNCIO for old, new in spelled_out(name).items()},
    "asyncio/base_events.py": {
        OPTIONAL_SSL: "import ssl\n",
        "ssl is not None and isinstance(sock,": "'ssl' in sys.modules and isinstance(sock,",
    },
    "asyncio/selector_events.py": {OPTIONAL_SSL: "import ssl\n"},
    # Reading its own version loads the packages for metadata, email and zip files.
    "site-packages/crc32c/__init__.py": {
        "from importlib.metadata import version\n": "",
        "from ._cli import": "lazy from ._cli import",
        'version("crc32c")\ndel version': repr(version("crc32c")),
    },
}

if __name__ == "__main__":
    for name, replacements in CHANGES.items():
        text = (LIBRARY / name).read_text()
        for old, new in replacements.items():
            if text.count(old) != 1:
                sys.exit(f"{name} has {old!r} {text.count(old)} times, and not once: correct {__file__}")
            text = text.replace(old, new)
        (LIBRARY / name).write_text(NOTICE + text)
