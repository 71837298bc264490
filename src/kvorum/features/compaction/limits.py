"""The bounds of compaction near the quota, each with its reason.

It begins at ``NEAR_QUOTA_START_SHARE``, which is in ``base/limits.py`` because the core uses it too.
"""

from typing import Final

NEAR_QUOTA_TARGET_SHARE: Final = 0.6
"""The use of the quota after a compaction, if the live data allows."""
NEAR_QUOTA_KEPT_SHARE: Final = 0.25
"""The share of the space beside the live data in which history stays, for watchers that lag."""
NEAR_QUOTA_GAIN_SHARE: Final = 0.05
"""The least share of the quota that is worth a compaction."""
NEAR_QUOTA_BACK_OFF_SHARE: Final = 0.9
"""Live data that ends these compactions: so little history would fit that watchers had to list repeatedly."""
LIVE_DATA_WARNING_SHARE: Final = 0.65
"""Live data that is a problem. With less, these compactions keep the use below the warning at 80%."""
LIVE_DATA_CRITICAL_SHARE: Final = 0.85
"""Live data that is urgent, as they are about to end. With less, they keep the use below the page at 95%."""
