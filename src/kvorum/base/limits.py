"""The bounds of a member, each with its reason and the etcd flag or constant that it mirrors.

Where a flag sets a value, the constant is the flag's default, and the package that uses the value takes it as
an argument. The bounds of other programs are in ``client/limits.py`` and ``proxy/limits.py``.
"""

from typing import Final

# --- requests (api) -----------------------------------------------------------------------------------------
MAX_REQUEST_BYTES: Final = 1536 * 1024
"""``--max-request-bytes``: the largest proposal. A larger log entry would hold up replication."""
MAX_CONFIGURABLE_REQUEST_BYTES: Final = 255 * 1024 * 1024
"""The largest value that ``--max-request-bytes`` accepts. An entry of that size, behind a queue of
MAX_QUEUED_REQUEST_BYTES, still fits into one message to another member (etcd: no bound)."""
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
UNCOUNTED_REQUEST_BYTES: Final = 64 * 1024
"""The fields of a request up to this size are not counted, because no such request takes long to parse."""
MAX_ALARMS: Final = 1000
"""Alarms that clients may raise. A client can name any member, and ``/health`` and Status read all alarms
(etcd: no bound)."""
MAX_GAP_BETWEEN_APPLY_AND_COMMIT: Final = 5000
"""Entries not yet applied at which new proposals fail with "too many requests" (etcd ``server.go``)."""

# --- logging and tracing -----------------------------------------------------------------------
LOG_SAMPLE_FIRST: Final = 100
"""Equal log lines written in one second before sampling starts (etcd ``logutil``: ``Sampling.Initial``)."""
LOG_SAMPLE_THEREAFTER: Final = 100
"""Once sampling has started, one in this many equal lines is written (etcd: ``Sampling.Thereafter``)."""
TRACE_TEXT_CHARACTERS: Final = 4096
"""Longest key in a trace (etcd: no bound). Up to 2048 spans wait until they are sent."""
TRACE_CLOSE_SECONDS: Final = 1.0
"""How long a member that stops waits for the collector to accept the last traces."""
LOG_CALLERS_REMEMBERED: Final = 4096
"""Code locations whose formatted ``caller`` text is cached. The program has fewer."""
JOURNAL_DATAGRAM_BYTES: Final = 128 * 1024
"""Longest line sent to the systemd journal. A datagram socket refuses more than its send buffer."""
LOG_WAIT_MILLISECONDS: Final = 20
"""How long a log line may wait for the reader of a full pipe (etcd: no bound). Clients wait meanwhile."""
LOGGED_KEY_BYTES: Final = 256
"""Bytes of a key that a log line about a slow request shows (etcd: no bound)."""
LOGGED_ELEMENTS: Final = 32
"""Operations of a transaction, and elements of other lists, that such a line shows (etcd: no bound)."""

# --- server -------------------------------------------------------------------------------------------------
MAX_UNAPPLIED_BYTES: Final = 512 * 1024 * 1024
"""Committed entries that wait behind slow ones. The quota does not count them yet (etcd: no bound)."""
MAX_QUEUED_REQUEST_BYTES: Final = 256 * 1024 * 1024
"""Proposals and reads that may wait for a leader, or a turn. More fail with "too many requests"."""
SHORT_REQUEST_BYTES: Final = 4096
"""Requests and keys up to this size do not count there: the number of calls and watches bounds them."""
LONE_MEMBER_LOG_ENTRIES: Final = 64
"""Applied entries that the only member of a cluster keeps in memory. No follower will ask for them."""
HASH_POLL_SECONDS: Final = 0.01
"""How often a hash request that waits for a compaction checks whether the compaction has finished."""
COMPACTION_SECONDS_PER_PUT: Final = 0.0001
"""A slice of a compaction takes this long for each put since the last one. Removing a revision takes a
quarter of that, so the compaction gains on a client that writes a lot."""
LONGEST_JOB_SLICE_SECONDS: Final = 0.02
"""The longest slice of a compaction, a hash or a defragmentation on a busy loop. Requests wait for it."""
JOB_GAP_SECONDS: Final = 0.025
"""The shortest gap that long log entries in a row leave for backups, hashes and compactions that wait. It is
longer than two of their checks (``HASH_POLL_SECONDS``)."""
JOB_GAP_SHARE: Final = 0.25
"""Such a gap is this share of the time of the entry before it. So these jobs get a fifth of the time."""
LONGEST_JOB_GAP_SECONDS: Final = 1.0
"""The longest such gap. Other writes wait during it."""
LEASE_PAUSE_AFTER_SECONDS: Final = 0.5
"""How long a log entry may take before leases stop ageing. A renewal can wait so long: clients send it when
two thirds of at least two seconds are left."""
LEASE_PAUSE_BUDGET_SECONDS: Final = 30.0
"""The most that long entries in a row add to all leases. Revoking a lease of a million keys takes half."""
LEASE_PAUSE_SHARE: Final = 0.1
"""The share of the time by which that budget grows again."""
MAX_LONG_READS: Final = 8
"""Clients whose long reads run concurrently. Each read holds its response in memory (etcd: no bound)."""
SHORT_READ_STEPS: Final = 16
"""Steps after which such a read counts as long: about 8,000 keys."""
READ_STEPS_PER_TURN: Final = 4
"""Steps of these long reads in one turn of the loop: 2 to 4 ms in all, for which other requests wait."""
READS_STARTED_PER_TURN: Final = 64
"""Ranges started in one turn of the loop; the others wait for the next turn. Most ranges end with their first
step, which takes a millisecond at most."""
READ_SECONDS_PER_TURN: Final = 0.004
"""Time after which a turn of the loop starts no further read step. Steps with large values take longer."""
PAUSE_TURNS: Final = 3
"""Turns of the loop without steps of long requests, after each turn with steps. A small request takes up to
four turns, which would otherwise all be long."""
PAUSE_SECONDS: Final = 0.002
"""Longest such pause. So long requests get two thirds of a busy member's time."""
APPLY_SECONDS_PER_TURN: Final = 0.01
"""Time after which a turn of the loop applies no further log entry. An entry takes 2 ms at most, but a client
can send thousands of them together."""
WRITE_STEPS_PER_TURN: Final = 4
"""Steps in one turn of the loop of a log entry that changes very many keys."""
WRITE_SECONDS_PER_TURN: Final = 0.004
"""Time after which a turn of the loop runs no further such step. A step takes 1 to 5 ms."""
COMPACTION_SLICE_SECONDS: Final = 0.003
"""Length of one slice of removing compacted revisions on an idle loop. Requests wait for a few slices."""

