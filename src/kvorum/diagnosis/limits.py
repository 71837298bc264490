"""The bounds of the calls that answer an operator's questions."""

from typing import Final

# --- keys ---------------------------------------------------------------------------------------------------
ROWS: Final = 200
"""Rows in one listing of the tree. Its first read has as many keys."""
MANY_KEYS_PER_READ: Final = 5000
"""Keys in a read that follows small branches. etcd counts the whole range for each read, so one read for each
branch would take far longer."""
SMALL_BRANCH_KEYS: Final = 1000
"""The size of such a branch. It is cheaper to count a larger one than to read its keys."""
KEYS_AFTER_LARGE_BRANCH: Final = 8
"""Keys in a read that follows a larger branch. The next row is probably such a branch, too."""
WIDENINGS: Final = 3
"""How often the range of such a read grows by one byte before it has all further keys. Each may be empty."""
LONG_KEYS_PER_READ: Final = 8
"""Keys in a read if the answer with more keys is too large."""
PAGE_BYTES: Final = 1024 * 1024
"""Bytes of keys after which a listing or a message about changes ends."""
PAGE_SECONDS: Final = 0.5
"""Time after which a listing ends, so that the browser shows it. One read of etcd
takes up to half a second with a million keys."""

# --- scans --------------------------------------------------------------------------------------------------
SLICE_KEYS: Final = 1000
"""Keys in one slice with values. A request cannot limit bytes, and large values may follow small ones."""
SLICE_BYTES: Final = 4 * 1024 * 1024
"""The size of a slice if its values are as large as those of the slice before."""
CHEAP_COUNT_KEYS: Final = 2000
"""Remaining keys up to which a read extends to the end of the range. A member counts them in about 1 ms."""

# --- changes to many keys -----------------------------------------------------------------------------------
BATCH_OPERATIONS: Final = 1024
"""Operations in one transaction, if ``--max-txn-ops`` allows as many. Other writes wait for it."""
BATCH_BYTES: Final = 1536 * 1024
"""The request of such a transaction: the default of ``--max-request-bytes``. A larger key is sent alone."""
RECORD_CHARACTERS: Final = 16 * 1024 * 1024
"""One key of a file that is read in pieces. A value of 10 MiB fits in Base64."""

# --- space --------------------------------------------------------------------------------------------------
SPACE_ROWS: Final = 10_000
"""Rows in each list of a survey."""
PREFIX_DEPTH: Final = 16
"""Levels of prefixes that a survey tells apart. One key can have a million separators."""
PREFIX_BYTES: Final = 1024
"""The longest prefix that a survey reports, not counting the part that all its keys share."""
CROWDED_KEYS: Final = 5000
"""Keys of a prefix from which the console's tree takes its size from a survey, and does not measure it again.
``static/keys/sizes.js`` has the same number."""
CROWDED_PREFIXES: Final = 2000
"""The largest number of prefixes with at least ``CROWDED_KEYS`` keys whose sizes a survey keeps."""
SIZES_SECONDS: Final = 30.0
"""How long a member may send no sizes. It sends none while it applies a very large entry."""
# --- top ----------------------------------------------------------------------------------------------------
TOP_SECONDS: Final = 10.0
"""How long a member may take to report its load. It adds up its tables between the requests of others."""

# --- members ------------------------------------------------------------------------------------------------
STATUS_SECONDS: Final = 2.0
"""How long a member may take to send its status. A question to all members waits for the slowest one."""
HTTP_BYTES: Final = 10 * 1024 * 1024
"""The part of a member's HTTP response that is read. Each v2 value fits, or about 100,000 short entries."""
HTTP_PROGRESS_BYTES: Final = 16 * 1024
"""The timeout begins again after each such part of it. Single bytes must not hold up a diagnosis."""
CLIENT_URLS: Final = 3
"""Advertised URLs at which one member is asked. Each may take ``STATUS_SECONDS``."""
USUAL_JOIN_SECONDS: Final = 60.0
"""How long a member may wait for its admission before that needs action, as during an election."""

# --- times of revisions -------------------------------------------------------------------------------------
SHORT_SPAN_MS: Final = 2500
"""The longest span that is shown as one time. Members record a row each second, and a timer may be late."""
LAST_TIME_MS: Final = 200_000_000_000_000
"""A later time comes from a broken clock. Dates end with the year 9999."""

