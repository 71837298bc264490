"""Every flag of etcd 2.3 to 3.7, in the groups and the order of ``etcd --help``.

A test compares names, groups and defaults with ``tests/facts/flags.csv``. The last groups are names of older
releases that newer releases renamed (`RENAMED_FLAGS`).
"""

from collections.abc import Mapping
from typing import Final

from kvorum.config.flags import (
    BOOL,
    CHOICE,
    CHOICES,
    DURATION,
    GATES,
    IGNORED,
    INT,
    LIST,
    NAMES,
    ORIGINS,
    STRING,
    UINT,
    UINT32,
    URLS,
    Flag,
)

LOG_ROTATION_DEFAULT: Final = (
    '{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}'
)
_V2_HELP: Final = "Serve the v2 API. If only v3 has authentication enabled, v2 requires v3's root user."
_CORS_HELP: Final = (
    "Origins allowed for browsers (CORS), with ports. Pages of other sites need an explicit value, even `*`."
)
_HOSTS_HELP: Final = (
    "Host names allowed in requests without TLS, besides IP addresses. "
    "For browsers, only an explicit `*` allows all names."
)


def _member() -> list[Flag]:
    group = "member"
    return [
        Flag("name", STRING, "default", "Name of this member.", group),
        Flag("data-dir", STRING, "",
             "Directory that holds the member's data.", group, shown_default="${name}.etcd"),
        Flag("wal-dir", STRING, "",
             "Directory for the write-ahead log (WAL), if it is not in --data-dir.", group),
        Flag("snapshot-count", UINT, "10000", "Number of applied Raft entries between two snapshots.", group),
        Flag("heartbeat-interval", UINT, "100", "Milliseconds between the leader's heartbeats.", group),
        Flag("election-timeout", UINT, "1000", "Milliseconds without a leader before an election.", group),
        Flag("initial-election-tick-advance", BOOL, "true",
             "Shorten the election timeout once at startup.", group),
        Flag("listen-peer-urls", URLS, "http://localhost:2380",
             "URLs to listen on for other members.", group),
        Flag("listen-client-urls", URLS, "http://localhost:2379", "URLs to listen on for clients.", group),
        Flag("listen-client-http-urls", URLS, "",
             "URLs that serve HTTP clients separately from gRPC.", group),
        Flag("max-wals", UINT, "5", "Number of WAL files to keep (0 keeps all).", group),
        Flag("max-snapshots", UINT, "5", "Number of snapshot files to keep (0 keeps all).", group),
        Flag("memory-mlock", BOOL, "false", "Keep the database's pages in RAM.", group),
        Flag("quota-backend-bytes", INT, "0",
             "Storage quota (0 means 2 GiB). Data is counted as etcd would pack it, so the file can be "
             "larger.", group),
        Flag("backend-bbolt-freelist-type", STRING, "map",
             "Format of bbolt's free list: map or array.", group),
        Flag("backend-batch-interval", DURATION, "1s", "Maximum time between database commits.", group),
        Flag("backend-batch-limit", INT, "10000", "Maximum operations between database commits.", group),
        Flag("max-txn-ops", UINT, "128", "Maximum operations in one transaction.", group),
        Flag("max-request-bytes", UINT, "1572864", "Maximum size of a client's request.", group),
        Flag("rate-limits", STRING, "",
             "File with rate limits for clients, which is reloaded when it changes (Kvorum only).", group),
        Flag("memory-budget-bytes", UINT, "0",
             "Memory for buffers and queues (0: up to half of the cgroup's or host's memory; Kvorum only).",
             group),
        Flag("max-concurrent-streams", UINT32, "4294967295",
             "Maximum concurrent requests on one connection.", group),
        Flag("grpc-keepalive-min-time", DURATION, "5s", "Minimum time between a client's pings.", group),
        Flag("grpc-keepalive-interval", DURATION, "2h", "Time between the server's pings (0: none).", group),
        Flag("grpc-keepalive-timeout", DURATION, "20s", "Timeout for a client's response to a ping.", group),
        Flag("socket-reuse-port", BOOL, "false", "Listen with SO_REUSEPORT.", group),
        Flag("socket-reuse-address", BOOL, "false", "Listen with SO_REUSEADDR.", group),
        Flag("enable-grpc-gateway", BOOL, "true", "Serve gRPC calls as JSON over HTTP.", group),
        Flag("console", BOOL, "true",
             "Serve the web console (Kvorum only).", group, shown_default="on loopback"),
        Flag("console-read-only", BOOL, "false", "Refuse changes through the console (Kvorum only).", group),
        Flag("raft-read-timeout", DURATION, "5s", "Read timeout of connections between members.", group),
        Flag("raft-write-timeout", DURATION, "5s", "Write timeout of connections between members.", group),
        Flag("feature-gates", GATES, "", "Features to turn on or off: Name=true,Other=false.", group),
    ]  # fmt: skip