# --- listener and HTTP/1.1 (net/listener.py, net/http1/server.py)
# --------------------------------------------------
RESERVED_FILE_DESCRIPTORS: Final = 150
"""File descriptors reserved for the log, the database and peers (etcd ``embed``: ``reservedInternalFDNum``).
The process accepts ``RLIMIT_NOFILE`` minus this many connections; further ones wait in the kernel's queue."""
PEER_CONNECTIONS: Final = 256
"""Connections reserved for other members, or a quarter of all if there are few. Each member holds two streams
and, while those are down, four POSTs (etcd limits each port separately, so two ports can use up all
descriptors)."""
LISTEN_BACKLOG: Final = 4096
"""Connections that the kernel queues for a listener. The kernel reduces this to ``net.core.somaxconn``, which
is what Go asks for."""
ACCEPTS_PER_TURN: Final = 64
"""Connections accepted in one turn of the loop, so that a burst of new ones does not delay existing ones."""
ACCEPT_PAUSE_SECONDS: Final = 0.25
"""Pause after an accept that failed for lack of descriptors or memory (Go: 5 ms growing to 1 s)."""
HALF_OPEN_CONNECTIONS: Final = 4096
"""Connections whose protocol, HTTP/2 or HTTP/1.1, is not known yet. Beyond it the oldest one is closed."""
FIRST_BYTES_SECONDS: Final = 10.0
"""Longest wait for those first bytes (etcd: no bound, its cmux waits forever)."""
TLS_HANDSHAKE_SECONDS: Final = 10.0
"""Longest TLS handshake, from the accepted connection to the verified certificate (etcd
``tlsHandshakeTimeout``, since the fix for GHSA-6vch-q96h-7gc3). A member that dials waits as long."""
HTTP1_HEADER_BYTES: Final = 128 * 1024
"""Size of the request line and all headers. Go accepts 1 MiB, but no etcd client needs a tenth of this bound,
and an attacker can make the server hold unfinished requests."""
HTTP1_HEADER_OVERHEAD_BYTES: Final = 128
"""Memory that a header needs besides its text. It counts for HTTP1_HEADER_BYTES, because a header can have 4
bytes (Go ``net/textproto``: 100)."""
HTTP1_BODY_BYTES: Final = 4 * 1024 * 1024
"""Largest body if the route sets no bound: MAX_REQUEST_BYTES and its overhead as base64 in JSON."""
HTTP1_BUFFERED_BYTES: Final = 256 * 1024 * 1024
"""Requests of a port that are unfinished, or whose handlers wait. Beyond it the oldest one is dropped."""
METRICS_BUFFERED_BYTES: Final = 16 * 1024 * 1024
"""The same for the metrics port, where no request has a body."""
HTTP1_UNFINISHED_REQUESTS: Final = 4096
"""Connections in the middle of receiving a request. Beyond it the oldest one is closed."""
HTTP1_REQUEST_SECONDS: Final = 30.0
"""Longest time from a request's first byte to its last; for a streamed body, between two pieces (etcd: five
minutes for peers, no bound for clients)."""
HTTP1_IDLE_SECONDS: Final = 300.0
"""Longest time a kept-alive connection stays open without a request (etcd: no bound; Go's client: 90 s)."""
HTTP1_STALL_SECONDS: Final = 60.0
"""Longest time a client may read nothing of its response before the connection is closed."""
HTTP1_HALF_CLOSED_SECONDS: Final = 5.0
"""Longest wait for an answer after the client has closed its side. Most such clients are gone (Go: none)."""
HTTP1_LINGER_SECONDS: Final = 1.0
"""How long the rest of a refused request is read and discarded. Without that, a TCP reset could destroy the
response before the client reads it (Go: 0.5 s)."""
HTTP1_FORM_PAIRS: Final = 1000
"""Pairs in one query or form, a microsecond each. etcd uses a dozen names (etcd: no bound)."""
HTTP1_PIPELINED_REQUESTS: Final = 64
"""Requests read ahead of the one being answered. Beyond it the server stops reading from the connection."""
HTTP1_PIECE_BYTES: Final = 16 * 1024
"""Bytes parsed between two checks of HTTP1_PIPELINED_REQUESTS: some hundred requests."""
HTTP1_ANSWERS_PER_TURN: Final = 4
"""Pipelined requests that are answered in one turn of the loop."""
HTTP1_SECONDS_PER_TURN: Final = 0.002
"""Time after which a turn answers no further pipelined request. A page of metrics takes milliseconds."""
HTTP1_WRITE_BYTES: Final = 256 * 1024
"""Responses gathered before they are handed to the transport, which then applies back-pressure."""
WEBSOCKET_PIECE_BYTES: Final = 1024
"""Bytes of a WebSocket that are parsed between two looks at the clock: up to 170 frames in 2 ms."""
HEALTH_SERVICES_LISTED: Final = 100
"""Services in one response of ``grpc.health.v1.Health/List`` (grpc-go ``health``: ``maxAllowedServices``)."""