# --- doctor -------------------------------------------------------------------------------------------------
CATCH_UP_SECONDS: Final = 1.0
"""A member lags if it needs longer to apply what was committed. Statuses of one moment always differ."""
CATCH_UP_CHECKS: Final = 5
"""How often a member is asked in that time."""
FAR_BEHIND_ENTRIES: Final = 5000
"""A lag that needs action. A member refuses writes when it has so many entries to apply."""
WATCH_DISK_SECONDS: Final = 1.0
"""The time between two readings of etcd's metrics, which have only totals."""
STALLED_SECONDS: Final = 1.0
"""A sync that has run so long needs action. It is the default election timeout."""
SLOW_SYNCS: Final = 3
"""Fewer slow syncs are no finding, unless they fill half of the time."""
SLOW_DISK_SECONDS: Final = 0.5
"""Slow syncs are a finding if they take so long together. They need action if that is their mean."""
SLOW_DISK_SHARE: Final = 0.1
"""They also need action if they fill this share of the time."""
SYNC_CAUSE_SHARE: Final = 0.5
"""The disk or the CPU is named alone only if it explains this share of the time of the slow syncs."""
CONFIRM_LINK_SECONDS: Final = 2.0
"""A link must stay broken for this long. Members report their links to each other somewhat more often."""
FREQUENT_ELECTIONS: Final = 4
"""Recent elections that are a finding, as in etcd's alert. A restart of three members causes fewer."""
QUOTA_WARNING_SHARE: Final = 0.8
"""The use of the quota that is a warning."""
QUOTA_ACTION_SHARE: Final = 0.95
"""The use of the quota that needs action."""
LONG_HISTORY_REVISIONS: Final = 100_000
"""A shorter history is no finding, even if nothing compacts it, unless it is about to fill the quota."""
GROWING_HISTORY_SHARE: Final = 0.1
"""The share of the quota from which the growth of a history counts."""
FULL_SOON_SECONDS: Final = 3 * 24 * 3600
"""A history that fills the quota within this time is a finding, so that it cannot do so over a weekend."""
COMPACTION_PAUSE_SECONDS: Final = 15 * 60
"""Its growth counts only after this time without a compaction. Kubernetes compacts every five minutes."""
UNCOMPACTED_SECONDS: Final = 24 * 3600
"""After this time without a compaction, an earlier one no longer shows that a client compacts."""
KEPT_REVISIONS: Final = 10_000
"""The history that the advised compaction keeps for watches, unless the quota is nearly full."""
HASH_SECONDS: Final = 30.0
"""How long a member may take to hash its keys."""
HASHED_BYTES: Final = 500_000_000
"""The largest database that is hashed without the alarm CORRUPT. A hash reads all of it from the disk."""
REPEATEDLY_READ_BYTES: Final = 2_000_000
"""The largest database that the console's checks read whole, because it repeats them every few seconds."""
BALANCER_CONNECTIONS: Final = 5
"""The connections that are opened to find the members behind a load balancer."""
CONFIRM_CONFLICT_SECONDS: Final = 1.0
"""The endpoints must still contradict each other after this time."""
LEAKED_LEASES: Final = 10_000
"""Leases without keys that are a finding. A healthy client has about one, for its session."""
SAMPLED_LEASES: Final = 64
"""Leases whose TTL is read before ``lease prune`` is advised."""
OTHER_DATA_SHARE: Final = 0.1
"""Leases, users or v2 keys are named if they take this share of the database."""
OTHER_DATA_BYTES: Final = 32 * 1024
"""They must also take so many bytes, because a single record has a page of its own."""
LEASE_BYTES: Final = 40
"""About what a lease takes in etcd, which does not report that."""
LOST_AUDIT_SECONDS: Final = 24 * 3600
"""How long lost audit lines stay a warning, so that a daily check sees them."""
ARCHIVE_WARNING_LAGS: Final = 3
"""The multiple of ``--archive-max-lag`` that is a warning. One failed upload stays below it."""
ARCHIVE_ACTION_LAGS: Final = 12
"""The multiple that needs action. It is a minute by default."""
