"""Builds ``--initial-cluster`` from SRV records, with and without TLS.

Source of behaviour: etcd ``embed.Config.GetDNSClusterNames``.
"""

import os
from collections.abc import Mapping
from dataclasses import replace

from kvorum.base.golang import quote
from kvorum.base.urls import parse_cluster
from kvorum.cluster.discovery.srv import DnsCluster, LookupFailedError, MemberLookup, Resolver, service_name
from kvorum.config.settings import Config, ConfigError
from kvorum.telemetry.logging import Logger


async def fetch_members(config: Config, log: Logger, environment: Mapping[str, str] = os.environ) -> str:
    """Return the members in the SRV records, whether this member is among them or not.

    Raises:
        ConfigError: There are no usable records.
    """
    return ",".join((await _look_up(config, log, environment)).nodes)


async def prepare_initial_cluster(config: Config, log: Logger, environment: Mapping[str, str]) -> Config:
    """Return the configuration with the members in the SRV records. This member must be among them.

    For a repeated lookup, ``initial_cluster`` is the last result. No failure of DNS takes a member from it.

    Raises:
        ConfigError: There are no such records.
    """
    found = await _look_up(config, log, environment)
    cluster = ",".join(found.nodes)
    if config.name not in parse_cluster(cluster):
        problem = f"cannot find local etcd member {quote(config.name)} in SRV records"
        raise ConfigError(f"error setting up initial cluster: {problem}")
    # The records may use another name for this member's address. All members have to use that name.
    advertised = tuple(sorted((found.local.get(url, url) for url in config.advertise_peer_urls), key=str))
    return replace(config, initial_cluster=cluster, advertise_peer_urls=advertised)


async def _look_up(config: Config, log: Logger, environment: Mapping[str, str]) -> DnsCluster:
    """Look up the records of both kinds. Raises ConfigError if there are none."""
    advertised = [str(url) for url in config.advertise_peer_urls]
    found, problems = DnsCluster(), []
    try:
        names = Resolver(environment)
    except LookupFailedError as error:
        raise ConfigError(f"error setting up initial cluster: {error}") from None
    known = (
        [url for urls in config.initial_members().values() for url in urls] if config.initial_cluster else []
    )
    lookup = MemberLookup(names, config.discovery_srv, config.name, config.advertise_peer_urls, known)
    for scheme in ("https", "http"):
        service = service_name("etcd-server", config.discovery_srv_name, scheme)
        nodes: list[str] = []
        problem: LookupFailedError | None = None
        try:
            part = await lookup.look(service, scheme)
        except LookupFailedError as error:
            if any(url.scheme == scheme for url in known):
                raise ConfigError(str(error)) from None
            problem = error
            problems.append(str(error))
        else:
            nodes = part.nodes
            found.nodes.extend(nodes)
            found.local.update(part.local)
        log.info(
            f"get cluster for {service.removesuffix('-' + config.discovery_srv_name)} SRV",
            {
                "service-scheme": scheme,
                "service-name": service,
                "server-name": config.name,
                "discovery-srv": config.discovery_srv,
                "advertise-peer-urls": advertised,
                "found-cluster": nodes,
            },
            **({"error": problem} if problem is not None else {}),
        )
    if problems:
        log.warn("failed to resolve during SRV discovery", error="; ".join(problems))
    if not found.nodes:
        raise ConfigError(f"error setting up initial cluster: {'; '.join(problems)}")
    for node in found.nodes:
        log.info("got bootstrap from DNS for etcd-server", node=node)
    return found
