"""The configuration of one member, immutable, and the checks that its values are consistent.

It is built in three steps, so that the log can be set up between them:

1. ``sources.load`` reads command line, environment and file into a `Config`.
2. `Config.validate` checks the values against each other.
3. The server calls `Config.verify_bootstrap` if there is no data yet.

A `FlagError` prints one line for the user and exits with code 2. A `ConfigError` goes to the log, with exit
code 1. Source of behaviour: etcd ``server/embed/config.go`` and ``server/config/config.go``.
"""

import os
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from kvorum.base.duration import HOUR, SECOND, Duration, parse_duration
from kvorum.base.golang import MAX_INT64, quote
from kvorum.base.presence import exists
from kvorum.base.urls import Url, check_bind_urls, format_cluster, parse_cluster
from kvorum.config.feature_gates import FeatureGates, setting
from kvorum.config.flag_support import GATES_WITHOUT_EFFECT, NO_EFFECT, UNSUPPORTED
from kvorum.config.flag_table import FLAGS
from kvorum.config.flags import FlagError, Value
from kvorum.config.typos import member_name_problem
from kvorum.net.tls.info import TlsError, TlsInfo
from kvorum.net.tls.names import check_versions
from kvorum.storage import layout
from kvorum.telemetry.log_outputs import RotationConfig, check_outputs, open_outputs
from kvorum.telemetry.logging import Logger, parse_format, parse_level

DEFAULT_NAME: Final = "default"
MIN_MEMORY_BUDGET_BYTES: Final = 32 * 1024 * 1024
DEFAULT_QUOTA_BYTES: Final = 2 * 1024 * 1024 * 1024
MAX_ELECTION_MS: Final = 50_000
MIN_ELECTIONS_BEFORE_REMOVAL: Final = 2
MILLION: Final = 1_000_000
"""The unit of ``--distributed-tracing-sampling-rate``."""

CONFLICTING_BOOTSTRAP: Final = (
    "multiple discovery or bootstrap flags are set. "
    'Choose one of "initial-cluster", "discovery" or "discovery-srv"'
)
UNSET_ADVERTISE_CLIENT_URLS: Final = (
    "--advertise-client-urls is required when --listen-client-urls is set explicitly"
)
_V3_DISCOVERY: Final = (
    "discovery-token",
    "discovery-endpoints",
    "discovery-cert",
    "discovery-key",
    "discovery-cacert",
    "discovery-user",
    "discovery-password",
)


class ConfigError(Exception):
    """The configuration is inconsistent. The error is logged and the exit code is 1."""


class ShadowedVariableError(ConfigError):
    """A flag and its environment variable are both set."""

    def __init__(self, variable: str) -> None:
        super().__init__(
            "conflicting environment variable is shadowed by corresponding command-line flag"
            " (either unset environment variable or disable flag))"
        )
        self.variable: Final = variable


_IRREGULAR: Final = {
    "heartbeat_interval_ms": "heartbeat-interval",
    "election_timeout_ms": "election-timeout",
    "advertise_peer_urls": "initial-advertise-peer-urls",
}
"""Fields whose flag is not the field's name with dashes."""


def flag_of(field_name: str) -> str:
    """Return the flag that sets a field of `Config`."""
    return _IRREGULAR.get(field_name, field_name.replace("_", "-"))


