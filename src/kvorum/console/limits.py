"""Every bound of the console, each with its reason."""

from typing import Final

from kvorum.diagnosis.limits import BATCH_BYTES as BATCH_BYTES
from kvorum.diagnosis.limits import BATCH_OPERATIONS as BATCH_OPERATIONS
from kvorum.diagnosis.limits import HTTP_BYTES as HTTP_BYTES
from kvorum.diagnosis.limits import PAGE_BYTES as PAGE_BYTES
from kvorum.diagnosis.limits import ROWS as ROWS
from kvorum.diagnosis.limits import STATUS_SECONDS as STATUS_SECONDS

# --- browsers -----------------------------------------------------------------------------------------------
CONNECTIONS: Final = 256
"""Open connections. A browser needs six at most. Each connection runs one call at a time."""
CALL_BYTES: Final = 32 * 1024 * 1024
"""The JSON of one call. One byte of a value takes up to six there, and members accept 1.5 MiB by default."""
TICKETS: Final = 10_000
"""Unused tickets for writes, about 1 MB. A page uses its ticket at once."""
LOGINS: Final = 32
"""Users that are logged in. Each has its own connections to the members. A further login ends the oldest."""
PERMISSIONS_SECONDS: Final = 3.0
"""How long the first page waits for the permissions of its user. It then offers all actions."""
LOGIN_SECONDS: Final = 12 * 3600.0
"""How long a login lasts: a working day. The console keeps the password in memory for this time."""

# --- the console of a member --------------------------------------------------------------------------------
RELAYED_REQUESTS: Final = 64
"""Open requests, for about twenty visible pages. Each takes a further descriptor of the member."""
IDLE_SECONDS: Final = 30 * 60.0
"""Time without a request after which the process ends, and its logins with it."""
RESTART_SECONDS: Final = 1.0
"""The least time between two starts of the process, so that a fault cannot keep a processor busy."""
PROCESS_BYTES: Final = 1024 * 1024 * 1024
"""The memory of the process. Beyond it, calls fail."""
FAULT_BYTES: Final = 16 * 1024
"""Error output of the process in one line of the member's log. A traceback fits."""

# --- members ------------------------------------------------------------------------------------------------
RESPONSE_BYTES: Final = 64 * 1024 * 1024
"""The largest answer of a member. LONG_KEYS_PER_READ keys of 1.5 MiB fit."""
ELECTION_SECONDS: Final = 5.0
"""Time without a leader after which the quorum counts as lost. By default, two split votes take up to 4 s."""
LEADER_KEPT_SECONDS: Final = 2.0
"""How long a leader is assumed once it was seen, so that many pages cause no more checks than one."""

# --- keys ---------------------------------------------------------------------------------------------------
FEW_BRANCHES: Final = 4
"""Branches in a listing up to which it finds those with one child. Each takes two reads."""
HISTORY_SECONDS: Final = 5.0
"""Time after which a part of a history ends. It reads single keys, so only a slow connection needs it."""
VERSIONS: Final = 20
"""Versions of a key in one part of its history. Each takes one read."""
SEARCHED_KEY_BYTES: Final = 64 * 1024
"""Bytes of keys in one read that searches for a deletion. It repeats the key for each revision."""
PREVIEW_BYTES: Final = 120
"""The part of each value that the history shows."""
OBJECT_BYTES: Final = 64 * 1024
"""The largest Kubernetes object that a row of the history or of a search has whole. A pod has about 5 KiB."""

# --- changes ------------------------------------------------------------------------------------------------
GATHER_SECONDS: Final = 0.25
"""How long changes are gathered for one message. A reader cannot follow more messages."""
CHANGES: Final = 250
"""Changes in one message. If there are more, the console ends its watch, and the page reads the keys again.
So a page costs a busy member few events."""
CHANGE_BYTES: Final = 2 * 1024 * 1024
"""The same for one answer of the member, which is then not read. A million deletions would take 250 MB."""
BUSY_SECONDS: Final = 2.0
"""The pause before the next watch in both cases."""
LONGEST_BUSY_SECONDS: Final = 6.0
"""The pause grows to this while the store stays busy. At 10,000 writes a second, 1 % of them are events."""
QUIET_SECONDS: Final = 5.0
"""Time without changes after which a read confirms that the cluster serves. A watch alone would wait for a
member without a limit, and the page would still say that it is live."""
SIGN_OF_LIFE_SECONDS: Final = 5.0
"""The longest silence of any stream. A console that hangs sends no error, so pages notice only silence."""

# --- space --------------------------------------------------------------------------------------------------
SURVEY_ROWS: Final = 15
"""Rows in each list of a survey."""
SURVEY_KEY_BYTES: Final = 4096
"""The part of a key that these rows show."""
SURVEY_REST_FACTOR: Final = 49
"""How long a result is used again, as a multiple of its time. So surveys take 2 % of the time."""
SURVEY_KEPT_SECONDS: Final = 300.0
"""The longest such time."""
SURVEYS: Final = 8
"""Results that are kept for a cluster."""
SIZED_RANGES: Final = 600
"""Ranges of rows that one call measures. A branch of the tree shows at most as many rows."""

