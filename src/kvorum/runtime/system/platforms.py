"""What an installation lacks on some systems."""

import sys
from typing import Final

NOT_ON_WINDOWS: Final = (
    "members run on Linux and macOS, not on Windows, where kvorumctl, kvorum console and kvorum.client work"
)
"""No package adds the system calls that a member needs there."""


class AddressSpaceError(RuntimeError):
    """Python is a 32-bit program, even if the kernel has 64 bits."""


def require_64_bits() -> None:
    """Raise AddressSpaceError in a 32-bit Python. It cannot map a database, and its LMDB has other files."""
    if sys.maxsize < 1 << 32:
        raise AddressSpaceError(
            "a member and its database need a 64-bit system, but this Python has 32 bits;"
            " kvorumctl and kvorum.client work here"
        )
