"""The part of a member that exists before its files are open."""

from typing import Final, final

from kvorum import ETCD_VERSION, __version__
from kvorum.api.ports import Ports, advertise_bound_ports
from kvorum.base.duration import MILLISECOND, Duration
from kvorum.config.settings import Config
from kvorum.member.security import Security
from kvorum.member.start.advertised_urls import choose_local_address
from kvorum.member.tokens import Tokens
from kvorum.runtime.services import Services
from kvorum.runtime.system.build import COMMIT
from kvorum.storage.wal import segments
from kvorum.telemetry.logging import Logger
lazy from kvorum.member.process.mlock import lock_memory


@final
class StartingMember:
    """Reads the files that the flags name, and binds the ports. ``services`` closes all, also on failure."""

    def __init__(self, config: Config, log: Logger, services: Services, ports: Ports) -> None:
        self.log: Final = log
        self.services: Final = services
        self.ports: Final = ports
        if config.memory_mlock:
            lock_memory()
        self.security: Final = Security(config, log)
        services.add("listeners", stop=ports.close)
        ports.bind(self.security.clients, self.security.peers, self.security.scrapers)
        self.config: Final = advertise_bound_ports(config, ports.peer_urls, ports.client_urls)
        self._log_startup_config(self.config)
        self.local_host: Final = choose_local_address(self.config, log)
        self.tokens: Final = Tokens(config.auth_token, log)

    def _log_startup_config(self, config: Config) -> None:
        self.log.info(
            "starting an etcd server",
            {
                "etcd-version": ETCD_VERSION,
                "kvorum-version": __version__,
                "git-sha": COMMIT,
                "member-initialized": segments.exists(str(config.wal_path)),
                "name": config.name,
                "data-dir": config.data_dir,
                "wal-dir": config.wal_dir,
                "member-dir": str(config.member_path),
                "force-new-cluster": config.force_new_cluster,
                "heartbeat-interval": str(Duration(config.heartbeat_interval_ms * MILLISECOND)),
                "election-timeout": str(
                    Duration(config.election_ticks * config.heartbeat_interval_ms * MILLISECOND)
                ),
                "snapshot-count": config.snapshot_count,
                "max-wals": config.max_wals,
                "max-snapshots": config.max_snapshots,
                "snapshot-catchup-entries": config.snapshot_catchup_entries,
                "initial-advertise-peer-urls": [str(url) for url in config.advertise_peer_urls],
                "advertise-client-urls": [str(url) for url in config.advertise_client_urls],
                "listen-client-urls": [str(url) for url in config.listen_client_urls],
                "listen-metrics-urls": [str(url) for url in config.listen_metrics_urls],
                "cors": list(config.cors),
                "host-whitelist": list(config.host_whitelist),
                "initial-cluster": config.initial_cluster,
                "initial-cluster-state": config.initial_cluster_state,
                "initial-cluster-token": config.initial_cluster_token,
                "quota-size-bytes": config.quota_bytes,
                "max-request-bytes": config.max_request_bytes,
                "memory-budget-bytes": self.ports.grpc.memory.total,
                "pre-vote": config.pre_vote,
                "feature-gates": str(config.features),
                "corrupt-check-time-interval": str(config.corrupt_check_time),
                "compact-check-time-interval": str(config.compact_hash_check_time),
                "auto-compaction-mode": config.auto_compaction_mode,
                "auto-compaction-retention": str(Duration(config.compaction_retention())),
                "v2-deprecation": "write-only",
            },
        )
        if config.unsafe_no_fsync:
            self.log.warn(
                "fsync is off: a crash of the machine loses acknowledged writes", flag="unsafe-no-fsync"
            )