# --- changes to many keys -----------------------------------------------------------------------------------
SELECTED_ROWS: Final = 10_000
"""Keys and branches in one selection. Each takes at least one read."""
PLANNED_KEYS: Final = 1024
"""Keys that a preview gathers before it divides them into transactions."""
PLANNED_BYTES: Final = 4 * 1024 * 1024
"""Their size. Even as the longest JSON it fits into ``CALL_BYTES``."""
NEW_PREFIX_BYTES: Final = 4096
"""The new prefix of copied keys. A preview keeps it once for each key of a slice."""
READ_PER_WANTED_KEY: Final = 8
"""Keys that a preview reads at most to look up one. Above that, a read of its own is cheaper."""
BATCH_KEYS: Final = 50_000
"""Keys that one transaction deletes. A million would stop all other writes for seconds."""
BATCH_STORED_BYTES: Final = 32 * 1024 * 1024
"""The size of these keys and their values. etcd loads them all to compare their revisions."""
# --- search -------------------------------------------------------------------------------------------------
SEARCH_TEXT_BYTES: Final = 256
"""The text to search for. Each hit repeats it."""
CONTEXT_BYTES: Final = 36
"""The part of a value that is shown on each side of a match. Both sides fill about one line."""

# --- deleted keys -------------------------------------------------------------------------------------------
DELETED_ROWS: Final = 100
"""Keys after which a list of deleted keys ends. Each takes two reads."""
KEYS_PER_DELETION: Final = 50
"""Keys that are listed of one revision. So a large deletion does not hide the older ones."""
DELETED_SECONDS: Final = 3.0
"""Time after which a list begins no further period. Older history costs more, so the user decides."""
FIRST_PERIOD: Final = 1000
"""Revisions in the newest period. etcd sends as many in one round."""
LONGEST_PERIOD: Final = 100_000
"""Revisions in any period. etcd takes up to 10 s for them."""
PERIOD_SECONDS: Final = 30.0
"""The longest time for one period. etcd reads all later history again and again, while writes wait."""
DELETION_BYTES: Final = 96 * 1024 * 1024
"""The largest answer with deletions: a million keys of 85 bytes. Fragments would take etcd many minutes."""
HISTORY_READERS: Final = 2
"""Periods that are read at the same time. Each may take four times DELETION_BYTES of memory."""

