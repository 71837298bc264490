"""Imports for deliberate bugs. They replace methods, which has no effect in compiled modules."""

import sys
from importlib import machinery

from kvorum.runtime.system import kept_files


def prefer_source() -> None:
    """Make later imports use the source of modules that are also compiled."""
    source = machinery.SourceFileLoader, machinery.SOURCE_SUFFIXES
    compiled = machinery.ExtensionFileLoader, machinery.EXTENSION_SUFFIXES
    sys.path_hooks.insert(0, machinery.FileFinder.path_hook(source, compiled))
    sys.path_importer_cache.clear()
    kept_files.SUFFIXES.sort(key=lambda suffix: suffix not in machinery.SOURCE_SUFFIXES)
