"""A ``repr`` for plain classes. As dataclasses, they would add 3% to the time of the import."""

from collections.abc import Callable
from typing import Any, ClassVar


def safe_repr(describe: Callable[[Any], str]) -> Callable[[Any], str]:
    """Make a ``__repr__`` work after a failed ``__init__``, since error trackers show such objects."""

    def show(self: object) -> str:
        try:
            return describe(self)
        except AttributeError:
            return object.__repr__(self)

    return show


class Record:
    """An object whose ``repr`` shows its attributes, except those in ``_hidden``."""

    _hidden: ClassVar[tuple[str, ...]] = ()

    def __repr__(self) -> str:
        fields = (f"{name}={value!r}" for name, value in vars(self).items() if name not in self._hidden)
        return f"{type(self).__name__}({', '.join(fields)})"
