"""The bounds of automatic maintenance, each with its reason."""

from typing import Final

MAINTENANCE_LAG_SHARE: Final = 0.5
"""Share of the election timeout after which a member's read or sync shows that the member lags."""
AUTO_DEFRAG_FREE_SHARE: Final = 0.5
"""Share of the file that must be free. A defragmentation then copies no more than it frees."""
AUTO_DEFRAG_BYTES: Final = 64 * 1024 * 1024
"""The least gain of a defragmentation. A small file has a large free share after every compaction."""
AUTO_DEFRAG_QUOTA_SHARE: Final = 0.1
"""The least gain as a share of the quota, where that is less than ``AUTO_DEFRAG_BYTES``."""
AUTO_DEFRAG_REST_SECONDS: Final = 3600.0
"""Time between two defragmentations. A file that regrows after each compaction is not copied each time."""
NOSPACE_RETURN_SECONDS: Final = 60.0
"""An alarm that returns within this time doubles the wait before its next end."""
NOSPACE_MAX_WAIT_FACTOR: Final = 64
"""The most that this wait grows: to about ten minutes with the default election timeout."""
LEADERSHIP_REST_SECONDS: Final = 600.0
"""How long a member does not ask for the leadership after it has lost it, or has asked in vain."""
LEADERSHIP_LOOP_SECONDS: Final = 1800.0
"""A restarted member does not ask for the leadership if it lost that twice within this time."""
