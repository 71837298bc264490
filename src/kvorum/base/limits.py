"""The bounds of a member, each with its reason and the etcd flag or constant that it mirrors.

Where a flag sets a value, the constant is the flag's default, and the package that uses the value takes it as
an argument. The client, the console, the proxies and the features have a ``limits.py`` for the bounds that
only they use.
"""

from typing import Final

# --- requests (api) -----------------------------------------------------------------------------------------
MAX_REQUEST_BYTES: Final = 1536 * 1024
"""``--max-request-bytes``: the largest proposal. A larger log entry would hold up replication."""
MAX_CONFIGURABLE_REQUEST_BYTES: Final = 255 * 1024 * 1024
"""The largest value that ``--max-request-bytes`` accepts. An entry of that size, behind a queue of
waiting proposals, still fits into one message to another member (etcd: no bound)."""
GRPC_OVERHEAD_BYTES: Final = 512 * 1024
"""Added to MAX_REQUEST_BYTES for the largest gRPC message accepted (etcd: ``grpcOverheadBytes``)."""
MAX_TXN_OPS: Final = 128
"""``--max-txn-ops``: operations in one branch of a transaction."""
NESTED_TXN_OPS_FACTOR: Final = 8
"""A transaction, with all transactions nested in it, may have this many times ``--max-txn-ops`` compares and
operations. They are checked in one turn of the loop; 1,024 take some milliseconds (etcd: no bound, 74,000 fit
into a request)."""
MAX_ELEMENTS_PER_OPERATION: Final = 16
"""Fields of one operation of a transaction, with those around it. A RangeRequest has 13 fields."""
MAX_REQUEST_ELEMENTS: Final = MAX_TXN_OPS * NESTED_TXN_OPS_FACTOR * MAX_ELEMENTS_PER_OPERATION
"""Fields of one request, with those of its submessages. The parser takes 100 ms for a million of them, and
nothing else runs meanwhile (etcd: no bound)."""
MAX_ALARMS: Final = 1000
"""Alarms that clients may raise. A client can name any member, and ``/health`` and Status read all alarms
(etcd: no bound)."""
MAX_GAP_BETWEEN_APPLY_AND_COMMIT: Final = 5000
"""Entries not yet applied at which new proposals fail with "too many requests" (etcd ``server.go``)."""

# --- logging and tracing -----------------------------------------------------------------------
LOG_SAMPLE_FIRST: Final = 100
"""Equal log lines written in one second before sampling starts (etcd ``logutil``: ``Sampling.Initial``)."""
CLOCK_TOLERANCE_MS: Final = 2500
"""A smaller step of a clock, or difference between two clocks, counts as the inaccuracy of recorded times."""
CLOCK_LEAP_MS: Final = 3_600_000
"""Names in the archive can never go back, so they follow a larger step forward only once it has lasted."""
CLOCK_SETTLE_SECONDS: Final = 600.0
"""How long such a step must last."""
KEPT_CLOCK_STEPS: Final = 16
"""The steps of its clock that a member remembers for warnings, or until the archive has them."""
REVISION_TIME_ROWS: Final = 1 << 19
"""Seconds with changes whose revisions have a time, in 17 MB. Then the older half is merged in pairs."""
TIMED_REVISIONS: Final = 1000
"""Revisions whose times one call returns, in about 2 ms."""