def _clustering() -> list[Flag]:
    group = "clustering"
    states, fallbacks = ("new", "existing"), ("exit", "proxy")
    local = "http://localhost:"
    return [
        Flag("initial-advertise-peer-urls", URLS, local + "2380",
             "Peer URLs advertised to other members.", group),
        Flag("initial-cluster", STRING, f"default={local}2380",
             "The members of a new cluster, as NAME=PEER_URL,NAME=PEER_URL.", group),
        Flag("initial-cluster-state", CHOICE, "new",
             "Bootstrap a new cluster or join an existing one.", group, states),
        Flag("initial-cluster-token", STRING, "etcd-cluster",
             "Name that gives a new cluster a unique ID. Use the same one on all members.", group),
        Flag("advertise-client-urls", URLS, local + "2379", "Client URLs advertised to clients.", group),
        Flag("discovery", STRING, "", "URL of a v2 discovery service.", group),
        Flag("discovery-token", STRING, "", "Token of the cluster in v3 discovery.", group),
        Flag("discovery-endpoints", NAMES, "", "Endpoints of the v3 discovery service.", group),
        Flag("discovery-dial-timeout", DURATION, "2s", "Discovery: connection timeout.", group),
        Flag("discovery-request-timeout", DURATION, "5s", "Discovery: request timeout.", group),
        Flag("discovery-keepalive-time", DURATION, "2s", "Discovery: time between pings.", group),
        Flag("discovery-keepalive-timeout", DURATION, "6s", "Discovery: timeout of a ping.", group),
        Flag("discovery-insecure-transport", BOOL, "true", "Discovery: connect without TLS.", group),
        Flag("discovery-insecure-skip-tls-verify", BOOL, "false", "Discovery: trust any certificate.", group),
        Flag("discovery-cert", STRING, "", "Discovery: client certificate.", group),
        Flag("discovery-key", STRING, "", "Discovery: private key for --discovery-cert.", group),
        Flag("discovery-cacert", STRING, "", "Discovery: trusted CA certificates.", group),
        Flag("discovery-user", STRING, "", "Discovery: user, or user:password.", group),
        Flag("discovery-password", STRING, "", "Discovery: password.", group),
        Flag("discovery-fallback", CHOICE, "exit",
             "Discovery: exit, or run as a v2 proxy, if the cluster is already full.", group, fallbacks),
        Flag("discovery-proxy", STRING, "", "HTTP proxy for requests to v2 discovery.", group),
        Flag("discovery-srv", STRING, "", "Domain whose SRV records name the members.", group),
        Flag("discovery-srv-name", STRING, "", "Suffix of the SRV service name.", group),
        Flag("enable-discovery-service", BOOL, "false",
             "Serve v2 discovery to other clusters (Kvorum only).", group),
        Flag("discovery-service-ttl", DURATION, "168h",
             "Time until a token of --enable-discovery-service expires (Kvorum only).", group),
        Flag("strict-reconfig-check", BOOL, "true",
             "Refuse membership changes that would lose the quorum.", group),
        Flag("pre-vote", BOOL, "true", "Use Raft's Pre-Vote phase in elections.", group),
        Flag("auto-compaction-retention", STRING, "0",
             "History that automatic compaction keeps: a duration such as 1h, or revisions (0 keeps all).",
             group),
        Flag("auto-compaction-mode", STRING, "periodic",
             "Whether the retention is a time (periodic) or a number of revisions (revision).", group),
        Flag("enable-v2", BOOL, "true", _V2_HELP, group),
        Flag("v2-deprecation", CHOICES, "", "Stage of v2's removal in etcd.", group, V2_STAGES),
    ]  # fmt: skip