# --- rpc: HTTP/2 and gRPC -----------------------------------------------------------------------------------
CLIENT_VERSION_LABELS: Final = 32
"""Versions of the API with a metrics label of their own. Clients choose the text; all further ones share one
label (etcd: no bound)."""
LEAST_REPORT_PERIOD_SECONDS: Final = 0.01
"""Shortest time between two searches for slow calls. With a lower threshold, each call is timed."""
REPORTED_REQUEST_BYTES: Final = 16 * 1024
"""Longest request that is kept until its call ends, to describe it in the log if the call is slow."""
MAX_CONCURRENT_STREAMS: Final = 16_384
"""Open streams of one connection, even if ``--max-concurrent-streams`` allows more (its default is no limit).
A client that needs more streams waits, or opens another connection."""
CALL_BYTES: Final = 1536
"""The memory of an open call, without its messages."""
STREAM_HANDLER_BYTES: Final = 3072
"""The further memory of a streaming call, for its task."""
TOTAL_CALL_BYTES: Final = 65_536 * (CALL_BYTES + STREAM_HANDLER_BYTES)
"""The open calls of all connections. Beyond it, the connections with most are closed (etcd: no bound)."""
MAX_HEADER_LIST_BYTES: Final = 64 * 1024
"""SETTINGS_MAX_HEADER_LIST_SIZE: name + value + 32 over all fields. Beyond it the stream is reset."""
MAX_HEADER_FIELDS: Final = 128
"""Fields of a request. An open stream keeps 80 bytes for each, and a client can send one as a single byte."""
MAX_HEADER_BLOCK_BYTES: Final = MAX_HEADER_LIST_BYTES + 16 * 1024
"""A compressed header block, with all its CONTINUATION frames (CVE-2024-27316). Longer ones cause GOAWAY."""
MAX_CONTINUATION_FRAMES: Final = 32
"""Frames of one header block. A client could otherwise cause work with small or empty CONTINUATION frames."""
HEADER_BOMB_FACTOR: Final = 4
"""A decompressed header list this many times larger than allowed is an attack: the connection ends with
GOAWAY and the rest stays unread."""
HEADER_TABLE_SIZE: Final = 4096
"""SETTINGS_HEADER_TABLE_SIZE, the protocol's default: the dynamic table of each connection's decoder."""
HEADER_CACHE_ENTRIES: Final = 64
"""Decoded header blocks cached for each connection. A full cache is cleared."""
HEADER_CACHE_BLOCK_BYTES: Final = 512
"""Longer header blocks are not cached. Blocks that repeat are short: they refer to the dynamic table."""
HEADER_CACHE_FIELDS: Final = 24
"""Nor blocks with more fields: 500 fields can be 500 bytes in a block, and need 40 KB. Clients send 12."""
HUFFMAN_CACHE_ENTRIES: Final = 256
"""Decoded Huffman strings cached for each connection. A full cache is cleared."""
HUFFMAN_CACHE_STRING_BYTES: Final = 64
"""Longer strings are not cached."""
RECEIVE_PIECE_BYTES: Final = 8192
"""Bytes of a connection that are handled before another one has its turn: some hundred small requests."""
RECEIVE_SECONDS_PER_TURN: Final = 0.005
"""Time after which the rest of a longer read waits for the next turn of the loop."""
STREAM_READS_PER_TURN: Final = 250
"""Messages that the handlers of all streams read in one turn of the loop, fewer if they take long (etcd: a
goroutine for each stream)."""
ENDED_CALLS_PER_TURN: Final = 200
"""Calls that one turn of the loop ends together, 30 µs each: those of lost connections, or late ones."""
CONNECTION_RECEIVE_WINDOW: Final = 16 * 1024 * 1024
"""Bytes that a client may send on a connection before it has to wait for a WINDOW_UPDATE. The window reopens
as bytes arrive: MAX_UNFINISHED_BYTES and the streams' own windows bound the memory."""
MAX_UNFINISHED_BYTES: Final = 64 * 1024 * 1024
"""Bytes of requests, for each connection, that are incomplete or not yet read by their handlers. Large
messages get their windows one after another within this bound. If small messages alone exceed it, further
ones fail with RESOURCE_EXHAUSTED."""
TOTAL_UNFINISHED_BYTES: Final = 256 * 1024 * 1024
"""The same over all HTTP/2 connections. Beyond it the connections that hold most are closed (etcd: no
bound)."""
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
"""Response bytes of a connection that the client's flow-control windows hold back. A further response fails
with RESOURCE_EXHAUSTED. One response alone may be larger."""
MAX_QUEUED_CONTROL_BYTES: Final = 64 * 1024
"""Acks and resets queued for a client that does not read (CVE-2019-9512, -9514, -9515). Beyond it the server
stops reading from that client."""
USELESS_FRAME_CREDIT: Final = 10_000
"""Frames that cause work but carry no data, which a client may send at once: PING, SETTINGS, PRIORITY,
WINDOW_UPDATE, empty DATA, frames on closed streams, unknown types (CVE-2019-9511 to 9518). Beyond it the
connection ends with GOAWAY ENHANCE_YOUR_CALM."""
USELESS_FRAMES_PER_SECOND: Final = 1000
"""How fast that credit is restored."""
USELESS_FRAMES_PER_USEFUL: Final = 8
"""Credit restored by each request received and each response frame sent: a busy client needs its
WINDOW_UPDATEs."""
RESET_CREDIT: Final = 4096
"""Streams that a client may reset (CVE-2023-44487), or cause the server to reset (CVE-2025-8671), before
their responses, all at once."""
RESETS_PER_SECOND: Final = 200
"""How fast that credit is restored. An answered call restores one as well."""
REMEMBERED_RESETS: Final = 1024
"""Streams reset by the server whose late frames are ignored instead of answered (RFC 9113 5.4.2)."""
REMEMBERED_GAPS: Final = 64
"""Ranges of skipped stream IDs, kept to distinguish a stream that was never opened from a closed one (RFC
9113 5.1.1)."""
TOTAL_UNSENT_BYTES: Final = 2 * 1024 * 1024 * 1024
"""Response bytes that wait for flow-control windows, over all HTTP/2 connections, and for clients of the JSON
gateway. Beyond it the connections that hold most are closed. The largest possible response fits (etcd: no
bound)."""
MAX_GZIP_MEMBERS: Final = 1000
"""Members of one compressed message, 2 µs each. Clients send one (Go: no bound)."""
MAX_STATUS_MESSAGE_BYTES: Final = 4096
"""Length of ``grpc-message`` after percent-encoding. Longer ones are cut: the trailers must fit one frame."""
MAX_SEND_BYTES: Final = (1 << 31) - 1
"""The largest message sent (etcd ``v3rpc/grpc.go``: ``maxSendBytes``, which is also the clients' bound)."""
HANDSHAKE_SECONDS: Final = 20.0
"""Longest wait for the connection preface and the first SETTINGS frame (grpc-go: 120 s)."""
UNFINISHED_REQUEST_SECONDS: Final = 60.0
"""An incomplete header block or unary request is ended with RST_STREAM or GOAWAY after one to two times this
long. 2 MiB in 60 s is 35 KiB/s."""
GOAWAY_SECONDS: Final = 1.0
"""How long a graceful close waits for the answer to the PING that follows the first GOAWAY, before the second
GOAWAY names the last stream."""
GRPC_KEEPALIVE_MIN_TIME_SECONDS: Final = 5.0
"""``--grpc-keepalive-min-time``: pings that follow each other faster than this count as strikes."""
GRPC_KEEPALIVE_INTERVAL_SECONDS: Final = 7200.0
"""``--grpc-keepalive-interval``: the server pings a connection that was silent for this long."""
GRPC_KEEPALIVE_TIMEOUT_SECONDS: Final = 20.0
"""``--grpc-keepalive-timeout``: longest wait for the answer to that ping, or for any TCP acknowledgement."""
MAX_PING_STRIKES: Final = 2
"""grpc-go ``maxPingStrikes``: the next strike ends the connection with GOAWAY "too_many_pings"."""
PING_WITHOUT_STREAM_SECONDS: Final = 7200.0
"""grpc-go ``defaultPingTimeout``: etcd allows no keepalive without a stream, so more frequent pings count as
strikes."""

# --- the log on disk (wal, snapshot) ------------------------------------------------------------------------
WAL_SEGMENT_BYTES: Final = 64 * 1000 * 1000
"""Preallocated size of a WAL segment. A full segment is closed and a new one begun (etcd
``SegmentSizeBytes``)."""
SLOW_FSYNC_SECONDS: Final = 1.0
"""A sync that takes longer is logged (etcd ``warnSyncDuration``)."""
MAX_DEFERRED_WAL_BYTES: Final = 128 * 1024
"""Commit indexes kept in memory until the next batch that must be synced (etcd ``pageWriter``'s buffer)."""
MAX_PLAUSIBLE_INDEX: Final = 1 << 62
"""Largest log index accepted from a snapshot. No real log is as long, and a larger index would leave no
numbers for later entries."""
MAX_PLAUSIBLE_TERM: Final = 1 << 48
"""Largest term accepted. No cluster holds as many elections; a record with a larger term is corrupt."""

