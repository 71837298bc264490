"""Which build of Kvorum runs (ARCHITECTURE.md, "Compiled modules")."""

from importlib.machinery import ExtensionFileLoader
from importlib.util import find_spec


def build_kind() -> str:
    """Return ``compiled`` or ``interpreted``. It imports no compiled module, so ``--version`` stays quick."""
    spec = find_spec("kvorum.raft.core")
    return "compiled" if spec and isinstance(spec.loader, ExtensionFileLoader) else "interpreted"
