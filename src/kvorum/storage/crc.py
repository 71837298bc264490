"""CRC-32C, the checksum of etcd's files, from the extension module of the package ``crc32c``.

The package itself also imports a command line and ``importlib.metadata``, which are about forty modules. So
it is imported only if the extension is not in its usual place, as in old releases and frozen programs.
"""

import sys
from importlib import util
from typing import TYPE_CHECKING, Any

from kvorum.runtime.system.interpreter import is_frozen

__all__ = ["crc32c"]


def _from_extension() -> Any:
    """Return the function without importing the package, or None."""
    package = None if is_frozen() or "crc32c" in sys.modules else util.find_spec("crc32c")
    if package is None or not package.submodule_search_locations:
        return None
    for finder in sys.meta_path:
        find = getattr(finder, "find_spec", None)
        if find and (spec := find("crc32c._crc32c", package.submodule_search_locations, None)):
            extension = util.module_from_spec(spec)
            spec.loader.exec_module(extension)
            return getattr(extension, "crc32c", None)
    return None


if TYPE_CHECKING or (crc32c := _from_extension()) is None:
    from crc32c import crc32c
