"""A ``repr`` for plain classes. As dataclasses, they would add 3% to the time of the import."""

from typing import ClassVar


class Record:
    """An object whose ``repr`` shows its attributes, except those in ``_hidden``."""

    _hidden: ClassVar[tuple[str, ...]] = ()

    def __repr__(self) -> str:
        fields = (f"{name}={value!r}" for name, value in vars(self).items() if name not in self._hidden)
        return f"{type(self).__name__}({', '.join(fields)})"
