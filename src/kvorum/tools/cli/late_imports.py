"""Delays imports that libraries make for features which a short command does not use.

If a library uses such a module after all, it only loses the time that was saved.
``importlib.util.LazyLoader`` does not fit, because in Python 3.11 an ``import`` statement loads its module.
"""

import sys
import threading
from importlib import import_module
from types import ModuleType
from typing import Any, Final, final

_LOCK: Final = threading.RLock()


@final
class _LateModule(ModuleType):
    """Stands in ``sys.modules`` for a module, which it imports when one of its names is used."""

    def __getattr__(self, name: str) -> Any:
        if name == "__path__":  # ``from module import name`` asks whether it is a package
            raise AttributeError(name)
        return getattr(_load(self.__name__), name)


def _load(name: str) -> ModuleType:
    with _LOCK:
        if isinstance(sys.modules.get(name), _LateModule):
            del sys.modules[name]
    return import_module(name)


def delay(*names: str) -> None:
    """Import these modules only when they are used. None may be a package. This affects the whole process."""
    for name in names:
        sys.modules.setdefault(name, _LateModule(name))


def catch_up() -> None:
    """Import the delayed modules now, so that no import can fail or wait while a lock or a lease is held."""
    for name, module in sys.modules.copy().items():
        if type(module) is _LateModule:
            _load(name)