# --- server -------------------------------------------------------------------------------------------------
SHORT_REQUEST_BYTES: Final = 4096
"""Requests and keys up to this size count in no pool: the number of calls and watches bounds them."""
HASH_POLL_SECONDS: Final = 0.01
"""How often a hash request that waits for a compaction checks whether the compaction has finished."""
MAX_LONG_READS: Final = 8
"""Clients whose long reads run concurrently. Each read holds a part of its response (etcd: no bound)."""
KEPT_RESPONSE_BYTES: Final = 16 * 1024 * 1024
"""The most of a read's response that stays in memory until it is sent. The rest waits in the spool, a
temporary file. A page of a Kubernetes list is smaller."""
KEPT_WRITE_RESPONSE_BYTES: Final = 1024 * 1024
"""The same for the response to a write, which no pool counts while it is applied."""
KEPT_STREAM_BYTES: Final = 1024 * 1024
"""The same for a RangeStream, because a client may leave many of them unread while it makes other calls."""
STREAM_MEMORY_SHARE: Final = 0.125
"""The further chunks of all RangeStreams need no file up to this share of the pool ``responses``. Other
responses stay in memory up to a quarter of it, so unread streams leave room for them."""
SPOOL_BYTES: Final = 4 * 1024 * 1024 * 1024
"""The size of the spool: two of the largest responses (etcd: all responses are in memory, without bound)."""
STALLED_RESPONSE_SECONDS: Final = 60.0
"""A read whose client has taken nothing for so long loses its space in the spool, if that is needed."""
SPOOL_DATABASES: Final = 8
"""The spool may have this many times the size of the database, if that is more. One connection sends four
ranges at once, so it leaves about half to the others."""

# --------------------------------------------------
RESERVED_FILE_DESCRIPTORS: Final = 150
"""File descriptors reserved for the log, the database, connections to peers, and probes (etcd ``embed``:
``reservedInternalFDNum``). The process serves ``RLIMIT_NOFILE`` minus this many connections."""
CONNECTION_WAIT_SECONDS: Final = 0.4
"""How long further connections wait in the kernel's queue before all but probes are refused. A probe of
Kubernetes times out after a second (etcd: they all wait without bound)."""
PROBE_CONNECTIONS: Final = 16
"""Connections beyond the limit, on the client port and on the metrics port each, that may be probes."""
PEER_CONNECTIONS: Final = 256
"""Connections reserved for other members, or a twentieth of all if there are few. Each member holds two
streams and, while those are down, four POSTs (etcd limits each port separately, so two ports can use up
all descriptors)."""
ACCEPT_PAUSE_SECONDS: Final = 0.25
"""Pause after an accept that failed for lack of descriptors or memory (Go: 5 ms growing to 1 s)."""
UNUSED_CONNECTION_SECONDS: Final = 0.2
"""A connection without a request may be closed to make room after this much silence. It is less than
ACCEPT_PAUSE_SECONDS, so that a client behind a flood of them is not refused."""
QUIET_CONNECTION_SECONDS: Final = 3.0
"""The same for a connection that has had a request. A busy client is not closed between two of them."""
FORGOTTEN_CONNECTION_SECONDS: Final = 300.0
"""The same while few connections are quiet, so that those are not the cause of the shortage."""
QUIET_CONNECTIONS_BYTES: Final = 1024 * 1024 * 1024
"""The memory for the quiet connections of a proxy, which has no budget (etcd: no bound)."""
ALL_CONNECTIONS_FACTOR: Final = 3
"""All connections may take this many times the memory of the quiet ones. In a member, that is 1.5 budgets,
which the manual allows for buffers and queues (etcd: no bound)."""
CERTIFICATE_WARNING_DAYS: Final = 21
"""Tools renew a certificate of 90 days when 30 are left. With fewer days, the renewal has failed."""
CERTIFICATE_ACTION_DAYS: Final = 7
"""A certificate that ends so soon needs action."""
CERTIFICATE_WARNING_SHARE: Final = 1 / 4
"""The warning needs at most this share of the lifetime to be left, too. Tools renew when a third is left."""
CERTIFICATE_ACTION_SHARE: Final = 1 / 12
"""The same for action, so that a short-lived certificate gets the warning first."""
TLS_HANDSHAKE_SECONDS: Final = 10.0
"""Longest TLS handshake, from the accepted connection to the verified certificate (etcd
``tlsHandshakeTimeout``, since the fix for GHSA-6vch-q96h-7gc3). A member that dials waits as long."""
GRPC_TLS_HANDSHAKE_SECONDS: Final = 120.0
"""The same on a port that serves only gRPC, where etcd leaves the handshake to grpc-go."""
HTTP1_HEADER_BYTES: Final = 128 * 1024
"""Size of the request line and all headers. Go accepts 1 MiB, but no etcd client needs a tenth of this bound,
and an attacker can make the server hold unfinished requests."""
HTTP1_BODY_BYTES: Final = 4 * 1024 * 1024
"""Largest body if the route sets no bound: MAX_REQUEST_BYTES and its overhead as base64 in JSON."""
HTTP1_REQUEST_SECONDS: Final = 30.0
"""Longest time from the first byte of a request to its last, on the peer port and for the console. For a
streamed body, it is the time between two pieces (etcd: five minutes for peers)."""
HTTP1_PROGRESS_BYTES: Final = 256 * 1024
"""That time begins again after each such part of a body. Single bytes must not keep a request in memory."""
HTTP1_STALL_SECONDS: Final = 60.0
"""Longest time for which a connection there may be idle, or read nothing of its response."""
HTTP1_UNREAD_INPUT_SECONDS: Final = 60.0
"""Longest time for which a connection is not read because too much waits behind a long poll. The server would
not notice that its client has closed it."""
HTTP1_LINGER_SECONDS: Final = 1.0
"""How long the rest of a refused request is read and discarded. Without that, a TCP reset could destroy the
response before the client reads it (Go: 0.5 s)."""
HTTP1_FORM_PAIRS: Final = 1000
"""Pairs in one query or form, a microsecond each. etcd uses a dozen names (etcd: no bound)."""
HTTP1_PIECE_BYTES: Final = 16 * 1024
"""Bytes parsed between two checks of HTTP1_PIPELINED_REQUESTS: some hundred requests."""
HTTP1_WRITE_BYTES: Final = 256 * 1024
"""Responses gathered before they are handed to the transport, which then applies back-pressure."""

