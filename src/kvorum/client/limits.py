"""Every bound of the client, each with its reason. The server's bounds are in ``base/limits.py``."""

from typing import Final

# --- one connection -----------------------------------------------------------------------------------------
CALLS_PER_WRITE: Final = 64
"""New calls after which the client writes without waiting for the end of the loop's turn. The member then
works on them while the client prepares the next ones. Otherwise each side would wait for the other."""
MESSAGE_BYTES: Final = 2**31 - 1
"""The largest message of a member, as in etcd's client. A range of all keys is one message."""
BULK_BYTES_PER_SECOND: Final = 512 * 1024
"""A stream gets a large window once its reader has taken this much within a second, and has nothing left."""

# --- the choice of a member ---------------------------------------------------------------------------------
CONNECT_SECONDS: Final = 2.0
"""How long a member may take to accept a connection. Then the client tries the next address."""
HEAD_START_SECONDS: Final = 0.25
"""How long ``kvorum.etcd3`` waits for a connection before it also tries the next host (as in RFC 8305)."""
FIRST_RETRY_SECONDS: Final = 0.1
"""The pause after a failed connection. It doubles with each further failure."""
LONGEST_RETRY_SECONDS: Final = 3.0
"""The longest such pause. A member that is back is used again after this time."""
AVOID_SECONDS: Final = 5.0
"""How long other members are preferred after one has answered that it cannot serve, or has not answered."""
HEALTH_CHECK_SECONDS: Final = 5.0
"""How long a member may take to pass a health check, including a new connection."""
HEALTH_CHECK_PAUSE_SECONDS: Final = 1.0
"""The shortest pause after a failed health check, about the time of an election."""
COMPARISON_SECONDS: Final = 0.25
"""How long a call waits for the cluster IDs of the other endpoints, once one has answered. It is at most a
quarter of the call's timeout. While an endpoint hangs, each run of ``kvorumctl`` takes this much longer."""
CLUSTER_ID_SECONDS: Final = 2.0
"""How long an endpoint may take to name its cluster. Then its former answer no longer counts."""
RETRIES: Final = 10
"""How often a call without a deadline is repeated at most. Other calls are repeated until their deadline."""
CLOSE_SECONDS: Final = 0.5
"""How long a connection may take to close, for the last messages of TLS."""
CANCEL_SECONDS: Final = 1.0
"""How long an interrupted call of the blocking client may take to clean up. Then a lock's waiting key stays
until its lease expires."""
FORK_SECONDS: Final = 1.0
"""How long a fork waits for the thread of a blocking client to pause, and how long that thread pauses."""
IDLE_RENEWALS_SECONDS: Final = 1.0
"""How long the stream for renewals stays open without a lease. It keeps a dropped client alive."""
UNUSED_SECONDS: Final = 0.1
"""How often a client that was never closed looks whether the last object that uses it is gone."""
KEEPALIVE_SECONDS: Final = 10.0
"""The silence during a call after which the client sends a PING. etcd refuses PINGs that are less than 5 s
apart."""
KEEPALIVE_TIMEOUT_SECONDS: Final = 5.0
"""How long a member may take to answer the PING."""
PING_ANSWER_SECONDS: Final = 0.01
"""How long the answer to a member's PING waits for a call that it can be sent with. etcd sends a PING after
each request, to estimate the bandwidth, so immediate answers would double the writes to the socket."""
CALL_SECONDS: Final = 10.0
"""The default timeout of a call. A member gives up after 7 s, and its error says more."""
FIRST_CALL_RETRY_SECONDS: Final = 0.025
"""The pause before a call is repeated. It doubles each time."""
LONGEST_CALL_RETRY_SECONDS: Final = 1.0
"""The longest such pause, about the time of an election."""
LONGEST_LOGIN_PAUSE_SECONDS: Final = 60.0
"""The longest pause of a recipe or a watch after refusals. The user may have a new password."""
LOGIN_PATIENCE_SECONDS: Final = 2.0
"""How long a login waits for one member before it also asks the next. For renewals, it is at most a quarter
of the shortest lease's time."""
READ_PATIENCE_SECONDS: Final = 2.0
"""How long a read of keys waits for a silent member before it also asks another. It is at most a quarter of
the read's timeout."""
SILENT_SECONDS: Final = 0.2
"""A member that has sent nothing for this time is silent. A busy member sends some answer more often."""
LOGINS: Final = 5
"""How often a call is sent with a new token, when members refuse the old one. Tokens expire, and each change
of a user or role makes them old. In these cases, the call is repeated RETRIES times more, with pauses."""
GRANTS: Final = 3
"""How often a lease is asked for while the answers come too late to renew it."""
RENEWAL_SECONDS: Final = 2.0
"""How long a member may take to renew a lease, at most a third of the lease's time. Then the client asks
another one."""
RENEWAL_PAUSE_SECONDS: Final = 0.1
"""The shortest time between two rounds of renewals, so that the leases due in one round go out together."""