# --- the watch page -----------------------------------------------------------------------------------------
EVENTS_PER_SECOND: Final = 200
"""The rate up to which the page gets all events. That is 2 % of 10,000 writes a second."""
EVENT_BURST: Final = 500
"""Events that may come at once. The page keeps twice as many."""
EVENT_SAMPLE: Final = 50
"""The same for a watch that follows a pause of BUSY_SECONDS."""
EVENT_OVERDRAFT: Final = 200
"""Further events that complete a revision. A transaction has at most 128 operations by default."""
BYTES_PER_EVENT: Final = 16 * 1024
"""Bytes of a key and value that count as one more event. So a page takes about 3 MiB a second at most."""
EVENT_BYTES: Final = 4 * 1024 * 1024
"""The largest answer of a member. It may have 200,000 events, which take 50 MB as objects."""
CATCH_UP_REVISIONS: Final = 10_000
"""Revisions that a stream reads after a pause or a failure. More would delay the member's writes."""
# --- the editor and the builder of transactions -------------------------------------------------------------
YAML_CHARACTERS: Final = 256 * 1024
"""The longest YAML that is checked. Other calls wait meanwhile."""
YAML_EVENTS: Final = 20_000
"""Its names, values and ends of collections. Indenting that many takes 0.4 s."""
YAML_DEPTH: Final = 40
"""Its levels. The parser's time for each token grows with the depth."""
YAML_DIRECTIVES: Final = 1000
"""Characters in its ``%TAG`` lines. Each value may repeat them."""
TRANSACTION_ROWS: Final = 128
"""Comparisons, and steps in each branch. It is the default of ``--max-txn-ops``."""
TRANSACTION_BYTES: Final = 2 * 1024 * 1024
"""All keys and values of a transaction. Members accept 1.5 MiB by default."""
TRANSACTION_KEYS: Final = 100
"""The largest limit of a step that reads a prefix. The member sends each whole value."""
# --- charts and v2 keys -------------------------------------------------------------------------------------
CHART_SECONDS: Final = 5.0
"""Time between two readings of each member. Members of Kvorum take their samples as often."""
FIRST_CHART_SECONDS: Final = 1.0
"""Time until the second reading. A rate needs two readings of ``/metrics``."""
V2_SECONDS: Final = 20.0
"""Time for a request of the v2 API. A member makes the whole listing before it answers."""
V2_REST_SECONDS: Final = 0.5
"""The shortest pause between two reads of the open node."""
V2_BYTES_PER_SECOND: Final = 250_000
"""The pause is a second longer for this much of a listing, because the API has no parts of listings."""
V2_KEY_BYTES: Final = 4096
"""A key, or a user with the password. Both are in the head of a request."""
V2_VALUE_BYTES: Final = 1536 * 1024
"""A value that is written. etcd accepts v2 values that are so large that it cannot start again."""
V2_TTL_SECONDS: Final = 2**31 - 1
"""A TTL. Members count nanoseconds in 64 bits, so a far longer one would end in the past."""
# --- Raft ---------------------------------------------------------------------------------------------------
RAFT_MESSAGE_SECONDS: Final = 0.1
"""The interval between two messages to the page. Members send their events as often."""
RAFT_ORDER_SECONDS: Final = 0.3
"""How long an event waits for earlier events of other members."""
RAFT_WAITING_EVENTS: Final = 4000
"""Events that wait for the page: some seconds of a busy cluster. With more, the stream ends."""
RAFT_CLOCK_RESPONSES: Final = 100
"""Responses of which the fastest gives the difference to a member's clock. Clocks drift little in 10 s."""
RAFT_STATUS_SECONDS: Final = 0.5
"""The pause between two calls to a member that sends no trace. An election timeout is twice as long."""
RAFT_MEMBERS_SECONDS: Final = 2.0
"""The pause between two searches for new members."""
RAFT_NAME_CHARACTERS: Final = 256
"""The part of a member's name that the page gets. A host name fits."""
SIMULATOR_SECONDS: Final = 120
"""The longest run of the simulator, with the time that the page takes to read it. Most take a few seconds."""
SIMULATOR_BYTES: Final = 32 * 1024 * 1024
"""The longest recording, all of which the page keeps. Most have 1 to 10 MB."""
SIMULATOR_LINE_BYTES: Final = 1024 * 1024
"""The longest part of a recording. Most have less than 100 kB."""
SIMULATOR_NICENESS: Final = 5
"""How much lower the simulator's priority is. A member on the same core gets three quarters of the time."""
SIMULATOR_EXIT_SECONDS: Final = 5.0
"""How long a cancelled simulator may take to remove its files."""
# --- members, leases and locks, which have no watch ---------------------------------------------------------
POLL_SECONDS: Final = 1.0
"""The interval at which a stream asks about them. A countdown has whole seconds."""
READS_AT_ONCE: Final = 4
"""Reads of one call about leases, locks or users that run together. Each answer may have RESPONSE_BYTES."""
PEER_URLS: Final = 16
"""Peer URLs of a new member. Most members have one."""
LEASES: Final = 50
"""Leases on one page. Each takes two small reads in each interval."""
LISTED_BYTES: Final = 1024
"""The part of a key or value that a lease or a queue shows, and the longest name of a queue."""
LISTED_LEASES_PER_SECOND: Final = 4000
"""The pace at which a stream repeats the list of all leases: every 25 s for 100,000."""
LEASE_KEY_BYTES_PER_SECOND: Final = 5000
"""The same for the keys of each lease: every 10 s for 1,000 keys of 50 bytes."""
REVOKE_SECONDS: Final = 120.0
"""The timeout of a revocation, which may delete millions of keys."""
EXAMINED_LEASES: Final = 100
"""Leases whose keys are searched for locks in each interval. Each takes one read."""
SCANNED_KEYS_PER_LEASE: Final = 200
"""With more leases, the search reads all keys instead, unless the store has more keys than this for each."""
SCANNED_KEYS_PER_SECOND: Final = 5000
"""The pace at which a stream repeats that search: every 20 s for 100,000 keys."""
QUEUES: Final = 12
"""Queues on the page of all locks. Each takes two reads in each interval."""
FIRST_PLACES: Final = 5
"""Clients that each of these queues shows. Each takes one read in each interval."""
PLACES: Final = 40
"""The same on the page of one queue. So many values of 1.5 MiB fit into RESPONSE_BYTES."""
QUEUE_KEYS: Final = 5000
"""The longest queue that is read. A member loads all keys below the name to sort them."""
QUEUE_KEYS_PER_SECOND: Final = 500
"""The pace at which a stream repeats the read of a long queue."""
QUEUE_BYTES_PER_SECOND: Final = 200_000
"""The same for a queue with large values."""

# --- users --------------------------------------------------------------------------------------------------
USERS: Final = 25
"""Users in the matrix. Each takes one entry of the Raft log."""
ROLES: Final = 10
"""The same for roles. Each is a column."""
RANGES: Final = 50
"""Ranges of keys in the matrix. A role can have many thousands."""
CHECKED_ROLES: Final = 1000
"""Roles of a user whose access is checked, or users that may have a role. Each takes a log entry."""
LOCKED_OUT: Final = 100
"""Certificates that the page checks before it advises ``auth enable``. Each takes an entry in the log."""
TOP_ROWS: Final = 50
"""The busiest rows and clients in the answer of ``top``."""
REASONS: Final = 3
"""Permissions that such a check names for reads, and for writes. One is enough to permit the call."""
NEW_NAME_BYTES: Final = 1024
"""The name of a new user or role. All members of etcd panic at a name above 32 KiB."""