# --- rpc: HTTP/2 and gRPC -----------------------------------------------------------------------------------
MAX_CONCURRENT_STREAMS: Final = 16_384
"""Open streams of one connection, even if ``--max-concurrent-streams`` allows more (its default is no limit).
A client that needs more streams waits, or opens another connection."""
CALL_BYTES: Final = 1536
"""The memory of an open call, without its messages."""
STREAM_HANDLER_BYTES: Final = 3072
"""The further memory of a streaming call, for its task or listener."""
MAX_HEADER_LIST_BYTES: Final = 64 * 1024
"""SETTINGS_MAX_HEADER_LIST_SIZE: name + value + 32 over all fields. Beyond it the stream is reset."""
MAX_HEADER_FIELDS: Final = 128
"""Fields of a request. An open stream keeps 80 bytes for each, and a client can send one as a single byte."""
MAX_HEADER_BLOCK_BYTES: Final = MAX_HEADER_LIST_BYTES + 16 * 1024
"""A compressed header block, with all its CONTINUATION frames (CVE-2024-27316). Longer ones cause GOAWAY."""
HEADER_TABLE_SIZE: Final = 4096
"""SETTINGS_HEADER_TABLE_SIZE, the protocol's default: the dynamic table of each connection's decoder."""
HEADER_CACHE_ENTRIES: Final = 64
"""Decoded header blocks cached for each connection. A full cache is cleared."""
HEADER_CACHE_BLOCK_BYTES: Final = 2048
"""Header blocks that are longer, encoded or decoded, are not cached. A call with a JWT fits."""
MAX_UNFINISHED_BYTES: Final = 64 * 1024 * 1024
"""Bytes of requests, for each connection, that are incomplete or not yet read by their handlers. Large
messages get their windows one after another within an eighth of this. If small messages alone exceed it,
further ones fail with RESOURCE_EXHAUSTED. A connection never gets more than half of its memory pool."""
SEND_BUFFER_BYTES: Final = 256 * 1024
"""Response bytes of a connection written before the transport's buffer is checked again, and the transport's
high-water mark. While a client leaves more than this unread, its further requests wait."""
STREAM_SEND_BUFFER_BYTES: Final = 64 * 1024
"""Bytes of a stream that may wait for the client's window before ``StreamCall.write`` blocks (as grpc-go)."""
STREAM_BATCH_BYTES: Final = 16 * 1024
"""Small messages gathered into one DATA frame. This is also the protocol's default for the largest frame."""
CONGESTED_BYTES: Final = 64 * 1024 * 1024
"""Response bytes that a client's flow-control windows may hold back before its further requests wait. A
smaller bound would be wrong: 1,000 unread watch streams hold as much, and must not block the client's other
calls."""
MAX_UNSENT_BYTES: Final = 256 * 1024 * 1024
"""Response bytes of a connection that the client's flow-control windows hold back. A further Range fails
with RESOURCE_EXHAUSTED. One response alone may be larger."""
RESET_CREDIT: Final = 4096
"""Streams that a client may reset (CVE-2023-44487), or cause the server to reset (CVE-2025-8671), before
their responses, all at once."""
MAX_SEND_BYTES: Final = (1 << 31) - 1
"""The largest message sent (etcd ``v3rpc/grpc.go``: ``maxSendBytes``, which is also the clients' bound)."""
MAX_PING_STRIKES: Final = 2
"""grpc-go ``maxPingStrikes``: the next strike ends the connection with GOAWAY "too_many_pings"."""

