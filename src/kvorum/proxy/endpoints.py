"""The endpoints of the gateway and the v3 proxy, from ``--endpoints`` or from a domain's SRV records.

Endpoints from records are used only if they have TLS and a valid certificate. ``--insecure-discovery``
accepts all of them. Source of behaviour: etcd ``server/etcdmain/util.go``, ``client/pkg/transport/tls.go``
(ValidateSecureEndpoints).
"""

import asyncio
import os
from collections.abc import Mapping
from contextlib import closing
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from kvorum.base.host_port import split_host_port
from kvorum.config.flags import Value
from kvorum.net.tls.dial import ClientTls
from kvorum.net.tls.info import TlsError, TlsInfo
from kvorum.telemetry.logging import Logger
lazy from kvorum.cluster.discovery.srv import LookupFailedError, Resolver, client_targets

_DIAL_SECONDS: Final = 5.0


class EndpointError(Exception):
    """There are no endpoints, or one is invalid. The user gets one line, and the exit code is 1."""


class DiscoveredEndpoint(NamedTuple):
    url: str
    priority: int = 0
    weight: int = 0


async def find_endpoints(values: Mapping[str, Value], ca_file: str, log: Logger) -> list[DiscoveredEndpoint]:
    """Return the endpoints in the SRV records of ``--discovery-srv``, or else those of ``--endpoints``.

    Raises:
        EndpointError: No endpoint was found, the DNS lookup failed, or the CA file cannot be used.
    """
    found = await _discover(values, ca_file, log) if values["discovery-srv"] else []
    given = values["endpoints"]
    assert isinstance(given, tuple)
    found = found or [DiscoveredEndpoint(str(url)) for url in given if url]
    if not found:
        raise EndpointError("no endpoints found")
    return found


async def _discover(values: Mapping[str, Value], ca_file: str, log: Logger) -> list[DiscoveredEndpoint]:
    domain = str(values["discovery-srv"])
    try:
        targets = await client_targets(Resolver(os.environ), domain, str(values["discovery-srv-name"]))
    except LookupFailedError as error:
        raise EndpointError(str(error)) from None
    found = [DiscoveredEndpoint(url, target.priority, target.weight) for url, target in targets]
    about = {"srv-server": domain, "endpoints": [one.url for one in found]}
    log.info("discovered cluster from SRV", about)
    if values["insecure-discovery"]:
        return found
    log.info("validating discovered SRV endpoints", about)
    try:
        tls = ClientTls.load(TlsInfo(trusted_ca_file=ca_file), log)
    except TlsError as error:
        raise EndpointError(str(error)) from None
    problems = [await _tls_problem(one.url, domain, tls) for one in found]
    valid = [one for one, problem in zip(found, problems, strict=True) if not problem]
    about["endpoints"] = [one.url for one in valid]
    if any(problems):
        log.warn("failed to validate discovered endpoints", about, error=",".join(filter(None, problems)))
    else:
        log.info("using validated discovered SRV endpoints", about)
    return valid


async def _tls_problem(url: str, domain: str, tls: ClientTls) -> str:
    """Return why an endpoint has no valid certificate for the domain, or an empty string."""
    if not url.startswith("https://"):
        return f'"{url}" is insecure'
    host, port = host_and_port(url)
    try:
        async with asyncio.timeout(_DIAL_SECONDS):
            handshake = await tls.new_handshake(domain, f"{host}:{port}")
            transport, _ = await asyncio.get_running_loop().create_connection(lambda: handshake, host, port)
            with closing(transport):
                await handshake.secured(asyncio.Protocol())
    except (OSError, TlsError, ValueError) as error:
        return f"{host}:{port}: {error}"
    return ""


def host_and_port(endpoint: str) -> tuple[str, int]:
    """Split ``host:port``, with or without a scheme. Raises EndpointError."""
    if "://" in endpoint:
        endpoint = urlsplit(endpoint).netloc or endpoint
    try:
        host, port = split_host_port(endpoint)
        return host.removesuffix("."), int(port)
    except ValueError:
        raise EndpointError(f'error parsing endpoint "{endpoint}"') from None
