"""The cluster that the v2 proxy serves, stored in ``<data-dir>/proxy/cluster``.

The file is etcd's: ``{"PeerURLs":[...]}``. The proxy rewrites it whenever a member returns the list of
members. So the proxy finds its cluster even after all of the first members are gone. Source of behaviour:
etcd ``server/etcdmain/etcd.go`` (startProxy), ``etcdserver/cluster_util.go`` (GetClusterFromRemotePeers).
"""

import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, final

from kvorum.base import limits
from kvorum.base.urls import parse_cluster
from kvorum.cluster.discovery import resolve_cluster
from kvorum.config.settings import Config, ConfigError
from kvorum.net.http1.client import HttpClient
from kvorum.runtime.system.file_sync import sync_file, sync_name
from kvorum.runtime.system.regular_files import read_file
from kvorum.telemetry.logging import Logger
lazy from kvorum.cluster.discovery import dns_bootstrap

DIRECTORY: Final = "proxy"
"""Below the data directory. If it exists, the process starts as a proxy again."""


@final
class ClusterFile:
    """The file with the peer URLs. etcd's proxy can read it."""

    def __init__(self, data_dir: Path) -> None:
        self.path: Final = data_dir / DIRECTORY / "cluster"

    def read(self) -> list[str] | None:
        """Return the peer URLs, or None if there is no file.

        Raises:
            ConfigError: The file is not a cluster file.
            OSError: The file cannot be read.
        """
        try:
            text = read_file(str(self.path))
        except FileNotFoundError:
            return None
        try:
            urls = json.loads(text)["PeerURLs"]
            return [str(url) for url in urls or ()]
        except (ValueError, KeyError, TypeError) as error:
            raise ConfigError(f"{self.path}: not a cluster file: {error}") from None

    def write(self, urls: Sequence[str]) -> None:
        """Replace the file durably. Raises OSError."""
        text = json.dumps({"PeerURLs": list(urls)}, separators=(",", ":"))
        beside = self.path.with_name("cluster.bak")
        with open(os.open(beside, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
            file.write(text)
            file.flush()
            sync_file(file.fileno())
        os.replace(beside, self.path)
        sync_name(self.path)


async def find_peers(config: Config, file: ClusterFile, log: Logger) -> list[str]:
    """Return the first peer URLs: from the file, or else from the flags or discovery.

    Raises:
        ConfigError: Neither names a cluster.
        DiscoveryError: ``--discovery`` finds no cluster.
        OSError: The file cannot be read.
    """
    if (remembered := file.read()) is not None:
        about = {"cluster-file": str(file.path)}
        for flag, what in (("discovery", "discovery token"), ("discovery-srv", "DNS SRV discovery")):
            if config.value(flag):
                text = (
                    f"{what} ignored since the proxy has already been initialized; valid cluster file found"
                )
                log.warn(text, about)
        log.info("proxy using peer URLS from cluster file", {"peer-urls": remembered, **about})
        return remembered
    if config.value("discovery"):
        cluster = await resolve_cluster.fetch_members(config, log)
    elif config.value("discovery-srv"):
        cluster = await dns_bootstrap.fetch_members(config, log)
    else:
        cluster = config.initial_cluster
    try:
        urls = sorted(str(url) for urls in parse_cluster(cluster).values() for url in urls)
    except ValueError as error:
        raise ConfigError(f"error setting up initial cluster: {error}") from None
    log.info("proxy using peer URLS", {"peer-urls": urls})
    return urls


async def fetch_members(client: HttpClient, peer_urls: Sequence[str]) -> tuple[list[str], list[str]] | None:
    """Return the sorted client and peer URLs of all members, from the first member that answers, or None."""
    for url in peer_urls:
        try:
            answer = await client.get(url, "/members", timeout_seconds=limits.PEER_MEMBERS_SECONDS)
            members: list[dict[str, Any]] = json.loads(answer.body) if answer.status == 200 else []
            clients = sorted(str(one) for member in members for one in member.get("clientURLs") or ())
            peers = sorted(str(one) for member in members for one in member.get("peerURLs") or ())
        except OSError, ValueError, AttributeError, TypeError, RecursionError:
            continue
        if peers:
            return clients, peers
    return None