# --- the log on disk (wal, snapshot) ------------------------------------------------------------------------
WAL_SEGMENT_BYTES: Final = 64 * 1000 * 1000
"""Preallocated size of a WAL segment. A full segment is closed and a new one begun (etcd
``SegmentSizeBytes``)."""
LOW_DISK_BYTES: Final = 2 * WAL_SEGMENT_BYTES
"""With less free space, a disk counts as nearly full, because the log allocates a whole segment at once."""
LOW_DISK_SHARE: Final = 0.1
"""The same for a small volume, as a part of its size, if that is less than ``LOW_DISK_BYTES``."""
SLOW_FSYNC_SECONDS: Final = 1.0
"""A sync that takes longer is logged (etcd ``warnSyncDuration``)."""
SLOW_SYNC_SECONDS: Final = 0.064
"""``kvorumctl doctor`` counts longer syncs of the log as slow. This is a bound of etcd's histogram."""
RECENT_SYNC_SECONDS: Final = 60.0
"""How long such a sync counts. A disk that has recovered is no finding after this time."""
RECENT_ELECTION_SECONDS: Final = 900.0
"""How long an election counts for ``kvorumctl doctor``. etcd's alert looks back as far."""
MAX_PLAUSIBLE_TERM: Final = 1 << 48
"""Largest term accepted. No cluster holds as many elections; a record with a larger term is corrupt."""

# ------------------------------------------------------
SNAPSHOT_PIECE_BYTES: Final = 256 * 1024
"""Bytes of a snapshot file read at once."""
SNAPSHOT_COPY_BYTES: Final = 1024 * 1024
"""Size of a snapshot's v2 tree from which a thread joins and decodes it. Each copy takes half a millisecond a
megabyte."""

# --- raft ---------------------------------------------------------------------------------------------------
RAFT_MAX_SIZE_PER_MESSAGE: Final = 1024 * 1024
"""Entries in one MsgApp. Losing a message costs no more than this (etcd ``etcdserver/raft.go``:
``maxSizePerMsg``)."""
RAFT_MAX_FIELDS_PER_MESSAGE: Final = RAFT_MAX_SIZE_PER_MESSAGE // 6
"""Fields in one message from another member; each entry is one. Decoding so many takes half a second, which
delays heartbeats. A leader sends fewer, because the shortest entry has six bytes (etcd: no bound)."""
RAFT_MAX_INFLIGHT_BYTES: Final = 64 * 1024 * 1024
"""Unacknowledged entries for one follower. 512 full messages would be half a GiB (etcd: no bound)."""
RAFT_MAX_UNCOMMITTED_SIZE: Final = 128 * 1024 * 1024
"""Proposals that a leader accepts while none commits. Further ones are dropped at once (etcd: no bound here,
and MAX_GAP_BETWEEN_APPLY_AND_COMMIT counts entries only)."""

