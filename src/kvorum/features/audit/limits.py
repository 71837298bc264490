"""The bounds of the audit log, each with its reason."""

from typing import Final

AUDIT_KEY_BYTES: Final = 512
"""The part of a key or a name that a line has."""
AUDIT_KEYS_BYTES: Final = 128 * 1024
"""The JSON of all keys in a line. Further keys are only counted."""
AUDIT_LEASE_KEYS: Final = 128
"""Keys of a lease in the line of its end. A leader lets many leases expire at once."""
AUDIT_FLUSH_SECONDS: Final = 0.05
"""How long lines are collected for one write. A member that is killed loses them."""
AUDIT_QUEUE_BYTES: Final = 16 * 1024 * 1024
"""Lines that wait for a slow disk: about 100,000. Further lines are lost."""
AUDIT_WAIT_SECONDS: Final = 1.0
"""How long a search, or a member that stops, waits for the disk to take the last lines."""
AUDIT_SEARCH_SECONDS: Final = 2.0
"""The time of one search. With AUDIT_WAIT_SECONDS it is below the timeout of ``kvorumctl``."""
AUDIT_SEARCH_BYTES: Final = 2 * 1024 * 1024
"""The size of the lines that one search returns."""
AUDIT_SEARCHES: Final = 4
"""Searches at the same time. Each has a thread."""