# --- snapshots (snapshot, server/snapshots/transfer.py)
# ------------------------------------------------------
MAX_BBOLT_DEPTH: Final = 32
"""Levels of a tree in a bbolt file. Every branch has at least two children, so no tree needs more levels than
page numbers have bits; etcd's trees have three or four."""
MAX_OUTGOING_SNAPSHOTS: Final = 8
"""Snapshots being sent to members at once, and also those being downloaded by clients. Each needs a file as
large as the database (etcd: no bound; each one prevents the reuse of free database pages instead)."""
SNAPSHOT_RELEASE_DELAY_SECONDS: Final = 30.0
"""How long the log is kept after a snapshot was sent to a member, so that the member can catch up from there
(etcd ``etcdserver/server.go``: ``releaseDelayAfterSnapshot``)."""
SNAPSHOT_PIECE_BYTES: Final = 256 * 1024
"""Bytes of a snapshot file read at once."""
SNAPSHOT_READ_AHEAD_BYTES: Final = 4 * 1024 * 1024
"""How far the kernel is asked to read ahead in a snapshot file."""
SNAPSHOT_WRITE_BYTES: Final = 1024 * 1024
"""Bytes of a received snapshot gathered before a thread writes them."""
SNAPSHOT_COPY_BYTES: Final = 1024 * 1024
"""Size of a snapshot's v2 tree from which a thread joins and decodes it. Each copy takes half a millisecond a
megabyte."""
MAX_PREPARED_SNAPSHOTS: Final = 2
"""Received databases that wait for Raft to accept them, each with its keys in memory. The leader sends one; a
former leader may have sent another."""
PREPARED_SNAPSHOT_CHECK_SECONDS: Final = 10.0
"""How often prepared databases are checked for being older than the log."""
BLOB_BYTES: Final = 32 * 1024
"""Data in one response of ``Maintenance.Snapshot`` (etcd ``v3rpc/maintenance.go``:
``snapshotSendBufferSize``)."""
MAX_BBOLT_BUCKETS: Final = 1024
"""Top-level buckets accepted in a foreign bbolt file (etcd has 10)."""

# --- raft ---------------------------------------------------------------------------------------------------
RAFT_MAX_SIZE_PER_MESSAGE: Final = 1024 * 1024
"""Entries in one MsgApp. Losing a message costs no more than this (etcd ``etcdserver/raft.go``:
``maxSizePerMsg``)."""
RAFT_MAX_FIELDS_PER_MESSAGE: Final = RAFT_MAX_SIZE_PER_MESSAGE // 6
"""Fields in one message from another member; each entry is one. Decoding so many takes half a second, which
delays heartbeats. A leader sends fewer, because the shortest entry has six bytes (etcd: no bound)."""
MAX_PROPOSALS_PER_ROUND: Final = 10_000
"""Proposals passed to Raft at once. A follower forwards them in one message (etcd: one)."""
RAFT_MAX_COMMITTED_SIZE_PER_READY: Final = 1024 * 1024
"""Committed entries applied at once, so that the loop can do other work in between (etcd:
``maxSizePerMsg``)."""
RAFT_MAX_INFLIGHT_MESSAGES: Final = 512
"""MsgApps sent to a follower and not yet acknowledged (etcd ``etcdserver/raft.go``: ``maxInflightMsgs`` =
4096 / 8)."""
RAFT_MAX_INFLIGHT_BYTES: Final = 64 * 1024 * 1024
"""The same in bytes of entries. 512 full messages would be half a GiB for one slow follower (etcd: no
bound)."""
RAFT_MAX_UNCOMMITTED_SIZE: Final = 128 * 1024 * 1024
"""Proposals that a leader accepts while none commits. Further ones are dropped at once (etcd: no bound here,
and MAX_GAP_BETWEEN_APPLY_AND_COMMIT counts entries only)."""
RAFT_MAX_TERM_STEP: Final = 1 << 28
"""A member ignores messages whose term is this much higher than its own, unless it is new and has no term. At
one election a second, terms take eight years to get there. Terms end at MAX_PLAUSIBLE_TERM: without this
bound, one corrupt message could use up all terms and prevent every later election."""
RAFT_MAX_PENDING_READS: Final = 10_000
"""ReadIndex requests that wait at a leader. Further ones are dropped and retried (etcd: no bound)."""

# --- mvcc ---------------------------------------------------------------------------------------------------
BACKEND_BATCH_INTERVAL_SECONDS: Final = 0.1
"""``--backend-batch-interval``: how long a change waits for its commit (etcd ``backend.go``)."""
BACKEND_BATCH_LIMIT: Final = 10_000
"""``--backend-batch-limit``: operations in one commit (etcd ``backend.go``)."""
COMMIT_TIME_SHARE: Final = 20
"""Commits take at most 1/20 of the time, because they block the loop and requests wait."""
COMMIT_SECONDS_PER_OPERATION: Final = 1e-6
"""What each operation adds to a commit's time on a good disk. Delaying a commit saves only the rest of its
time."""
MAX_COMMIT_INTERVAL_SECONDS: Final = 2.0
"""Longest time between two commits, however slow they are. After a crash, uncommitted changes are replayed
from the log."""
MAX_COMMIT_OPERATIONS_FACTOR: Final = 10
"""After this many times the batch limit a commit follows, however slow commits are."""
MAX_COMMIT_BYTES: Final = 8 * 1024 * 1024
"""After this many changed bytes a commit follows at once. The event loop waits while LMDB writes them."""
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
"""``--experimental-compaction-batch-limit``: revisions that a compaction deletes before it commits."""
MAX_COMPACTION_BATCH_PAGES: Final = 256
"""Database pages that one compaction batch may change. A commit writes each of them, and the loop waits."""
MAX_COMPACTION_HASHES: Final = 10
"""Compactions whose hash a member remembers, so that members can compare them (etcd: hashStorageMaxSize)."""
MAX_COMPACTION_BACKLOG_BYTES: Final = 48 * 1024 * 1024
"""Memory for revisions that a compaction has found but not yet deleted: 4 million of 12 bytes."""
BULK_COMMIT_RECORDS: Final = 100_000
"""Records between two commits of a new database. LMDB keeps the pages of a write transaction in memory."""
MIN_KEYS_TO_FREEZE: Final = 65_536
"""When this many keys (or an eighth of all) have been added, the store hides itself from the garbage
collector. A collection visits each key, which stops the process for 25 ms at a million keys."""

