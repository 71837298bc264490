"""The bounds of the member's diagnostics, each with its reason."""

from typing import Final

SLOW_CALLS: Final = 500
"""Slow requests that a member keeps for ``kvorumctl slow``, in at most 700 KB."""
SLOW_CALLS_PER_SECOND: Final = 20
"""Slow requests that are kept and logged in one second. A further one must be twice as slow as these."""
UNREAD_SLOW_CALLS: Final = 64
"""Answers that wait for their clients, and whose time of sending is measured."""
LOAD_SECONDS: Final = 10
"""The recent seconds that ``kvorumctl top`` shows. Each has a table."""
LOAD_ROWS: Final = 1024
"""Rows of such a table, 1 kB each with long names. A full one joins its smallest rows, in about 3 ms."""