# --- mvcc ---------------------------------------------------------------------------------------------------
BACKEND_BATCH_INTERVAL_SECONDS: Final = 1.0
"""``--backend-batch-interval``: how long a change waits for its commit, unless the next two limits come first
(etcd: 0.1). The log has made it durable, and a commit costs ten pages and two syncs however small it is."""
BACKEND_BATCH_LIMIT: Final = 10_000
"""``--backend-batch-limit``: operations in one commit (etcd ``backend.go``)."""
MAX_COMMIT_BYTES: Final = 8 * 1024 * 1024
"""After this many changed bytes a commit follows at once. The event loop waits while LMDB writes them."""
BUDGET_PER_COMMIT: Final = 16
"""A commit also follows after this fraction of the memory budget. LMDB holds the changed pages, which can
have three times the size of their data, and keeps that memory for later commits."""
COMMIT_PART_BYTES: Final = 4 * 1024 * 1024
"""A log entry that changes very many keys is committed in parts of this size. The event loop waits for each
commit, which takes about 20 ms. Records of small keys are counted with twice their size."""
INITIAL_MAP_BYTES: Final = 10 * 1024 * 1024 * 1024
"""Address space mapped at first. It uses neither memory nor disk (etcd ``backend.go``:
``initialMmapSize``)."""
MAP_HEADROOM_BYTES: Final = 1024 * 1024 * 1024
"""Free map space, in addition to as much as is in use. LMDB cannot continue a transaction that filled the
map, so the map must hold what any one commit may add. One request can delete every key, and a tombstone is
smaller than the value it deletes."""
MAX_BACKEND_TABLES: Final = 32
"""Named tables in the database (etcd has 10 buckets)."""
COMPACTION_BATCH: Final = 1000
"""``--experimental-compaction-batch-limit``: revisions that a compaction handles between two pauses."""
MIN_KEYS_TO_FREEZE: Final = 65_536
"""When this many keys (or an eighth of all) have been added, the store hides itself from the garbage
collector. A collection visits each key, which stops the process for 25 ms at a million keys."""

# --- process ------------------------------------------------------------------------------------------------
SHUTDOWN_GRACE_SECONDS: Final = 5.0
"""How long running calls may take to end after SIGTERM (etcd waits for the request timeout, but probes give
up sooner)."""
SETTINGS_FILE_BYTES: Final = 16 << 20
"""Size of a configuration file, a certificate or a revocation list (etcd: no bound)."""

# --- watch --------------------------------------------------------------------------------------------------
WATCH_STREAM_QUEUE_BYTES_UNDER_PRESSURE: Final = 64 * 1024
"""Queue of a stream while all streams together hold too much: enough to keep a client busy that reads."""
WATCHER_BYTES: Final = 512
"""Memory that a watcher needs besides its key and range end."""
ASSURED_WATCH_BYTES: Final = 1024 * 1024
"""Memory for watchers that each connection gets from a full pool. Its buffers may need as much."""
WATCH_RESERVE_FACTOR: Final = 2
"""The clients of gRPC proxies share a connection, so they get that memory from a common reserve, which has
this many times the share of the pool ``watchers``."""
WATCH_RESERVE_METADATA: Final = "kvorum-watch-reserve"
"""The metadata with which a proxy's stream asks for that reserve."""
WATCH_CATCH_UP_BYTES: Final = 1024 * 1024
"""Bytes of KeyValues after which such a slice ends, once its current revision is complete (etcd: no
bound)."""
WATCH_RESPONSE_BYTES: Final = MAX_REQUEST_BYTES + GRPC_OVERHEAD_BYTES
"""Largest response of a watch with ``fragment`` (etcd ``v3rpc/watch.go``: ``maxRequestBytes``)."""
WATCH_PROGRESS_INTERVAL_SECONDS: Final = 600.0
"""``--experimental-watch-progress-notify-interval``: how often a watch without events gets a progress
notification."""

