"""Finds the members of a new cluster by the way that the flags select.

``prepare_initial_cluster`` runs before the checks of a first start. It resolves SRV records. For discovery by
token, it returns a cluster with this member alone. ``wait_for_members`` runs after those checks, when the
member's ID is known. Both return the configuration with the members in it. Source of behaviour: etcd
``embed.Config.PeerURLsMapAndToken``, ``server.go`` (NewServer).
"""

import os
from collections.abc import Mapping
from dataclasses import replace

from kvorum.base.urls import format_cluster, parse_cluster
from kvorum.config.settings import Config, ConfigError
from kvorum.telemetry.logging import Logger
lazy from kvorum.cluster.discovery import dns_bootstrap, v2, v3


async def prepare_initial_cluster(
    config: Config, log: Logger, environment: Mapping[str, str] = os.environ
) -> Config:
    """Return the configuration with the cluster for the checks of a first start.

    Raises:
        ConfigError: The SRV records do not contain this member.
    """
    if config.discovery or config.discovery_endpoints:
        if config.initial_cluster_state == "existing":
            raise ConfigError("discovery URL should not be set when joining existing initial cluster")
        alone = format_cluster({config.name: config.advertise_peer_urls})
        token = config.discovery or config.discovery_token
        return replace(config, initial_cluster=alone, initial_cluster_token=token)
    if config.discovery_srv:
        return await dns_bootstrap.prepare_initial_cluster(config, log, environment)
    return config


def log_ignored(config: Config, log: Logger) -> None:
    """Log that a member with data ignores the discovery flags."""
    if config.discovery or config.discovery_endpoints:
        log.warn(
            "discovery token is ignored since cluster already initialized; valid logs are found",
            {"wal-dir": str(config.wal_path)},
        )


async def wait_for_members(config: Config, member_id: int, log: Logger) -> Config:
    """Register at the discovery service, if a token is set, and wait for the other members.

    Raises:
        DiscoveryError: The members cannot be found, or the cluster does not accept this one.
        ConfigError: The registered members do not form a valid cluster.
    """
    if config.discovery:
        client = v2.http_client(config.discovery_proxy, log)
        cluster = await v2.V2Discovery(config.discovery, member_id, client, log).join(config.initial_cluster)
    elif config.discovery_endpoints:
        log.info("Bootstrapping cluster using v3 discovery.")
        cluster = await v3.join(config, member_id, log)
    else:
        return config
    members = parse_cluster(cluster)
    urls = [url for part in members.values() for url in part]
    if len(set(urls)) != len(urls):
        raise ConfigError(f"discovery cluster {format_cluster(members)} has duplicate url")
    return replace(config, initial_cluster=cluster)


async def fetch_members(config: Config, log: Logger) -> str:
    """Return the members of the cluster at ``--discovery`` without joining it (for proxies).

    Raises:
        DiscoveryError: The members cannot be found.
    """
    client = v2.http_client(config.discovery_proxy, log)
    return await v2.V2Discovery(config.discovery, 0, client, log).look_up()
