"""The endpoints of the gateway and the v3 proxy, from ``--endpoints`` or from a domain's SRV records.

Endpoints from records are used only if they have TLS and a valid certificate. ``--insecure-discovery``
accepts all of them. Source of behaviour: etcd ``server/etcdmain/util.go``, ``client/pkg/transport/tls.go``
(ValidateSecureEndpoints).
"""

import asyncio
import os
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlsplit

from kvorum.base.host_port import split_host_port
from kvorum.net.tls.dial import ClientHandshake, ClientTls
from kvorum.net.tls.info import TlsError, TlsInfo
from kvorum.proxy.load_balancer import GatewayEndpoint
from kvorum.telemetry.logging import Logger
lazy from kvorum.cluster.discovery.srv import LookupFailedError, Resolver, client_targets

_DIAL_SECONDS: Final = 5.0


class EndpointError(Exception):
    """There are no endpoints, or one is invalid. The user gets one line, and the exit code is 1."""


@dataclass(frozen=True)
class SrvDiscovery:
    """The values of ``--discovery-srv`` and its related flags."""

    domain: str
    service_name: str
    insecure: bool
    ca_file: str


@dataclass(frozen=True)
class DiscoveredEndpoint:
    url: str
    priority: int = 0
    weight: int = 0


async def discover(discovery: SrvDiscovery, log: Logger) -> list[DiscoveredEndpoint]:
    """Return the endpoints in the domain's SRV records, or none if no domain is set.

    Raises:
        EndpointError: The DNS lookup failed, or the CA file cannot be used.
    """
    if not discovery.domain:
        return []
    try:
        names = Resolver(os.environ)
        targets = await client_targets(names, discovery.domain, discovery.service_name)
    except LookupFailedError as error:
        raise EndpointError(str(error)) from None
    found = [DiscoveredEndpoint(url, target.priority, target.weight) for url, target in targets]
    about = {"srv-server": discovery.domain, "endpoints": [one.url for one in found]}
    log.info("discovered cluster from SRV", about)
    if discovery.insecure:
        return found
    log.info("validating discovered SRV endpoints", about)
    valid, problems = await _validated(found, discovery, log)
    about["endpoints"] = [one.url for one in valid]
    if problems:
        log.warn("failed to validate discovered endpoints", about, error=",".join(problems))
    else:
        log.info("using validated discovered SRV endpoints", about)
    return valid


async def _validated(
    found: list[DiscoveredEndpoint], discovery: SrvDiscovery, log: Logger
) -> tuple[list[DiscoveredEndpoint], list[str]]:
    """Return the endpoints with a valid certificate for the domain, and the errors of the others."""
    valid, problems = [], []
    try:
        tls = ClientTls.load(TlsInfo(trusted_ca_file=discovery.ca_file), log)
    except TlsError as error:
        raise EndpointError(str(error)) from None
    for one in found:
        if not one.url.startswith("https://"):
            problems.append(f'"{one.url}" is insecure')
            continue
        host, port = host_and_port(one.url)
        try:
            async with asyncio.timeout(_DIAL_SECONDS):
                await _shake_hands(await tls.new_handshake(discovery.domain, f"{host}:{port}"), host, port)
        except (OSError, TlsError, ValueError) as error:
            problems.append(f"{host}:{port}: {error}")
        else:
            valid.append(one)
    return valid, problems


async def _shake_hands(handshake: ClientHandshake, host: str, port: int) -> None:
    transport, _ = await asyncio.get_running_loop().create_connection(lambda: handshake, host, port)
    try:
        await handshake.secured(asyncio.Protocol())
    finally:
        transport.close()


def host_and_port(endpoint: str) -> tuple[str, int]:
    """Split ``host:port``, with or without a scheme. Raises EndpointError."""
    if "://" in endpoint:
        endpoint = urlsplit(endpoint).netloc or endpoint
    try:
        host, port = split_host_port(endpoint)
        return host.removesuffix("."), int(port)
    except ValueError:
        raise EndpointError(f'error parsing endpoint "{endpoint}"') from None


def gateway_endpoints(found: list[DiscoveredEndpoint], endpoints: tuple[str, ...]) -> list[GatewayEndpoint]:
    """Return the discovered endpoints, or else the given ones. Raises EndpointError if there are none."""
    if found:
        return [GatewayEndpoint(*host_and_port(one.url), one.priority, one.weight) for one in found]
    remotes = [GatewayEndpoint(*host_and_port(endpoint)) for endpoint in endpoints if endpoint]
    if not remotes:
        raise EndpointError("no endpoints found")
    return remotes