# --- reads --------------------------------------------------------------------------------------------------
PAGE_KEYS: Final = 1000
"""Keys in one page of a scan. With usual values, a page has about 100 kB."""
EVENTS_PER_TURN: Final = 10_000
"""Events of a watch that are converted in one turn of the loop, in about 30 ms. Other tasks run between."""
PROGRESS_SECONDS: Final = 5.0
"""How often a watch asks for progress. It survives compactions of revisions that are older than this."""
FRAGMENT_BYTES: Final = 1536 * 1024
"""The size of etcd's fragments, by default. If a connection breaks during a larger answer, the watch asks for
fragments. Otherwise a bad connection might never carry the whole answer."""
BLOCKED_LOOP_SECONDS: Final = 0.5
"""How long a plain callback may block the event loop without a warning. The shortest leases are renewed about
this often."""
ITEMS_TOGETHER_SECONDS: Final = 0.005
"""How long a blocking client gathers the items of a scan before it returns them. Each change of the thread
costs as much as some dozens of items."""

# --- recipes ------------------------------------------------------------------------------------------------
WAIT_OVERRUN_SECONDS: Final = 3.0
"""How long a call may take beyond ``wait_seconds``. Even a wait of 0 s needs calls, and they should outlast
an election of the members."""
QUIET_OUTAGE_SECONDS: Final = 3.0
"""How long a recipe waits for the cluster before it logs a warning."""
POLL_SECONDS: Final = 30.0
"""How long a waiting recipe relies on its watch before it reads the keys again."""
UNWATCHED_SECONDS: Final = 1.0
"""How long the owner of a lock does not watch its key. Most locks are released sooner, and save the watch."""
DOUBT_SHARE: Final = 0.2
"""The part of a leader's ``ttl`` that is left for its work to stop. Renewals begin after a third of the
``ttl``, so the first one and a retry at another member have their chance before."""
DOUBT_SECONDS: Final = 0.25
"""How often a leader looks at the clock. Timers stand still while a machine is suspended."""
LONGEST_RESTART_SECONDS: Final = 30.0
"""The longest pause before a leader whose function keeps failing campaigns again."""
QUEUE_PAGE_ITEMS: Final = 64
"""Items of a queue that a worker reads at once, to end their delays or to find free ones among old items."""
QUEUE_ATTEMPTS: Final = 20
"""The default number of attempts at an item. Their delays outlast a failure of about seven hours."""
QUEUE_FIRST_RETRY_SECONDS: Final = 1.0
"""The default delay after an item's first failure. It doubles with each further one."""
QUEUE_LONGEST_RETRY_SECONDS: Final = 3600.0
"""The longest such delay."""
QUEUE_GRACE_SECONDS: Final = 20
"""How long ``run`` lets jobs continue after a stop. It must end before Kubernetes kills at 30."""
QUEUE_STOPS_IN_PLACE: Final = 3
"""How often an item that is given back keeps its place. The item itself may be what stops its workers."""
QUEUE_FREE_STOPS: Final = 20
"""How often an item can be given back before a stop counts as its failure."""
QUEUE_ID_SECONDS: Final = 600
"""How long a queue remembers the ID of an item that is done. It outlasts the retries of a producer."""
QUEUE_ID_LEASE_SECONDS: Final = 60
"""How long a worker attaches such IDs to the same lease."""
QUEUE_IDS_PER_LEASE: Final = 1000
"""The most IDs on one lease. A member deletes them in one step, and checks the permission for each."""
QUEUE_STAGING_TTL: Final = 60
"""How many seconds the value of a very large item waits for the transaction that adds it to the queue."""
QUEUE_HORIZON_ITEMS: Final = 128
"""About how many items of a long queue are in the range that a worker reads. etcd counts each of them."""
QUEUE_HINTS: Final = 1000
"""Queues of which a client remembers how to read them cheaply."""
QUEUE_DELAY_CHECK_SECONDS: Final = 0.25
"""How often a busy worker looks whether a delay has ended."""
QUEUE_CLOCK_TTL: Final = 30 * 24 * 3600
"""The TTL of the lease that measures delays. Clients replace it after half this time."""
QUEUE_CLOCK_RECORD_SECONDS: Final = 5
"""How often clients record a queue's time at most. After an election, the clients' clocks give the rest."""
QUEUE_CLOCK_UNUSED_SECONDS: Final = 60
"""How long the clock stays without a delayed item. A put that has read the time arrives sooner."""
QUEUE_IDLE_TTL: Final = 5
"""How many seconds a worker that has died while waiting can delay an item. It outlasts an election."""
QUEUE_SHORT_WAIT_SECONDS: Final = 1.0
"""A worker that waits no longer than this creates no key, so that polling does not fill the history."""
QUEUE_ERROR_BYTES: Final = 1000
"""How much of its last error an item keeps. The text of an exception may contain a whole response."""
QUEUE_CANDIDATES: Final = 16
"""Items of which a worker takes the first free one, in one transaction. So about this many workers that begin
at the same time all get an item with their first attempt."""
CHECK_SECONDS: Final = 0.1
"""How long a cached prefix waits for its watch before it asks whether there was a change at all. The pause
doubles with each question."""
LONGEST_CHECK_SECONDS: Final = 2.0
"""The longest such pause."""
TRANSACTION_ATTEMPTS: Final = 100
"""How often a transaction is tried. Its pauses then add up to about half a minute. A program that needs more
has too many clients at the same keys."""
COMPARED_BYTES: Final = 32 * 1024
"""The size of the values that a commit compares. Larger ones would fill the WAL, and are read again."""
FIRST_CONFLICT_SECONDS: Final = 0.002
"""The longest pause after the first conflict of a transaction, about the time of one write. It doubles each
time, and the pause is a random part of it."""
LONGEST_CONFLICT_SECONDS: Final = 0.5
"""The longest such pause."""