# --- process ------------------------------------------------------------------------------------------------
COLLECTION_THRESHOLDS: Final = (700, 10, 3)
"""Python's defaults, except that a full collection comes after 3 smaller ones, not 10. Then it has 30,000 new
objects to scan, which takes some 20 ms."""
LONG_COLLECTION_SECONDS: Final = 0.010
"""After a full collection that took longer, the objects that are left are not scanned again."""
MIN_BLOCKS_TO_SCAN_AGAIN: Final = 1_000_000
"""Number of memory blocks in use at which excluded objects are scanned again. They use some 100 MB."""
SWITCH_INTERVAL_SECONDS: Final = 0.0005
"""How long a busy loop may keep the interpreter from the WAL's thread, which is about to acknowledge a
batch."""
SHUTDOWN_GRACE_SECONDS: Final = 5.0
"""How long running calls may take to end after SIGTERM (etcd waits for the request timeout, but probes give
up sooner)."""
SETTINGS_FILE_BYTES: Final = 16 << 20
"""Size of a configuration file, a certificate or a revocation list (etcd: no bound)."""

# --- watch --------------------------------------------------------------------------------------------------
WATCH_STREAM_QUEUE_BYTES: Final = 4 * 1024 * 1024
"""Responses of one stream that wait for a slow client. Later events are not queued but read again from the
history (etcd ``watchable_store.go``: ``chanBufLen`` = 128 responses of any size)."""
WATCH_TOTAL_QUEUE_BYTES: Final = 256 * 1024 * 1024
"""The same over all streams. Above it each stream may queue only WATCH_STREAM_QUEUE_BYTES_UNDER_PRESSURE
(etcd: no bound)."""
WATCH_STREAM_QUEUE_BYTES_UNDER_PRESSURE: Final = 64 * 1024
"""Queue of a stream while all streams together hold too much: enough to keep a client busy that reads."""
WATCH_RESPONSE_OVERHEAD_BYTES: Final = 64
"""Memory that a queued response needs besides its bytes."""
MAX_WATCHERS_PER_STREAM: Final = 1_000_000
"""Watchers of one stream, about half a KiB each (etcd: no bound)."""
TOTAL_WATCHER_BYTES: Final = 1024 * 1024 * 1024
"""All watchers with their keys. Beyond it, each connection may have only a few (etcd: no bound)."""
WATCH_LONG_KEY_BYTES: Final = 64 * 1024 * 1024
"""Keys and range ends of all watches, if a watch has more than 4 KiB of them (etcd: no bound)."""
WATCH_CATCH_UP_STEPS: Final = 1000
"""Records read or watchers moved in one slice of catching up: 2 to 5 ms (etcd ``watcher_group.go``:
``watchBatchMaxRevs`` = 1000 revisions in one response)."""
WATCH_MATCHES_AT_ONCE: Final = 10_000
"""Pairs of a change and a watched key or range that are delivered in one step, which takes some 10 ms."""
WATCH_CATCH_UP_BYTES: Final = 1024 * 1024
"""Bytes of KeyValues after which such a slice ends, once its current revision is complete (etcd: no
bound)."""
WATCH_RESPONSE_BYTES: Final = MAX_REQUEST_BYTES + GRPC_OVERHEAD_BYTES
"""Largest response of a watch with ``fragment`` (etcd ``v3rpc/watch.go``: ``maxRequestBytes``)."""
WATCH_WRITES_PER_TURN: Final = 4000
"""Watch responses handed to connections in one turn of the loop, some 10 ms, before other work continues."""
WATCH_BYTES_PER_TURN: Final = 4 * 1024 * 1024
"""The same in bytes. The connections need 2 ms for each MiB."""
WATCH_ENDS_PER_TURN: Final = 200
"""Watches of closed streams that are ended in one turn of the loop, 20 µs each at most."""
WATCH_PROGRESS_INTERVAL_SECONDS: Final = 600.0
"""``--experimental-watch-progress-notify-interval``: how often a watch without events gets a progress
notification."""
MIN_WATCH_PROGRESS_INTERVAL_SECONDS: Final = 0.1
"""The smallest interval accepted (etcd ``v3rpc/watch.go``: ``minWatchProgressInterval``)."""
WATCH_PROGRESS_JITTER: Final = 0.1
"""Random share of the interval, different for each stream, so that clients that connected together are not
all notified at once."""

# --- lease --------------------------------------------------------------------------------------------------
MAX_LEASE_TTL_SECONDS: Final = 9_000_000_000
"""Longest lease (etcd ``lessor.go``: ``MaxLeaseTTL``)."""
LEASE_REVOKES_PER_SECOND: Final = 1000
"""Expired leases revoked in a second, so that a backlog does not fill the log (etcd: ``leaseRevokeRate``)."""
LEASE_REVOKE_BURST: Final = 100
"""Expired leases revoked on a tick: a tenth of a second's number, or more if ticks are longer."""
LEASE_EXPIRIES_PER_SECOND_AFTER_PROMOTION: Final = LEASE_REVOKES_PER_SECOND * 3 // 4
"""Leases that may expire in any one second after a leader change. A backlog of expired leases thus leaves
capacity for others (etcd ``lessor.go``: ``Promote``)."""
MAX_RENEWED_LEASES_PER_SEARCH: Final = 10_000
"""Renewed leases that one search for expired leases may come across: some 5 ms. Renewing a lease leaves its
old deadline in the queue."""
LEASE_REVOKE_RETRY_SECONDS: Final = 3.0
"""An expired lease that still exists after this long is revoked again (etcd:
``defaultExpiredleaseRetryInterval``)."""
LEASE_CHECKPOINT_INTERVAL_SECONDS: Final = 300.0
"""How often a lease's remaining TTL is written to the log (etcd: ``defaultLeaseCheckpointInterval``)."""
MAX_LEASE_CHECKPOINTS_PER_ENTRY: Final = 1000
"""Checkpoints in one log entry (etcd: ``maxLeaseCheckpointBatchSize``)."""
LEASE_PRIMARY_RETRY_SECONDS: Final = 0.05
"""Pause before a request that needs the leader's lessor is retried (etcd ``v3_server.go``:
``LeaseRenew``)."""
LEASE_ATTEMPT_SECONDS: Final = 2.0
"""How long a follower waits for one response of the leader about leases before it retries, perhaps with a new
leader (etcd: the whole request timeout; its leader answers after one second, ``leasehttp.applyTimeout``)."""
LEASE_APPLY_SECONDS: Final = 1.0
"""How long the leader may take to apply committed entries before it answers (``leasehttp``:
``applyTimeout``)."""
LEASE_LEADER_RETRY_SECONDS: Final = 0.25
"""The same while there is no leader (etcd ``waitLeader``: once in an election timeout)."""
LEASE_REQUESTS_TO_LEADER: Final = 4
"""Single renewals that a follower forwards at the same time, each on a connection of its own, and as many
TimeToLive requests. Clients take turns (etcd: no bound)."""
MAX_LEASES_PER_REQUEST: Final = 5000
"""Renewals in one request to the leader, some 10 ms of the leader's time (etcd: one)."""
LEASE_BODY_BYTES: Final = 256 * 1024
"""Body of such a request: at most 22 bytes for each lease."""
MAX_WAITING_RENEWALS: Final = 2000
"""Renewals of all streams that wait together, and may continue in one turn of the loop. Beyond it, a stream
renews one lease at a time (etcd: always)."""
KEEPALIVES_PER_WRITE: Final = 300
"""Keepalive responses gathered for one write. At fifty bytes each they fit into one frame."""
MAX_NO_LEADER_ELECTIONS: Final = 3
"""Election timeouts without a leader after which streams that require a leader end (etcd:
``maxNoLeaderCnt``)."""

