"""The ports that the kernel chose for listeners on port 0, as the member advertises them.

So ``--listen-client-urls http://127.0.0.1:0`` finds a free port, and ``member list`` shows it. etcd
advertises port 0 itself, where no client can connect.
"""

from collections.abc import Sequence
from dataclasses import replace

from kvorum.base.urls import Url, format_cluster, join_host_port
from kvorum.config.settings import Config


def advertise_bound_ports(config: Config, peers: Sequence[Url], clients: Sequence[Url]) -> Config:
    """Return the configuration with real ports in place of 0.

    Args:
        config: The configuration.
        peers: The bound URLs of ``--listen-peer-urls``, in the same order.
        clients: Those of ``--listen-client-urls``.

    Raises:
        ConfigError: ``--initial-cluster`` is malformed.
    """
    for_peers = _with_ports(config.advertise_peer_urls, config.listen_peer_urls, peers)
    for_clients = _with_ports(config.advertise_client_urls, config.listen_client_urls, clients)
    if for_peers != config.advertise_peer_urls and config.initial_cluster:
        members = config.initial_members()
        if config.name in members:
            members[config.name] = _with_ports(members[config.name], config.listen_peer_urls, peers)
            config = replace(config, initial_cluster=format_cluster(members))
    return replace(config, advertise_peer_urls=for_peers, advertise_client_urls=for_clients)


def _with_ports(urls: Sequence[Url], listening: Sequence[Url], bound: Sequence[Url]) -> tuple[Url, ...]:
    """Replace the first port 0 by the first port that was chosen, the second by the second, and so on."""
    chosen = [found.port for url, found in zip(listening, bound, strict=False) if url.port == "0"]
    return tuple(
        Url(url.scheme, join_host_port(url.host, chosen.pop(0))) if url.port == "0" and chosen else url
        for url in urls
    )