# --- lease --------------------------------------------------------------------------------------------------
MAX_LEASE_TTL_SECONDS: Final = 9_000_000_000
"""Longest lease (etcd ``lessor.go``: ``MaxLeaseTTL``)."""
LEASE_REVOKES_PER_SECOND: Final = 1000
"""Expired leases revoked in a second, so that a backlog does not fill the log (etcd: ``leaseRevokeRate``)."""
LEASE_EXPIRIES_PER_SECOND_AFTER_PROMOTION: Final = LEASE_REVOKES_PER_SECOND * 3 // 4
"""Leases that may expire in any one second after a leader change. A backlog of expired leases thus leaves
capacity for others (etcd ``lessor.go``: ``Promote``)."""
LEASE_PRIMARY_RETRY_SECONDS: Final = 0.05
"""Pause before a request that needs the leader's lessor is retried (etcd ``v3_server.go``:
``LeaseRenew``)."""
MAX_LEASES_PER_REQUEST: Final = 5000
"""Renewals in one request to the leader, some 10 ms of the leader's time (etcd: one)."""

# --- lock and election --------------------------------------------------------------------------------------
WAITING_CALL_BYTES: Final = 4096
"""The further memory of a call that waits, for example for a lock or a password check."""
ASSURED_WAITING_CALLS: Final = 8
"""Such calls that each connection may have while their pool is full, so that no client keeps others out."""
MAX_WAITING_CALLS_PER_CONNECTION: Final = MAX_CONCURRENT_STREAMS - 1024
"""Waiting locks, campaigns and observers of a connection. They must leave streams for the calls that release
the locks (etcd: no bound)."""

# --- v2 API (v2/api) ----------------------------------------------------------------------------------------
V2_USER_BODY_BYTES: Final = 256 * 1024
"""A user with its roles, or a role with its paths, as JSON (etcd: no bound)."""
V2_MAX_USERS: Final = 10_000
"""Users of the v2 API, and as many roles. A list sorts their names in one step (etcd: no bound)."""
V2_MAX_ROLES_OF_USER: Final = 100
"""Roles of one such user. Each request for a key checks all of them (etcd: no bound)."""
V2_MAX_PATTERNS_OF_ROLE: Final = 1000
"""Key patterns that a role may read, and as many that it may write (etcd: no bound)."""