# --- lock and election --------------------------------------------------------------------------------------
MAX_WAITING_CALLS: Final = 20_000
"""Waiting Lock calls, campaigns and election observers, some 5 KiB each with their task (etcd: no bound)."""
MAX_WAITING_CALLS_PER_CONNECTION: Final = 10_000
"""The same for one connection (etcd: no bound)."""
WAITING_CALLS_NAME_BYTES: Final = 64 * 1024 * 1024
"""Long names of the locks and elections for which calls wait; each call has some copies (etcd: no bound)."""
WOKEN_CALLS_PER_TURN: Final = 64
"""How many of them continue in one turn of the loop, 100 µs each."""
ELECTION_OBSERVER_QUEUE_BYTES: Final = 4 * 1024 * 1024
"""Values queued for an observer that does not read. Beyond it, only the newest is kept (etcd: no bound)."""
ELECTION_OBSERVER_QUEUE_VALUES: Final = 256
"""The same as a number of values. Small ones need more memory than their bytes, 20 KB for each observer."""

# --- v2 API (v2/api) ----------------------------------------------------------------------------------------
V2_FORM_FACTOR: Final = 3
"""Bytes of a form for each byte of its value, at most: a byte may be written as ``%41``. With
MAX_REQUEST_BYTES this bounds a v2 body (Go's form parser: 10 MiB)."""
V2_FORM_OVERHEAD_BYTES: Final = 64 * 1024
"""Room for the names and the other parameters in such a body."""
V2_EVENTS_PER_TURN: Final = 500
"""Events written to long polls in one turn of the loop, 10 µs each (etcd: a goroutine for each poll)."""
V2_MEMBER_BODY_BYTES: Final = 16 * 1024
"""Peer URLs of one member as JSON; a hundred fit. Locating the error in invalid JSON takes half a microsecond
a byte (etcd: no bound)."""
V2_USER_BODY_BYTES: Final = 256 * 1024
"""A user with its roles, or a role with its paths, as JSON (etcd: no bound)."""
V2_MAX_USERS: Final = 10_000
"""Users of the v2 API, and as many roles. A list sorts their names in one step (etcd: no bound)."""
V2_MAX_ROLES_OF_USER: Final = 100
"""Roles of one such user. Each request for a key checks all of them (etcd: no bound)."""
V2_MAX_PATTERNS_OF_ROLE: Final = 1000
"""Key patterns that a role may read, and as many that it may write (etcd: no bound)."""
V2_PARSED_ROLES: Final = 512
"""Roles that are kept parsed, so that a request for a key need not parse them again."""
V2_USER_LIST_BYTES: Final = 64 * 1024 * 1024
"""A list of users or roles, as JSON. It repeats a role for each of its users (etcd: no bound)."""
V2_PATH_COST_BYTES: Final = 8 * 1024 * 1024
"""Number of a path's parts times its length. A snapshot has the path of each directory, so a request of 40 kB
could otherwise add 20,000 directories with 400 MB of paths (etcd: no bound)."""