V2_STAGES: Final = ("not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone")


def _security() -> list[Flag]:
    group = "security"
    return [
        Flag("cert-file", STRING, "", "TLS certificate of the client port.", group),
        Flag("key-file", STRING, "", "Private key for --cert-file.", group),
        Flag("client-cert-auth", BOOL, "false", "Require a client certificate (mutual TLS).", group),
        Flag("client-cert-file", STRING, "", "Certificate for connecting to a client port.", group),
        Flag("client-key-file", STRING, "", "Private key for --client-cert-file.", group),
        Flag("client-crl-file", STRING, "", "Revocation list (CRL) for client certificates.", group),
        Flag("client-cert-allowed-hostname", LIST, "", "Host names allowed in client certificates.", group),
        Flag("trusted-ca-file", STRING, "", "CA certificates that verify clients.", group),
        Flag("auto-tls", BOOL, "false", "Generate a self-signed server certificate.", group),
        Flag("peer-cert-file", STRING, "", "TLS certificate for connections between members.", group),
        Flag("peer-key-file", STRING, "", "Private key for --peer-cert-file.", group),
        Flag("peer-client-cert-auth", BOOL, "false", "Require a certificate from other members.", group),
        Flag("peer-client-cert-file", STRING, "", "Certificate for connecting to other members.", group),
        Flag("peer-client-key-file", STRING, "", "Private key for --peer-client-cert-file.", group),
        Flag("peer-trusted-ca-file", STRING, "", "CA certificates that verify other members.", group),
        Flag("peer-cert-allowed-cn", LIST, "", "Common names allowed in members' certificates.", group),
        Flag("peer-cert-allowed-hostname", LIST, "", "Host names allowed in members' certificates.", group),
        Flag("peer-auto-tls", BOOL, "false", "Generate a self-signed peer certificate.", group),
        Flag("self-signed-cert-validity", UINT, "1", "Years until a generated certificate expires.", group),
        Flag("peer-crl-file", STRING, "", "Revocation list (CRL) for members' certificates.", group),
        Flag("cipher-suites", LIST, "", "TLS cipher suites allowed.", group),
        Flag("cors", ORIGINS, "*", _CORS_HELP, group),
        Flag("host-whitelist", NAMES, "*", _HOSTS_HELP, group),
        Flag("tls-min-version", STRING, "TLS1.2", "Minimum TLS version.", group),
        Flag("tls-max-version", STRING, "", "Maximum TLS version.", group),
    ]  # fmt: skip


def _auth() -> list[Flag]:
    group = "auth"
    return [
        Flag("auth-token", STRING, "simple",
             "Type of authentication token: simple, or jwt with its options.", group),
        Flag("bcrypt-cost", UINT, "10", "Cost factor of bcrypt for password hashes.", group),
        Flag("auth-token-ttl", UINT, "300", "Seconds until an authentication token expires.", group),
    ]  # fmt: skip


def _operation() -> list[Flag]:
    monitoring, logging, tracing = "profiling and monitoring", "logging", "distributed tracing"
    return [
        Flag("enable-pprof", BOOL, "false", "Serve profiles under /debug/pprof/.", monitoring),
        Flag("metrics", STRING, "basic", "basic, or extensive to add latency histograms.", monitoring),
        Flag("listen-metrics-urls", URLS, "", "Additional URLs that serve /metrics and /health.", monitoring),
        Flag("logger", STRING, "zap", "Logging library; only zap exists.", logging),
        Flag("log-outputs", NAMES, "default",
             "Where to log: stderr, stdout, systemd/journal or files.", logging),
        Flag("log-level", STRING, "info", "debug, info, warn, error, panic or fatal.", logging),
        Flag("log-format", STRING, "json", "json or console.", logging),
        Flag("audit-log", STRING, "",
             "File that records each change, authentication and refused request (Kvorum only).", logging),
        Flag("audit-log-rotation-config-json", STRING, '{"maxsize": 100, "maxbackups": 10}',
             "When to rotate the audit log, and which files to keep (Kvorum only).", logging),
        Flag("enable-log-rotation", BOOL, "false", "Begin a new log file when one is full.", logging),
        Flag("log-rotation-config-json", STRING, LOG_ROTATION_DEFAULT,
             "When to rotate the log, and which files to keep.", logging),
        Flag("warning-unary-request-duration", DURATION, "300ms",
             "Log requests that take longer than this.", logging),
        Flag("enable-distributed-tracing", BOOL, "false",
             "Send traces to a collector (extra: kvorum[tracing]).", tracing),
        Flag("distributed-tracing-address", STRING, "localhost:4317",
             "Address of the OpenTelemetry collector.", tracing),
        Flag("distributed-tracing-service-name", STRING, "etcd", "Service name in traces.", tracing),
        Flag("distributed-tracing-instance-id", STRING, "", "This member's ID in traces.", tracing),
        Flag("distributed-tracing-sampling-rate", INT, "0",
             "Number of requests traced per million.", tracing),
    ]  # fmt: skip


