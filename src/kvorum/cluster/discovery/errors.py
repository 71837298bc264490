"""Errors of discovery, with etcd's texts, and the pause after one.

Source: etcd ``v2discovery``, ``v3discovery``, ``errors.go`` and ``etcdmain/etcd.go``.
"""

from collections.abc import Sequence
from typing import Final, final

from kvorum.base.duration import SECOND, Duration
from kvorum.config.settings import Config
from kvorum.runtime.backoff import backoff
from kvorum.telemetry.logging import Logger


def retry_pause(retries: int) -> Duration:
    """Return the pause before another request to a failing service (etcd: ``logAndBackoffForRetry``)."""
    return Duration(int(backoff(retries, 2, 256)) * SECOND)


class DiscoveryError(Exception):
    """The cluster was not found, or does not accept this member."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"failed to join discovery cluster ({reason})")
        self.reason: Final = reason


@final
class SizeNotFoundError(DiscoveryError):
    """The cluster's size is not set, most often because the token is wrong or has expired."""

    def __init__(self) -> None:
        super().__init__("discovery: size key not found")


@final
class BadSizeError(DiscoveryError):
    """The cluster's size is not a valid number."""

    def __init__(self) -> None:
        super().__init__("discovery: size key is bad")


@final
class BadEndpointError(DiscoveryError):
    def __init__(self) -> None:
        super().__init__("discovery: bad discovery endpoint")


@final
class DuplicateIdError(DiscoveryError):
    """This member has registered before."""

    def __init__(self) -> None:
        super().__init__("discovery: found duplicate id")


@final
class DuplicateNameError(DiscoveryError):
    """Two members registered with the same name."""

    def __init__(self) -> None:
        super().__init__("discovery: found duplicate name")


@final
class InvalidUrlError(DiscoveryError):
    def __init__(self, what: str) -> None:
        super().__init__(f"discovery: invalid {what}")


@final
class FullClusterError(DiscoveryError):
    """The cluster was complete before this member registered.

    With ``--discovery-fallback=proxy`` the process then becomes a proxy for ``members``.
    """

    def __init__(self, members: Sequence[str]) -> None:
        super().__init__("discovery: cluster is full")
        self.members: Final = tuple(members)
        """The registered texts, each ``name=peerURL,...``, in the order of registration."""

    @property
    def initial_cluster(self) -> str:
        """The members in the format of ``--initial-cluster``."""
        return ",".join(self.members)


@final
class UnavailableError(Exception):
    """The service did not respond or has no leader. A retry may succeed."""


_NEW_TOKEN = "do not reuse discovery token; generate a new one to bootstrap a cluster"  # noqa: S105 - a text


def log_startup_failure(config: Config, error: DiscoveryError, log: Logger) -> None:
    """Log why the member cannot start, and what the operator can do."""
    token = config.discovery or config.discovery_token
    if not isinstance(error, FullClusterError):
        log.warn("failed to start etcd", error=error)
    if isinstance(error, DuplicateIdError):
        log.warn(
            "member has been registered with discovery service",
            {"name": config.name, "discovery-token": token, "error": error.reason},
        )
        log.warn("but could not find valid cluster configuration", {"data-dir": config.data_dir})
        log.warn("check data dir if previous bootstrap succeeded")
        log.warn("or use a new discovery token if previous bootstrap failed")
    elif isinstance(error, DuplicateNameError):
        log.warn(
            "member with duplicated name has already been registered",
            {"discovery-token": token, "error": error.reason},
        )
        log.warn("cURL the discovery token URL for details")
        log.warn(_NEW_TOKEN)
    else:
        log.warn(
            "failed to bootstrap; discovery token was already used",
            {"discovery-token": token, "error": error},
        )
        log.warn(_NEW_TOKEN)
