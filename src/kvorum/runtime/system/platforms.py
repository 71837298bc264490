"""What an installation lacks on some systems."""

from typing import Final

NOT_ON_WINDOWS: Final = (
    "members run on Linux and macOS, not on Windows, where kvorumctl, kvorum console and kvorum.client work"
)
"""No package adds the system calls that a member needs there."""