def _archive() -> list[Flag]:
    group = "archive (Kvorum only)"
    return [
        Flag("archive-url", STRING, "",
             "Back up continuously to s3://BUCKET/PREFIX or file:///PATH, for point-in-time recovery.",
             group),
        Flag("archive-max-lag", DURATION, "5s", "Time within which a change is uploaded.", group),
        Flag("archive-snapshot-interval", DURATION, "6h", "Time between full snapshots.", group),
        Flag("archive-retention", DURATION, "168h",
             "How far back point-in-time recovery can go, at least (0 keeps everything).", group),
        Flag("archive-recipient", LIST, "",
             "Encrypt the archive for these age public keys.", group, adds=True),
    ]  # fmt: skip


def _features() -> list[Flag]:
    group, unsafe = "features", "unsafe feature"
    return [
        Flag("corrupt-check-time", DURATION, "0s",
             "Time between corruption checks, which compare the members' hashes (0: never).", group),
        Flag("compact-hash-check-time", DURATION, "1m",
             "Time between comparisons of the hashes that compactions produce.", group),
        Flag("compaction-batch-limit", INT, "1000",
             "Revisions that a compaction deletes in one batch.", group),
        Flag("peer-skip-client-san-verification", BOOL, "false",
             "Do not verify host names in members' certificates.", group),
        Flag("watch-progress-notify-interval", DURATION, "10m",
             "Time between progress notifications of a watch.", group),
        Flag("warning-apply-duration", DURATION, "100ms",
             "Warn of Raft entries that take longer than this to apply.", group),
        Flag("bootstrap-defrag-threshold-megabytes", UINT, "0",
             "Defragment at startup if that frees at least this many megabytes.", group),
        Flag("max-learners", INT, "1", "Maximum number of learners in the cluster.", group),
        *_automation(group),
        Flag("compaction-sleep-interval", DURATION, "10ms", "Pause between two compaction batches.", group),
        Flag("downgrade-check-time", DURATION, "5s", "Time between checks of a downgrade.", group),
        Flag("snapshot-catchup-entries", UINT, "5000",
             "Raft entries kept after a snapshot, so that slow members can catch up.", group),
        Flag("force-new-cluster", BOOL, "false",
             "Start a new one-member cluster from this data, for disaster recovery.", unsafe),
        Flag("unsafe-no-fsync", BOOL, "false", "Never call fsync, so a power failure can lose data.", unsafe),
    ]  # fmt: skip


