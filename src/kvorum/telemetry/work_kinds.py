"""The kinds of clients' work that a member counts separately, and that ``kvorumctl doctor`` judges."""

from typing import Final

READS: Final = "reads"
WRITES: Final = "writes"
LOGINS: Final = "logins"
WATCHES: Final = "watches"
RENEWALS: Final = "lease renewals"
STREAMS: Final = "streams"
CONNECTIONS: Final = "connections"
IDLE_CONNECTIONS: Final = "idle connections"

KIND_OF_METHOD: Final = {
    **dict.fromkeys(("Range", "RangeStream", "LeaseTimeToLive", "LeaseLeases", "Leader"), READS),
    **dict.fromkeys(("Put", "DeleteRange", "Txn", "LeaseGrant", "LeaseRevoke"), WRITES),
    **dict.fromkeys(("Lock", "Unlock", "Campaign", "Proclaim", "Resign", "Observe"), "lock requests"),
    "Authenticate": LOGINS,
    "Watch": WATCHES,
    "LeaseKeepAlive": RENEWALS,
}
"""Methods for administration are left out, because a healthy member may refuse them or take long for them."""
