"""A member's advertised peer URLs: their check against ``--initial-cluster``, and its local address.

Both flags may name the same address differently, so URLs that differ are resolved first. A name that doesn't
resolve is retried for a while, because its DNS record may be created together with the member. Equal URLs are
not resolved. etcd resolves these, too, and doesn't start without an answer. Source: etcd
``server/config/config.go`` (advertiseMatchesCluster), ``pkg/netutil``.
"""

import asyncio
import ipaddress
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from kvorum.base.golang import quote
from kvorum.base.host_port import join_host_port
from kvorum.base.urls import Url, is_ip_address
from kvorum.config.settings import Config, ConfigError
from kvorum.net import host_names
from kvorum.telemetry.logging import Logger

RESOLVE_ADVERTISED_SECONDS: Final = 30.0
"""How long a member waits for the names in its own peer URLs (etcd: ``advertiseMatchesCluster``)."""
RESOLVE_RETRY_SECONDS: Final = 1.0
"""Pause between two attempts (etcd ``pkg/netutil``: ``retryInterval``)."""


class _DifferentError(Exception):
    """The URLs don't match. The text is etcd's."""


async def match_initial_cluster(config: Config, log: Logger) -> Config:
    """Return the configuration with this member's peer URLs as the initial cluster spells them.

    Raises:
        ConfigError: the URLs differ, or a name doesn't resolve.
    """
    configured = config.initial_members().get(config.name)
    if configured is None or sorted(map(str, configured)) == sorted(map(str, config.advertise_peer_urls)):
        return config  # Config.verify_bootstrap reports other mistakes
    try:
        await _compare(config.advertise_peer_urls, configured, log)
    except _DifferentError as different:
        try:
            config.verify_bootstrap()
        except ConfigError as error:
            text = str(error)
            raise ConfigError(
                f"{text} ({different})" if text.startswith("--initial-cluster") else text
            ) from None
        raise
    return replace(config, advertise_peer_urls=configured)


async def _compare(advertised: Sequence[Url], configured: Sequence[Url], log: Logger) -> None:
    ours, theirs = (sorted(urls, key=str) for urls in (advertised, configured))
    if len(ours) != len(theirs):
        raise _DifferentError(f"len({_listed(ours)}) != len({_listed(theirs)})")
    end = asyncio.get_running_loop().time() + RESOLVE_ADVERTISED_SECONDS
    found = [[await _resolved(url, end, log) for url in urls] for urls in (ours, theirs)]
    for at, (one, other) in enumerate(zip(sorted(found[0]), sorted(found[1]), strict=True)):
        if one != other:
            raise _DifferentError(
                f"{quote(one)}(resolved from {quote(str(ours[at]))}) !="
                f" {quote(other)}(resolved from {quote(str(theirs[at]))})"
            )


def _listed(urls: Sequence[Url]) -> str:
    return f"[{' '.join(quote(str(url)) for url in urls)}]"


async def _resolved(url: Url, end: float, log: Logger) -> str:
    """Return a URL with an address instead of its host's name, except for ``localhost`` and Unix sockets."""
    if url.is_unix or url.host == "localhost" or is_ip_address(url.host):
        return str(url)
    loop = asyncio.get_running_loop()
    while True:
        try:
            host, port = (await host_names.addresses(url.host, int(url.port)))[0][4][:2]
        except (OSError, ValueError) as error:
            log.warn(
                "failed to resolve URL Host",
                {"url": str(url), "host": url.address, "retry-interval": "1s"},
                error=error,
            )
            if loop.time() + RESOLVE_RETRY_SECONDS > end:
                raise _DifferentError(
                    f"failed to resolve {quote(str(url))} (lookup {url.host}: no such host)"
                ) from None
            await asyncio.sleep(RESOLVE_RETRY_SECONDS)
        else:
            found = Url(url.scheme, join_host_port(host, port))
            log.info("resolved URL Host", url=str(url), host=url.address, resolved_addr=found.address)
            return str(found)


def choose_local_address(config: Config, log: Logger) -> str:
    """Return the first IP address among the advertised peer URLs that other machines can reach.

    Returns an empty string without the feature gate ``SetMemberLocalAddr`` or such an address. Connections to
    other members then come from the address that the kernel prefers, and a member with a certificate for
    another one is refused. Source of behaviour: etcd ``embed.Config.InferLocalAddr``.
    """
    if not config.features.is_enabled("SetMemberLocalAddr"):
        return ""
    urls = {"advertise-peer-urls": [str(url) for url in config.advertise_peer_urls]}
    log.info("searching for a suitable member local address in AdvertisePeerURLs", urls)
    for url in config.advertise_peer_urls:
        try:
            address = ipaddress.ip_address("" if url.is_unix else url.host)
        except ValueError:
            continue  # a name
        if not address.is_loopback and not address.is_unspecified:
            log.info("setting member local address", {"LocalAddr": str(address)})
            return str(address)
    log.warn("unable to set a member local address due to lack of suitable local addresses", urls)
    return ""