# --- peers (peer) -------------------------------------------------------------------------------------------
PEER_READ_SECONDS: Final = 5.0
"""A stream that carries nothing for this long is closed (etcd ``rafthttp``: ``DefaultConnReadTimeout``)."""
PEER_WRITE_SECONDS: Final = 5.0
"""A stream whose peer reads nothing for this long is closed (etcd: ``DefaultConnWriteTimeout``)."""
PEER_CLOSE_SECONDS: Final = 0.5
"""How long streams may take to end at shutdown before they are aborted (etcd: no wait)."""
PEER_HEARTBEAT_SECONDS: Final = PEER_READ_SECONDS / 3
"""How often a stream sends a heartbeat (etcd ``stream.go``: ConnReadTimeout / 3)."""
PEER_DIAL_RETRY_SECONDS: Final = 0.1
"""Pause between two dials of one stream (etcd ``transport.go``: ``DialRetryFrequency``, ten a second)."""
PEER_STREAM_QUEUE: Final = 4096
"""Messages queued for a stream whose peer does not read. Others are dropped (etcd: ``streamBufSize``)."""
PEER_STREAM_QUEUE_BYTES: Final = RAFT_MAX_INFLIGHT_BYTES + 4 * RAFT_MAX_SIZE_PER_MESSAGE
"""The same in bytes of entries. Everything that Raft allows in flight fits, but forwarded proposals cannot
grow the queue without end (etcd: no bound)."""
PEER_STREAM_BUFFER_BYTES: Final = 1024 * 1024
"""Encoded bytes handed to a connection: one full MsgApp. Further messages wait unencoded."""
PEER_ENTRY_FRAMES_BYTES: Final = 4 * RAFT_MAX_SIZE_PER_MESSAGE
"""Encoded entries cached for the next follower, which gets the same ones: a few full MsgApps."""
PEER_PIPELINE_QUEUE: Final = 64
"""Messages queued for POSTs to a peer without streams (etcd ``pipeline.go``: ``pipelineBufSize``)."""
PEER_PIPELINE_CONNECTIONS: Final = 4
"""Concurrent POSTs to one peer (etcd ``pipeline.go``: ``connPerPipeline``)."""
PEER_POST_SECONDS: Final = 10.0
"""Longest wait for the response to such a POST (etcd: only TCP's timeout, so a worker would hang with its
peer)."""
PEER_MESSAGE_BYTES: Final = 512 * 1024 * 1024
"""One message on a stream or in a POST. A smaller bound than another member's would prevent this member from
following: the other may have committed larger entries (etcd ``msg_codec.go``: ``readBytesLimit``, allocated
at once; here memory is allocated as bytes arrive)."""
PEER_SNAPSHOT_MESSAGE_BYTES: Final = 512 * 1024 * 1024
"""The message before a snapshot's database, which holds the v2 store as JSON (etcd ``http.go``: 1 TiB)."""
PEER_SNAPSHOT_BYTES: Final = 1 << 40
"""Size of an uploaded snapshot, which goes directly to the disk (etcd ``http.go``: ``snapshotLimitByte``)."""
PEER_SNAPSHOT_UPLOADS: Final = 4
"""Uploads received at once. The leader sends one; one from a former leader may still be running (etcd: no
bound)."""
PEER_SNAPSHOT_TRIAL_SECONDS: Final = 10.0
"""An upload may be slow for this long, for example while its sender begins to read its disk."""
PEER_SNAPSHOT_BYTES_PER_SECOND: Final = 64 * 1024
"""A slower upload ends after its trial when another one begins. Otherwise two connections that send a byte
now and then could prevent a member from ever catching up."""
PEER_SNAPSHOT_SILENCE_SECONDS: Final = 1.0
"""An upload that is silent for this long also ends then. Its leader may hang, and have a successor."""
PEER_SNAPSHOT_PIECE_BYTES: Final = 256 * 1024
"""Bytes of an upload written before the connection's buffer is checked again."""
PEER_SNAPSHOT_STALL_SECONDS: Final = 60.0
"""An upload of which the peer reads nothing for this long is aborted (etcd: only TCP's timeout)."""
TCP_KEEPALIVE_SECONDS: Final = 30
"""Time without data after which TCP checks if the other side still has the connection (as etcd). A machine
that lost power closes nothing. Without this check, a snapshot upload would wait minutes for its response, and
a listener would keep the connections of such clients for hours or forever."""
PEER_SNAPSHOT_ANSWER_SECONDS: Final = 300.0
"""Longest time from an upload's last byte to its response. The peer syncs the file (etcd: TCP's timeout)."""
PEER_REMOTES: Final = 64
"""Unknown members that contacted this one (``X-PeerURLs``). Any request may name one, so the oldest is
evicted when there are more (etcd: no bound)."""
PEER_LABELS: Final = 128
"""Senders with a metrics label of their own. They choose the name; all others share one (etcd: no bound)."""
PEER_PROBE_BYTES: Final = 1024
"""Size of the response to a probe, and of a request for a hash. Real ones have some fifty bytes."""
PEER_PROBE_SECONDS: Final = PEER_READ_SECONDS - 1
"""Time between two probes of a peer, short enough to keep the connection open (as etcd)."""
PEER_PROBE_REPORT_SECONDS: Final = 30.0
"""How often the round-trip time of a healthy peer is recorded (etcd: ``statusMonitoringInterval``)."""
PEER_PROBE_TROUBLE_SECONDS: Final = 5.0
"""How often an unhealthy peer is logged (etcd: ``statusErrorInterval``)."""
PEER_CLOCK_DRIFT_SECONDS: Final = 1.0
"""A larger difference between two members' clocks is logged (etcd ``probing_status.go``)."""
PEER_CONNECT_SECONDS: Final = 1.0
"""Longest wait for a connection, before TLS. Raft's connections add an election timeout (as etcd)."""
PEER_RESPONSE_BYTES: Final = 16 * 1024 * 1024
"""Response of a peer, unless the calling function sets another bound. A list of members has a few KiB."""
PEER_RESPONSE_HEADER_BYTES: Final = 64 * 1024
"""Status line and headers of such a response."""
PEER_IDLE_CONNECTIONS: Final = 4
"""Kept-alive connections to one address that wait for the next request."""
PEER_IDLE_SECONDS: Final = PEER_READ_SECONDS - 1
"""How long they stay open. etcd's peers close a silent connection after five seconds."""

# --- v2 store (v2/store) ------------------------------------------------------------------------------------
V2_HISTORY_EVENTS: Final = 1000
"""Events for watchers that start in the past. Snapshots contain them, so the number is etcd's."""
V2_HISTORY_CHARACTERS: Final = 8 * 1024 * 1024
"""Keys and values of these events; the newest event is always kept. In a snapshot's JSON, a character takes
up to six bytes (etcd: no bound)."""
V2_WATCHER_QUEUE_EVENTS: Final = 2000
"""Events queued for a stream before it is closed: the whole history, and as much again while that is written
(etcd: a channel of 100; here a batch of entries is applied before any stream is written)."""
V2_SYNC_SECONDS: Final = 0.5
"""How often the leader looks for expired v2 keys (etcd ``server.go``: ``SyncTicker``)."""
V2_EXPIRIES_PER_ENTRY: Final = 500
"""Expired keys that one log entry removes, in some 10 ms, for which other writes wait (etcd: no bound)."""
V2_TREE_JSON_BYTES: Final = PEER_SNAPSHOT_MESSAGE_BYTES // 2
"""The nodes of the tree as JSON, by an estimate that is never too low. Writes beyond it are refused, because
a snapshot's message must carry the tree. The other half of the message is for the history, and for writes
that other members accept at the same time (etcd: no bound)."""
V2_USERS_RESERVE_BYTES: Final = 32 * 1024 * 1024
"""More room for users and roles, so that root can revoke the permission of a client that has filled it."""
V2_TREE_BYTES: Final = PEER_SNAPSHOT_MESSAGE_BYTES
"""The records of the tree that one member gets from another. A snapshot's message has them as JSON."""
V2_TREE_SECONDS: Final = 60.0
"""Longest time for its export and transfer. A tree of 200,000 nodes takes four seconds."""
V2_TREE_RETRY_SECONDS: Final = 1.0
"""Pause before a member without a complete tree asks the others again."""
V2_HOLD_SECONDS: Final = 30.0
"""How long a member refuses v2 writes after another one has asked for its tree. A copy is only usable if
nothing changes until it is in place. Needed only after the last member of etcd 3.6 or later has left."""

# --- membership ---------------------------------------------------------------------------------------------
HEALTH_INTERVAL_SECONDS: Final = 5.0
"""How long members must have been connected before one is added or removed (etcd: ``HealthInterval``)."""
LEARNER_READY_SHARE: Final = 0.9
"""Share of the leader's log that a learner must have before it can be promoted (etcd: ``readyPercent``)."""
LEAVE_SECONDS: Final = 1.0
"""How long a removed member keeps running, so that the others learn of its removal (etcd:
``stopWithDelay``)."""
VERSION_MONITOR_SECONDS: Final = 4.0
"""How often the leader requests the members' versions (etcd: ``monitorVersionInterval``)."""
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