# --- peers (peer) -------------------------------------------------------------------------------------------
PEER_READ_SECONDS: Final = 5.0
"""A stream that carries nothing for this long is closed (etcd ``rafthttp``: ``DefaultConnReadTimeout``)."""
PEER_CLOSE_SECONDS: Final = 0.5
"""How long streams may take to end at shutdown before they are aborted (etcd: no wait)."""
PEER_HEARTBEAT_SECONDS: Final = PEER_READ_SECONDS / 3
"""How often a stream sends a heartbeat (etcd ``stream.go``: ConnReadTimeout / 3)."""
PEER_STREAM_QUEUE_BYTES: Final = RAFT_MAX_INFLIGHT_BYTES + 4 * RAFT_MAX_SIZE_PER_MESSAGE
"""Entries queued for a stream. Everything that Raft allows in flight fits, but forwarded proposals cannot
grow the queue without end (etcd: no bound)."""
PEER_STREAM_BUFFER_BYTES: Final = 1024 * 1024
"""Encoded bytes handed to a connection: one full MsgApp. Further messages wait unencoded."""
PEER_ENTRY_FRAMES_BYTES: Final = 4 * RAFT_MAX_SIZE_PER_MESSAGE
"""Encoded entries cached for the next follower, which gets the same ones: a few full MsgApps."""
PEER_MESSAGE_BYTES: Final = 512 * 1024 * 1024
"""One message on a stream or in a POST. A smaller bound than another member's would prevent this member from
following: the other may have committed larger entries (etcd ``msg_codec.go``: ``readBytesLimit``, allocated
at once; here memory is allocated as bytes arrive)."""
PEER_SNAPSHOT_MESSAGE_BYTES: Final = 512 * 1024 * 1024
"""The message before a snapshot's database, which holds the v2 store as JSON (etcd ``http.go``: 1 TiB)."""
PEER_SNAPSHOT_BYTES: Final = 1 << 40
"""Size of an uploaded snapshot, which goes directly to the disk (etcd ``http.go``: ``snapshotLimitByte``)."""
PEER_SNAPSHOT_TRIAL_SECONDS: Final = 10.0
"""An upload may be slow for this long, for example while its sender begins to read its disk."""
PEER_SNAPSHOT_BYTES_PER_SECOND: Final = 64 * 1024
"""A slower upload ends after its trial when another one begins. Otherwise two connections that send a byte
now and then could prevent a member from ever catching up."""
PEER_SNAPSHOT_STALL_SECONDS: Final = 60.0
"""An upload of which the peer reads nothing for this long is aborted (etcd: only TCP's timeout)."""
PEER_PROBE_BYTES: Final = 1024
"""Size of the response to a probe, and of a request for a hash. Real ones have some fifty bytes."""
PEER_PROBE_SECONDS: Final = PEER_READ_SECONDS - 1
"""Time between two probes of a peer, short enough to keep the connection open (as etcd)."""
PEER_CONNECT_SECONDS: Final = 1.0
"""Longest wait for a connection, before TLS. Raft's connections add an election timeout (as etcd)."""
PEER_RESPONSE_BYTES: Final = 16 * 1024 * 1024
"""Response of a peer, unless the calling function sets another bound. A list of members has a few KiB."""
PEER_RESPONSE_HEADER_BYTES: Final = 64 * 1024
"""Status line and headers of such a response."""
PEER_IDLE_SECONDS: Final = PEER_PROBE_SECONDS + 0.5
"""How long an unused connection stays open: until the next probe, but less than etcd's five seconds."""

# --- v2 store (v2/store) ------------------------------------------------------------------------------------
V2_HISTORY_EVENTS: Final = 1000
"""Events for watchers that start in the past. Snapshots contain them, so the number is etcd's."""
V2_HISTORY_CHARACTERS: Final = 8 * 1024 * 1024
"""Keys and values of these events; the newest event is always kept. In a snapshot's JSON, a character takes
up to six bytes (etcd: no bound)."""
V2_WATCHER_QUEUE_EVENTS: Final = 2000
"""Events queued for a stream before it is closed: the whole history, and as much again while that is written
(etcd: a channel of 100; here a batch of entries is applied before any stream is written)."""
V2_TREE_JSON_BYTES: Final = PEER_SNAPSHOT_MESSAGE_BYTES // 2
"""The nodes of the tree as JSON, by an estimate that is never too low. Writes beyond it are refused, because
a snapshot's message must carry the tree. The other half of the message is for the history, and for writes
that other members accept at the same time (etcd: no bound)."""
V2_TREE_BYTES: Final = PEER_SNAPSHOT_MESSAGE_BYTES
"""The records of the tree that one member gets from another. A snapshot's message has them as JSON."""

