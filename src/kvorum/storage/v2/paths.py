"""Functions for paths of the tree."""

import posixpath
from typing import Final

PREFIX: Final = "/v2/keys"
STORE_PREFIX: Final = "/1"
"""The directory of the clients' keys in the store (etcd ``StoreKeysPrefix``)."""


def store_path(path: str) -> str:
    """Return the store's path for a URL's path (Go ``path.Join``): with another prefix and no final slash."""
    key = path[len(PREFIX) :]
    if "//" in key or "/." in key:
        key = posixpath.normpath("/" + key.lstrip("/"))
    return STORE_PREFIX + key.rstrip("/")


def clean(path: str) -> str:
    """Return an absolute path without empty, ``.`` and ``..`` parts (Go ``path.Clean``)."""
    if path[:1] == "/" and "//" not in path and "/." not in path and (path[-1] != "/" or len(path) == 1):
        return path
    return posixpath.normpath("/" + path.lstrip("/"))


def join(parent: str, name: str) -> str:
    return parent + name if parent == "/" else f"{parent}/{name}"


def is_hidden(watched: str, path: str) -> bool:
    """Return whether ``path`` is hidden from a watcher of ``watched``: a part below begins with ``_``.

    Both are clean. If ``watched`` is longer than ``path``, it was inside a deleted directory. That event
    isn't hidden.
    """
    return path.find("/_", len(watched) - 1) >= 0
