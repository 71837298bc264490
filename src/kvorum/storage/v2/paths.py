"""Functions for paths of the tree."""


def clean(path: str) -> str:
    """Return an absolute path without empty, ``.`` and ``..`` parts (Go ``path.Clean``)."""
    if path[:1] == "/" and "//" not in path and "/." not in path and (path[-1] != "/" or len(path) == 1):
        return path
    parts: list[str] = []
    for part in path.split("/"):
        if part == "..":
            if parts:
                parts.pop()
        elif part and part != ".":
            parts.append(part)
    return "/" + "/".join(parts)


def join(parent: str, name: str) -> str:
    """Return the path of a child."""
    return parent + name if parent == "/" else f"{parent}/{name}"


def is_hidden(watched: str, path: str) -> bool:
    """Return whether ``path`` is hidden from a watcher of ``watched``: a part below begins with ``_``.

    Both are clean. If ``watched`` is longer than ``path``, it was inside a deleted directory. That event
    isn't hidden.
    """
    return path.find("/_", len(watched) - 1) >= 0