def _automation(group: str) -> list[Flag]:
    return [
        Flag("auto-compaction-near-quota", BOOL, "false",
             "Compact the oldest history when the data nears the quota, even within the retention (Kvorum "
             "only).", group),
        Flag("auto-defrag", BOOL, "false",
             "Defragment when half of the file is free, and disarm this member's NOSPACE alarm (Kvorum "
             "only).", group),
        Flag("auto-promote-learners", BOOL, "false",
             "As leader, promote learners that have caught up, except those that set `false` (Kvorum only).",
             group),
        Flag("bootstrap-with-majority", BOOL, "false",
             "Found a new cluster once a majority of --initial-cluster responds, instead of all members. Use "
             "it for the first start only (Kvorum only).", group),
        Flag("auto-join", BOOL, "false",
             "If the member has no data, join the cluster of --initial-cluster: as a new member, or in place "
             "of the one with its name and peer URL (Kvorum only).", group),
        Flag("auto-repair", BOOL, "false",
             "If the files of a listed member are lost, damaged or outdated, set them aside, and get the "
             "data from a peer (Kvorum only).", group),
        Flag("auto-remove-after", DURATION, "0s",
             "As leader, remove a member that is unreachable for this long, but keep three voters. Five "
             "members then lose their quorum if one is removed and two fail, even if the first returns "
             "(Kvorum only).", group),
        Flag("scrub-interval", DURATION, "24h",
             "Time between scrubs, which check the files and compare the members' data (0: never; Kvorum "
             "only).", group),
        Flag("leader-priority", UINT32, "0",
             "The healthy member with the highest priority becomes the leader (0: none; Kvorum only).",
             group),
    ]  # fmt: skip


def _experimental() -> list[Flag]:
    group, final = "experimental feature", {flag.name: flag for flag in _FINAL}
    note = "Older name of --{}."
    renamed = [
        Flag(old, final[new].kind, _OLD_DEFAULTS.get(new, final[new].default), note.format(new), group)
        for old, new in RENAMED_FLAGS.items()
        if old.startswith("experimental-") and new != "auto-compaction-retention"  # see ``_deprecated``
    ]
    return [
        *renamed,
        Flag("experimental-initial-corrupt-check", BOOL, "false", "Compare members before serving.", group),
        Flag("experimental-compact-hash-check-enabled", BOOL, "false",
             "Compare the members' hashes at compactions.", group),
        Flag("experimental-enable-v2v3", STRING, "", "Serve v2 from v3 keys under this prefix.", group),
        Flag("experimental-enable-lease-checkpoint", BOOL, "false",
             "Replicate leases' remaining TTL.", group),
        Flag("experimental-enable-lease-checkpoint-persist", BOOL, "false",
             "Persist leases' remaining TTL.", group),
        Flag("experimental-txn-mode-write-with-shared-buffer", BOOL, "true",
             "How etcd buffers reads.", group),
        Flag("experimental-stop-grpc-service-on-defrag", BOOL, "false",
             "Serve no clients while defragmenting.", group),
        Flag("experimental-wait-cluster-ready-timeout", DURATION, "5s", "Wait before serving.", group),
    ]  # fmt: skip


def _deprecated() -> list[Flag]:
    group, modes, deprecated = "proxy", ("off", "readonly", "on"), "to be deprecated"
    return [
        Flag("proxy", CHOICE, "off", "Run as a v2 proxy.", group, modes),
        Flag("proxy-failure-wait", UINT, "5000",
             "v2 proxy: milliseconds for which a failed endpoint is avoided.", group),
        Flag("proxy-refresh-interval", UINT, "30000", "v2 proxy: milliseconds between refreshes.", group),
        Flag("proxy-dial-timeout", UINT, "1000", "v2 proxy: connection timeout in milliseconds.", group),
        Flag("proxy-write-timeout", UINT, "5000", "v2 proxy: write timeout in milliseconds.", group),
        Flag("proxy-read-timeout", UINT, "0", "v2 proxy: read timeout in milliseconds.", group),
        Flag("debug", BOOL, "false", "The same as --log-level debug.", deprecated),
        Flag("log-package-levels", STRING, "", "Levels for parts of etcd's former logger.", deprecated),
        Flag("log-output", NAMES, "default", "Older name of --log-outputs.", deprecated),
        Flag("next-cluster-version-compatible", BOOL, "false", "Start on data of 3.5 (3.4).", deprecated),
        Flag("ca-file", STRING, "", "CAs that sign client certificates (2.3).", deprecated),
        Flag("peer-ca-file", STRING, "", "CAs that sign members' certificates (2.3).", deprecated),
        Flag("experimental-v3demo", BOOL, "false", "Serve the v3 API (2.3).", deprecated),
        Flag("experimental-auto-compaction-retention", STRING, "0", "Hours of history (2.3).", deprecated),
        Flag("experimental-gRPC-addr", STRING, "127.0.0.1:2378", "Where to serve v3 (2.3).", deprecated),
    ]  # fmt: skip


