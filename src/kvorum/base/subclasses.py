"""Marks for classes in modules that mypyc compiles (docs/design/compiled-modules.md)."""

from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from mypy_extensions import mypyc_attr as mypyc_attr  # the name that mypyc looks for
else:

    def mypyc_attr[T](
        *, allow_interpreted_subclasses: bool = False, native_class: bool = True
    ) -> Callable[[T], T]:
        """Return the class unchanged. Only mypyc reads the mark."""
        return lambda cls: cls