# --- membership ---------------------------------------------------------------------------------------------
HEALTH_INTERVAL_SECONDS: Final = 5.0
"""How long members must have been connected before one is added or removed (etcd: ``HealthInterval``)."""
STOP_WAIT_SECONDS: Final = 86_400
"""Longest ``wait`` of ``/stopz``. It is longer than any sensible grace period of a pod."""
PEER_VERSION_SECONDS: Final = 5.0
"""Longest wait for a member's version (etcd: only TCP's timeout)."""
PEER_MEMBERS_SECONDS: Final = 10.0
"""Longest wait for a member's list of members (etcd: ``GetClusterFromRemotePeers``)."""
MAX_PEER_URLS: Final = 100
"""Peer URLs of one member. Every member parses them again whenever it applies the change or starts: 100,000
would block each of them for seconds (etcd: no bound)."""
MAX_PEER_URL_CHARACTERS: Final = 1024
"""Longest peer URL. The longest DNS name has 253 characters. Members would try a URL of a megabyte again and
and again, and each attempt would block them for 60 ms and more (etcd: no bound)."""
MAX_WAITING_MEMBER_CHANGES: Final = 1000
"""Calls that wait for a membership change. Raft makes one change at a time (etcd: no bound)."""

# --- automatic maintenance ----------------------------------------------------------------------------------
MAINTENANCE_STEADY_CHECKS: Final = 10
"""Election timeouts for which the reason for an action must hold, so that a short state causes none."""
NEAR_QUOTA_START_SHARE: Final = 0.75
"""The use of the quota at which ``--auto-compaction-near-quota`` compacts: before the warning at 80%."""
QUOTA_WAIT_SECONDS: Final = 7.0
"""How long a write waits for such a compaction: as long as the default timeout of a request."""
NOSPACE_FREE_SHARE: Final = 0.2
"""Share of the quota that must be free to end the NOSPACE alarm, so that the next writes do not raise it."""

# --- self-repair --------------------------------------------------------------------------------------------
REPLACE_AFTER_CHECKS: Final = 30
"""Election timeouts for which a member must be unreachable before one with its name, but another address,
replaces it. A restart must not be enough."""
FEWEST_VOTERS_AFTER_REMOVAL: Final = 3
"""``--auto-remove-after`` keeps so many voters, because fewer tolerate no failure."""
MAX_RECENT_REPAIRS: Final = 3
"""Repairs after which a damaged member waits for an operator, because its disk is probably failing."""
REPAIR_WINDOW_SECONDS: Final = 24 * 3600.0
"""For how long a repair counts as recent."""
MAX_SET_ASIDE_COPIES: Final = 2
"""Copies of its former files that a member keeps."""
MAX_RETURNING_MEMBERS: Final = 256
"""The automatic removals that a cluster remembers. An earlier one counts as an operator's."""

# --- auth ---------------------------------------------------------------------------------------------------
MAX_AUTH_NAME_BYTES: Final = 32_768
"""Longest name of a user or a role: the longest key of bbolt. Members of etcd panic at a longer one."""
SIMPLE_TOKEN_TTL_SECONDS: Final = 300
"""How long a simple token is valid if the flag is 0 (etcd ``simpleTokenTTLDefault``)."""
MAX_SIMPLE_TOKENS: Final = 200_000
"""Simple tokens that a member stores. The least recently used ones are evicted (etcd: no bound)."""
MAX_JWT_BYTES: Final = 16_384
"""Longest token whose signature is verified (etcd: the size of a header)."""
VERIFIED_JWTS: Final = 4096
"""Signed tokens whose verification is cached. With more in use at once, some are verified again."""

# --- audit log ----------------------------------------------------------------------------------------------
AUDIT_SEARCH_LINES: Final = 5000
"""Lines that one search returns. The clients ask for no more."""

# --- TLS ----------------------------------------------------------------------------------------------------
MAX_TLS_HANDSHAKES: Final = 1024
"""Handshakes that one listener has begun, 50 to 600 KiB each. Further ones wait (etcd: no bound)."""
TLS_HANDSHAKE_BYTES: Final = 16 * 1024
"""What a client may send in a handshake. Ordinary certificates of that size take 24 ms (Go: 256 KiB)."""