RENAMED_FLAGS: Final[Mapping[str, str]] = {
    "experimental-corrupt-check-time": "corrupt-check-time",
    "experimental-compact-hash-check-time": "compact-hash-check-time",
    "experimental-compaction-batch-limit": "compaction-batch-limit",
    "experimental-compaction-sleep-interval": "compaction-sleep-interval",
    "experimental-watch-progress-notify-interval": "watch-progress-notify-interval",
    "experimental-warning-apply-duration": "warning-apply-duration",
    "experimental-warning-unary-request-duration": "warning-unary-request-duration",
    "experimental-bootstrap-defrag-threshold-megabytes": "bootstrap-defrag-threshold-megabytes",
    "experimental-memory-mlock": "memory-mlock",
    "experimental-max-learners": "max-learners",
    "experimental-snapshot-catchup-entries": "snapshot-catchup-entries",
    "experimental-downgrade-check-time": "downgrade-check-time",
    "experimental-peer-skip-client-san-verification": "peer-skip-client-san-verification",
    "experimental-backend-bbolt-freelist-type": "backend-bbolt-freelist-type",
    "experimental-enable-distributed-tracing": "enable-distributed-tracing",
    "experimental-distributed-tracing-address": "distributed-tracing-address",
    "experimental-distributed-tracing-service-name": "distributed-tracing-service-name",
    "experimental-distributed-tracing-instance-id": "distributed-tracing-instance-id",
    "experimental-distributed-tracing-sampling-rate": "distributed-tracing-sampling-rate",
    "experimental-auto-compaction-retention": "auto-compaction-retention",
    "log-output": "log-outputs",
}
"""Old flag names and their new names. The old flag sets the new one, unless the new one is set as well."""
_OLD_DEFAULTS: Final = {"backend-bbolt-freelist-type": "array"}

_FINAL: Final = [*_member(), *_clustering(), *_security(), *_auth(), *_operation(), *_features(), *_archive()]

_SPECIAL: Final = [
    Flag("config-file", STRING, "", "Read the whole configuration from this YAML file."),
    Flag("version", BOOL, "false", "Print the version and exit."),
    Flag("check-config", BOOL, "false", "Print and check the settings, and exit."),
]
_FROM_0_4: Final = (
    "cluster-active-size",
    "cluster-remove-delay",
    "cluster-sync-interval",
    "config",
    "force",
    "max-result-buffer",
    "max-retry-attempts",
    "peer-heartbeat-interval",
    "peer-election-timeout",
    "retry-interval",
    "snapshot",
    "v",
    "vv",
)
"""Flags of etcd 0.4 that etcd still accepts but does not list in ``--help``."""

DOCUMENTED: Final[tuple[Flag, ...]] = (*_FINAL, *_experimental(), *_deprecated())
"""The flags that ``--help`` and docs/reference/configuration.md list, in order."""

FLAGS: Final[Mapping[str, Flag]] = {
    flag.name: flag for flag in (*DOCUMENTED, *_SPECIAL, *(Flag(name, IGNORED, "", "") for name in _FROM_0_4))
}
"""All flags, by name."""

_ONLY_IN_FILES: Final = (
    Flag("client-cert-allowed-cn", LIST, "", "Common names allowed in client certificates."),
    Flag("client-skip-client-san-verification", BOOL, "false", "Do not verify the addresses of scrapers."),
    Flag("discovery-auth-token", STRING, "", "Discovery: authentication token."),
    Flag("discovery-server-name", STRING, "", "Discovery: connect with TLS if it is not empty."),
)
SETTINGS: Final[Mapping[str, Flag]] = {flag.name: flag for flag in (*DOCUMENTED, *_ONLY_IN_FILES)}
"""All that configures a member, by name. etcd has no flags for a few keys of its file."""

REMOVED: Final = frozenset(
    {"discovery", "discovery-proxy", "enable-v2", *(flag.name for flag in (*_experimental(), *_deprecated()))}
)
"""Flags that etcd 3.7 lacks. It ignores their variables and keys, so these must not prevent a start."""