@dataclass(frozen=True)
class Config:
    """The configuration of one member, typed. Times are `Duration`s.

    `value` returns the flags that have no field here.
    """

    name: str
    data_dir: str
    """Never empty: the default is ``<name>.etcd``."""
    wal_dir: str
    """Empty means below the data directory; see `wal_path`."""
    snapshot_count: int
    heartbeat_interval_ms: int
    election_timeout_ms: int
    initial_election_tick_advance: bool
    listen_peer_urls: tuple[Url, ...]
    listen_client_urls: tuple[Url, ...]
    listen_client_http_urls: tuple[Url, ...]
    """Where to serve HTTP. If there are any, the other client URLs only serve gRPC."""
    listen_metrics_urls: tuple[Url, ...]
    advertise_peer_urls: tuple[Url, ...]
    advertise_client_urls: tuple[Url, ...]
    """Empty only before `validate`."""
    initial_cluster: str
    initial_cluster_state: str
    initial_cluster_token: str
    discovery: str
    discovery_token: str
    discovery_endpoints: tuple[str, ...]
    discovery_dial_timeout: Duration
    discovery_request_timeout: Duration
    discovery_keepalive_time: Duration
    discovery_keepalive_timeout: Duration
    discovery_insecure_transport: bool
    discovery_insecure_skip_tls_verify: bool
    discovery_cert: str
    discovery_key: str
    discovery_cacert: str
    discovery_server_name: str
    discovery_user: str
    """A name, or ``name:password``."""
    discovery_password: str
    discovery_auth_token: str
    discovery_fallback: str
    """``exit`` or ``proxy``."""
    discovery_proxy: str
    discovery_srv: str
    discovery_srv_name: str
    enable_discovery_service: bool
    discovery_service_ttl: Duration
    strict_reconfig_check: bool
    force_new_cluster: bool
    pre_vote: bool
    max_learners: int
    auto_defrag: bool
    auto_promote_learners: bool
    bootstrap_with_majority: bool
    auto_join: bool
    auto_repair: bool
    auto_remove_after: Duration
    scrub_interval: Duration
    leader_priority: int
    max_snapshots: int
    max_wals: int
    snapshot_catchup_entries: int
    quota_backend_bytes: int
    """The flag's value: 0 means the default, a negative number no limit. See `quota_bytes`."""
    bootstrap_defrag_threshold_megabytes: int
    enable_pprof: bool
    memory_mlock: bool
    enable_distributed_tracing: bool
    distributed_tracing_address: str
    distributed_tracing_service_name: str
    distributed_tracing_instance_id: str
    distributed_tracing_sampling_rate: int
    backend_batch_interval: Duration
    backend_batch_limit: int
    compaction_batch_limit: int
    compaction_sleep_interval: Duration
    auto_compaction_mode: str
    auto_compaction_near_quota: bool
    auto_compaction_retention: str
    """The flag's value; see `compaction_retention`."""
    archive_url: str
    archive_max_lag: Duration
    archive_snapshot_interval: Duration
    archive_retention: Duration
    archive_recipient: tuple[str, ...]
    audit_log: str
    audit_log_rotation_config_json: str
    enable_v2: bool
    enable_grpc_gateway: bool
    console: bool
    """If the flag is not given, only listeners on loopback serve the console."""
    console_read_only: bool
    max_txn_ops: int
    rate_limits: str
    max_request_bytes: int
    memory_budget_bytes: int
    max_concurrent_streams: int
    grpc_keepalive_min_time: Duration
    grpc_keepalive_interval: Duration
    grpc_keepalive_timeout: Duration
    socket_reuse_port: bool
    cert_file: str
    key_file: str
    client_cert_auth: bool
    client_cert_file: str
    client_key_file: str
    client_crl_file: str
    client_skip_client_san_verification: bool
    client_cert_allowed_cn: tuple[str, ...]
    client_cert_allowed_hostname: tuple[str, ...]
    trusted_ca_file: str
    auto_tls: bool
    peer_cert_file: str
    peer_key_file: str
    peer_client_cert_auth: bool
    peer_client_cert_file: str
    peer_client_key_file: str
    peer_trusted_ca_file: str
    peer_cert_allowed_cn: tuple[str, ...]
    peer_cert_allowed_hostname: tuple[str, ...]
    peer_skip_client_san_verification: bool
    peer_auto_tls: bool
    self_signed_cert_validity: int
    """Years for which self-signed certificates of this member are valid."""
    peer_crl_file: str
    cipher_suites: tuple[str, ...]
    """Go's names of the cipher suites."""
    tls_min_version: str
    tls_max_version: str
    """Empty means the highest version available."""
    cors: tuple[str, ...]
    host_whitelist: tuple[str, ...]
    metrics: str
    log_outputs: tuple[str, ...]
    log_level: str
    log_format: str
    enable_log_rotation: bool
    log_rotation_config_json: str
    watch_progress_notify_interval: Duration
    warning_apply_duration: Duration
    warning_unary_request_duration: Duration
    unsafe_no_fsync: bool
    auth_token: str
    auth_token_ttl: int
    """In seconds."""
    bcrypt_cost: int
    feature_gates: tuple[str, ...]
    """Each as ``Name=true``, also those that an older flag has set. See `features`."""
    corrupt_check_time: Duration
    compact_hash_check_time: Duration
    proxy: str
    """``on``, ``readonly`` or ``off``. The v2 proxy's times below are milliseconds."""
    proxy_failure_wait: int
    proxy_refresh_interval: int
    proxy_dial_timeout: int
    proxy_write_timeout: int
    proxy_read_timeout: int
    values: Mapping[str, Value]
    """The values of all flags, by name."""
    sources: Mapping[str, str]
    """The flag, variable or key that set each setting. The settings that the user did not set are missing."""
    founding_id: int = 0
    """No flag: the cluster ID that a founder takes, which is random with ``--auto-join``, or 0 for etcd's."""
    follows_peers: bool = False
    """No flag: whether an embedded member keeps comparing its peers with the cluster's members."""

    def value(self, name: str) -> Value:
        return self.values[name]

    def is_given(self, name: str) -> bool:
        """Return whether the user set the flag, even if to its default."""
        return name in self.sources

    @property
    def member_path(self) -> Path:
        """``<data-dir>/member``, or the folder of an older format (``storage/layout.py``)."""
        return layout.member_folder(Path(self.data_dir))

    @property
    def is_new(self) -> bool:
        """Whether the member has no data yet. It looks at the disk."""
        with suppress(OSError, ValueError):  # the start reports a directory that cannot be used
            return not exists(self.member_path)
        return False

    @property
    def wal_path(self) -> Path:
        """Folder of the WAL segments."""
        return layout.wal_folder(Path(self.data_dir), self.wal_dir)

    @property
    def snap_path(self) -> Path:
        """Folder of the snapshots and the database."""
        return self.member_path / "snap"

    @property
    def database_path(self) -> Path:
        """The LMDB file. Its lock file is beside it."""
        return self.snap_path / layout.DATABASE_FILE

    @property
    def has_maintenance(self) -> bool:
        """Whether a flag asks for a task of automatic maintenance."""
        for_space = self.auto_defrag or self.auto_compaction_near_quota
        return for_space or self.auto_promote_learners or self.leader_priority > 0 or self.manages_membership

    @property
    def manages_membership(self) -> bool:
        """Whether the member admits others, and joins anew after it was removed automatically."""
        return self.auto_join or self.auto_repair or self.auto_remove_after > 0

    @property
    def stays_learner(self) -> bool:
        """Whether the operator has explicitly set ``--auto-promote-learners=false``."""
        return self.is_given("auto-promote-learners") and not self.auto_promote_learners

    @property
    def election_ticks(self) -> int:
        """The election timeout in ticks. A tick is one heartbeat interval."""
        return self.election_timeout_ms // self.heartbeat_interval_ms

    @property
    def quota_bytes(self) -> int:
        """The quota of the database in bytes. 0 means no limit (``--quota-backend-bytes`` below zero)."""
        if self.quota_backend_bytes < 0:
            return 0
        return self.quota_backend_bytes or DEFAULT_QUOTA_BYTES

    @property
    def client_ports(self) -> tuple[Url, ...]:
        """All URLs that serve clients."""
        return (*self.listen_client_urls, *self.listen_client_http_urls)

    @property
    def features(self) -> FeatureGates:
        return FeatureGates(self.feature_gates)

    @property
    def request_timeout(self) -> Duration:
        """How long a proposal may wait for queue, disk and an election (etcd ``ServerConfig.ReqTimeout``)."""
        ticks_ms = self.election_ticks * self.heartbeat_interval_ms
        return Duration(5 * SECOND + 2 * ticks_ms * 1_000_000)

    def compaction_retention(self) -> int:
        """Return ``--auto-compaction-retention`` in revisions or nanoseconds. Raises ConfigError."""
        text = self.auto_compaction_retention or "0"
        if text.lstrip("+").isdecimal() and int(text) <= MAX_INT64:
            retention = int(text) if self.auto_compaction_mode == "revision" else int(text) * HOUR
        else:
            try:
                retention = parse_duration(text)
            except ValueError as error:
                raise ConfigError(f"error parsing CompactionRetention: {error}") from None
        if retention and not self.auto_compaction_mode:
            raise ConfigError("--auto-compaction-mode is undefined")
        if not 0 <= retention <= MAX_INT64:
            raise ConfigError(f"--auto-compaction-retention={text} is out of range")
        return retention

    def open_log(self) -> Logger:
        """Return the logger that the ``--log-*`` flags describe. Raises ConfigError, FlagError or OSError."""
        level, form, rotation = self.log_settings()
        try:
            return Logger(open_outputs(self.log_outputs, rotation), level=level, format=form)
        except ValueError as error:
            raise ConfigError(str(error)) from None

    def log_settings(self) -> tuple[int, str, RotationConfig | None]:
        """Return the log's level, format and rotation, and open nothing. Raises ConfigError or FlagError."""
        logger = self.values["logger"]
        if logger not in ("zap", "capnslog"):
            raise ConfigError(f"unknown logger option {quote(str(logger))}")
        try:
            level = parse_level(self.log_level)
        except ValueError as error:  # etcd panics here, with exit code 2
            raise FlagError(str(error)) from None
        try:
            form = parse_format(self.log_format)
            is_rotated = self.enable_log_rotation
            rotation = RotationConfig.parse(self.log_rotation_config_json) if is_rotated else None
            check_outputs(self.log_outputs, rotated=is_rotated)
        except ValueError as error:
            raise ConfigError(str(error)) from None
        return level, form, rotation

    @property
    def client_tls(self) -> TlsInfo:
        return TlsInfo(
            cert_file=self.cert_file,
            key_file=self.key_file,
            client_cert_file=self.client_cert_file,
            client_key_file=self.client_key_file,
            trusted_ca_file=self.trusted_ca_file,
            client_cert_auth=self.client_cert_auth,
            crl_file=self.client_crl_file,
            allowed_cns=self.client_cert_allowed_cn,
            allowed_hostnames=self.client_cert_allowed_hostname,
            skip_client_san_verify=self.client_skip_client_san_verification,
            cipher_suites=self.cipher_suites,
            min_version=self.tls_min_version,
            max_version=self.tls_max_version,
        )

    @property
    def peer_tls(self) -> TlsInfo:
        """The TLS options of the peer port, and of connections to other members."""
        return TlsInfo(
            cert_file=self.peer_cert_file,
            key_file=self.peer_key_file,
            client_cert_file=self.peer_client_cert_file,
            client_key_file=self.peer_client_key_file,
            trusted_ca_file=self.peer_trusted_ca_file,
            client_cert_auth=self.peer_client_cert_auth,
            crl_file=self.peer_crl_file,
            allowed_cns=self.peer_cert_allowed_cn,
            allowed_hostnames=self.peer_cert_allowed_hostname,
            skip_client_san_verify=self.peer_skip_client_san_verification,
            cipher_suites=self.cipher_suites,
            min_version=self.tls_min_version,
            max_version=self.tls_max_version,
        )

    def validate(self) -> None:
        """Check the values against each other, with etcd's order and texts. Raises ConfigError, FlagError."""
        try:
            check_bind_urls((*self.listen_peer_urls, *self.client_ports, *self.listen_metrics_urls))
        except ValueError as error:
            raise ConfigError(str(error)) from None
        _check_advertised("--initial-advertise-peer-urls", self.advertise_peer_urls)
        _check_advertised("--advertise-client-urls", self.advertise_client_urls)
        self._validate_cluster()
        self._validate_paths()
        self._validate_timing()
        self._validate_self_repair()
        if self.scrub_interval < 0:
            raise ConfigError("--scrub-interval must be a positive duration, or 0 for never")
        if 0 < self.memory_budget_bytes < MIN_MEMORY_BUDGET_BYTES:
            raise ConfigError(f"--memory-budget-bytes must be 0, or at least {MIN_MEMORY_BUDGET_BYTES}")
        if self.listen_client_urls and not self.advertise_client_urls:
            raise ConfigError(UNSET_ADVERTISE_CLIENT_URLS)
        if self.auto_compaction_mode not in ("", "periodic", "revision"):
            raise ConfigError(f"unknown auto-compaction-mode {quote(self.auto_compaction_mode)}")
        self.compaction_retention()
        try:
            check_versions(self.tls_min_version, self.tls_max_version, self.cipher_suites)
        except TlsError as error:
            raise ConfigError(str(error)) from None
        if self.enable_distributed_tracing and not 0 <= self.distributed_tracing_sampling_rate <= MILLION:
            limit = "positive" if self.distributed_tracing_sampling_rate < 0 else f"less than {MILLION}"
            raise ConfigError(
                f"distributed tracing configurition is not valid: (tracing sampling rate must be {limit})"
            )
        for name, reason in UNSUPPORTED.items():
            if self.values[name] != FLAGS[name].default_value:
                raise FlagError(f"--{name} cannot be used: {reason}")

    def _validate_paths(self) -> None:
        """Refuse unexpanded variables where data would go, and file names that the locale cannot encode."""
        for name, value in {**self.values, "data-dir": self.data_dir}.items():
            if not name.endswith(("-dir", "-file", "-log", "log-outputs", "archive-url")):
                continue
            variable = re.search(r"\$\{\w+[^}]*\}", str(value))
            # An existing member has its data under the literal name, so a correction would start it empty.
            if variable and name in ("data-dir", "wal-dir", "archive-url") and self.is_new:
                raise ConfigError(
                    f"--{name} contains {variable[0]}, which nothing has expanded; write its value instead"
                )
            if isinstance(value, str) and name != "archive-url":
                try:
                    os.fsencode(value)
                except UnicodeEncodeError as error:
                    raise ConfigError(
                        f"--{name} {quote(value)} cannot be a file name in the locale's encoding,"
                        f" {error.encoding}; use a UTF-8 locale"
                    ) from None

    def _validate_cluster(self) -> None:
        if self.initial_cluster_state not in ("new", "existing"):
            raise ConfigError(f"unexpected clusterState {quote(self.initial_cluster_state)}")
        ways = (self.initial_cluster, self.discovery, self.discovery_srv, self.discovery_endpoints)
        if sum(1 for way in ways if way) > 1:
            raise ConfigError(CONFLICTING_BOOTSTRAP)
        if self.discovery_proxy and any(self.values[name] for name in _V3_DISCOVERY):
            raise ConfigError(
                "both v2 discovery settings (discovery, discovery-proxy) and v3 discovery settings"
                f" ({', '.join(_V3_DISCOVERY)}) are set"
            )
        if bool(self.discovery_token) != bool(self.discovery_endpoints):
            raise ConfigError("both --discovery-token and --discovery-endpoints must be set")
        if self.discovery_service_ttl < SECOND:
            raise ConfigError(f"--discovery-service-ttl must be at least 1s ({self.discovery_service_ttl})")

    def _validate_timing(self) -> None:
        heartbeat, election = self.heartbeat_interval_ms, self.election_timeout_ms
        if not heartbeat:
            raise ConfigError("--heartbeat-interval must be >0 (set to 0ms)")
        if not election:
            raise ConfigError("--election-timeout must be >0 (set to 0ms)")
        if 5 * heartbeat > election:
            raise ConfigError(
                f"--election-timeout[{election}ms] should be at least as 5 times as"
                f" --heartbeat-interval[{heartbeat}ms]"
            )
        if election > MAX_ELECTION_MS:
            raise ConfigError(
                f"--election-timeout[{election}ms] is too long,"
                f" and should be set less than {MAX_ELECTION_MS}ms"
            )

    def _validate_self_repair(self) -> None:
        flag = "--auto-repair" if self.auto_repair else "--auto-join"
        if (self.auto_join or self.auto_repair) and not self.initial_cluster:
            raise ConfigError(
                f"{flag} finds its peers in --initial-cluster, and cannot be used with discovery"
            )
        if self.manages_membership and self.max_learners < 1:
            raise ConfigError("members join as learners, so --max-learners must be at least 1")
        least_ms = MIN_ELECTIONS_BEFORE_REMOVAL * self.election_timeout_ms
        if self.auto_remove_after and self.auto_remove_after.seconds * 1000 < least_ms:
            raise ConfigError(
                f"--auto-remove-after must be 0, or at least two election timeouts ({least_ms}ms)"
            )

    def without_effect(self) -> dict[str, str]:
        """Return the flags and feature gates that were set but have no effect, each with the reason."""
        flags = {
            name: reason
            for name, reason in NO_EFFECT.items()
            if self.is_given(name) and self.values[name] != FLAGS[name].default_value
        }
        gates = self.features.changed()
        return flags | {
            f"feature-gates={setting(name, is_on=self.features.is_enabled(name))}": reason
            for name, reason in GATES_WITHOUT_EFFECT.items()
            if name in gates
        }

    def initial_members(self) -> dict[str, tuple[Url, ...]]:
        """Return the members in ``--initial-cluster``, by name. Raises ConfigError."""
        try:
            return parse_cluster(self.initial_cluster)
        except ValueError as error:
            problem = member_name_problem(self.name) or error
            raise ConfigError(f"error setting up initial cluster: {problem}") from None

    def verify_bootstrap(self) -> None:
        """Check the settings for bootstrapping a new cluster. Raises ConfigError with etcd's text."""
        members = self._members_with_local()
        self._advertised_as_configured(members[self.name])
        self._without_duplicates(members)

    def verify_join_existing(self) -> None:
        """Check the settings for joining an existing cluster. Raises ConfigError.

        The cluster already knows this member's peer URLs, so they are not compared with the flags.
        """
        self._without_duplicates(self._members_with_local())

    def _members_with_local(self) -> dict[str, tuple[Url, ...]]:
        members = self.initial_members()
        if self.name not in members:
            raise ConfigError(
                member_name_problem(self.name)
                or f"couldn't find local name {quote(self.name)} in the initial cluster configuration"
            )
        return members

    def _without_duplicates(self, members: dict[str, tuple[Url, ...]]) -> None:
        urls = [url for part in members.values() for url in part]
        if len(set(urls)) != len(urls):
            raise ConfigError(f"initial cluster {format_cluster(members)} has duplicate url")

    def _advertised_as_configured(self, configured: tuple[Url, ...]) -> None:
        advertised = self.advertise_peer_urls
        missing = [f"{self.name}={url}" for url in dict.fromkeys(configured) if url not in advertised]
        if missing:
            listed = ",".join(sorted(str(url) for url in advertised))
            raise ConfigError(
                f"--initial-cluster has {','.join(missing)} but missing from"
                f" --initial-advertise-peer-urls={listed}"
            )
        missing = [str(url) for url in advertised if url not in configured]
        if missing:
            raise ConfigError(
                f"--initial-advertise-peer-urls has {','.join(missing)} but missing from"
                f" --initial-cluster={format_cluster({self.name: advertised})}"
            )


def _check_advertised(flag: str, urls: Sequence[Url]) -> None:
    """Refuse a URL without a host, which no client could connect to."""
    for url in urls:
        if not url.is_unix and not url.host:
            listed = quote(",".join(map(str, urls)))
            raise ConfigError(f'{flag} {listed} must be "host:port" (unexpected empty host ({url}))')