# --- starting in a cluster ----------------------------------------------------------------------------------
TICK_ADVANCE_WAIT_SECONDS: Final = 5.0
"""How long a starting member waits for connections to peers, in order to skip part of the first election
timeout (etcd ``rafthttp.ConnReadTimeout``)."""
TICK_ADVANCE_POLL_SECONDS: Final = 0.05
"""How often it checks for them (etcd ``adjustTicks``)."""
PEER_BOOTSTRAPPED_SECONDS: Final = 1.0
"""How long a member of a new cluster waits for the others to say whether it was bootstrapped before (etcd
``bootstrapTimeout``)."""
COMMIT_NOTICE_SECONDS: Final = 0.002
"""How long a commit notice to a follower without waiting clients may be delayed. The next append of a client
that puts one value after another arrives within that time; a heartbeat takes far longer."""
COMMIT_NOTICE_AWAITED_SECONDS: Final = 0.5
"""How long after a forwarded proposal or read a follower gets commit notices without delay."""

# --- auth ---------------------------------------------------------------------------------------------------
MAX_AUTH_NAME_BYTES: Final = 32_768
"""Longest name of a user or a role: the longest key of bbolt. Members of etcd panic at a longer one."""
SIMPLE_TOKEN_TTL_SECONDS: Final = 300
"""How long a simple token is valid if the flag is 0 (etcd ``simpleTokenTTLDefault``)."""
MAX_SIMPLE_TOKENS: Final = 200_000
"""Simple tokens that a member stores. The least recently used ones are evicted (etcd: no bound)."""
TOKEN_WAIT_SECONDS: Final = 5.0
"""How long a call waits for this member to apply the log entry that created its token (etcd: the call's
deadline)."""
MAX_CALLS_WAITING_FOR_TOKEN: Final = 1000
"""Calls that may wait in this way. A client can write any index into a token (etcd: no bound)."""
PASSWORD_THREADS: Final = 1
"""Threads that verify passwords, at low priority (etcd: one for each call)."""
MAX_PASSWORDS_WAITING: Final = 256
"""Calls that wait for their password to be verified, 60 ms each (etcd: no bound)."""
MAX_PASSWORDS_WAITING_PER_CONNECTION: Final = 32
"""The same for one connection."""
MAX_AUTH_CALLS: Final = 2000
"""Calls of the Auth service that wait for a password or for the log (etcd: no bound)."""
PASSWORDS_REMEMBERED: Final = 1000
"""Verified pairs of password and hash, cached as keyed hashes so that a repeated login needs no bcrypt."""
JWT_KEY_CHECK_SECONDS: Final = 1.0
"""How often the JWT key files are checked for changes (etcd: only at startup)."""
MAX_JWT_BYTES: Final = 16_384
"""Longest token whose signature is verified (etcd: the size of a header)."""

# --- TLS ----------------------------------------------------------------------------------------------------
MAX_TLS_HANDSHAKES: Final = 1024
"""Unfinished handshakes of one listener, 50 to 600 KiB each. One more evicts the oldest (etcd: no bound)."""
TLS_HANDSHAKE_BYTES: Final = 16 * 1024
"""What a client may send in a handshake. Ordinary certificates of that size take 24 ms (Go: 256 KiB)."""
TLS_HANDSHAKES_PER_TURN: Final = 4
"""Steps of handshakes in one turn of the loop: 1 to 4 ms of signing. Steps with certificates count more."""
MAX_TLS_RECORDS_WITHOUT_DATA: Final = 16
"""Among 1,000 records. They take 1 ms. Clients send one after millions of records (Go: 16 in a row)."""
TLS_FILES_CHECK_SECONDS: Final = 1.0
"""How old the last check of all TLS files may be when a handshake begins (etcd reads them each time)."""
TLS_FILES_WAIT_SECONDS: Final = 0.25
"""Longest wait for such a check. Until it ends, the previous files are used."""

# --- discovery ----------------------------------------------------------------------------------------------
DISCOVERY_REQUEST_SECONDS: Final = 5.0
"""Longest request to a v2 discovery service (etcd ``client/v2``: ``DefaultRequestTimeout``)."""
DISCOVERY_WATCH_SECONDS: Final = 300.0
"""How long a member waits for a notification about others before it asks again, in case the connection is
dead (etcd: no bound)."""
DISCOVERY_MAX_DOUBLINGS: Final = 8
"""Pauses before a retry double this many times, to 256 s (etcd: ``maxExpoentialRetries``)."""
DISCOVERY_REDIRECTS: Final = 10
"""Redirects that one request follows (etcd ``client/v2``: ``DefaultCheckRedirect``)."""
DISCOVERY_ANSWER_BYTES: Final = 1024 * 1024
"""Longest response of a discovery service: ten thousand members (etcd: no bound)."""
DISCOVERY_DNS_SECONDS: Final = 10.0
"""Longest wait for an answer of the name servers (Go's resolver: twice five seconds)."""
DISCOVERY_SERVICE_MAX_SIZE: Final = 50
"""Largest cluster for which the discovery service creates a token (etcd's own service: no bound)."""
DISCOVERY_SERVICE_DEFAULT_SIZE: Final = 3
"""Cluster size if the client requests none (etcd's own service: the same)."""
DISCOVERY_SERVICE_TOKENS: Final = 1000
"""Tokens that exist at once, over all clients (etcd's own service: no bound)."""
DISCOVERY_SERVICE_BURST: Final = 20
"""Tokens that the service may create at once (etcd's own service: no bound)."""
DISCOVERY_SERVICE_SECONDS_PER_TOKEN: Final = 1.0
"""Time until the service may create one more."""
DISCOVERY_SERVICE_KEYS_PER_TOKEN: Final = 200
"""Members that may register under one token: four times the largest cluster, because some register too
late."""
DISCOVERY_SERVICE_VALUE_BYTES: Final = 4096
"""Longest registration of a member: some thirty peer URLs."""

# --- JSON gateway -------------------------------------------------------------------------------------------
GATEWAY_REQUESTS_REMEMBERED: Final = 128
"""Pairs of method and metadata that the JSON gateway has checked. One may have 64 KiB."""
GATEWAY_STREAM_BYTES: Final = 1024 * 1024
"""Answers of one stream that wait for a client of the JSON gateway."""
GATEWAY_STEPS_PER_TURN: Final = 8
"""Answers, or parts of large ones, that the JSON gateway writes in one turn of the loop. Thousands of watches
can have an event at the same time. Objects that streams receive count as well."""
GATEWAY_SPLIT_BYTES: Final = 2048
"""Bytes of a stream that are searched for objects in one such step, in about a millisecond at most."""

# --- host names ---------------------------------------------------------------------------------------------
RESOLVE_ADVERTISED_SECONDS: Final = 30.0
"""How long a member waits for the names in its own peer URLs (etcd: ``advertiseMatchesCluster``)."""
RESOLVE_RETRY_SECONDS: Final = 1.0
"""Pause between two attempts (etcd ``pkg/netutil``: ``retryInterval``)."""
MAX_LOOKUPS: Final = 500
"""Host names looked up at the same time, each in a thread (Go: the same)."""
