"""Downgrades of the cluster to the release before: validates, enables and cancels them.

While a downgrade is enabled, the leader lowers the cluster version to the target (``cluster_version.py``).
Then members of the older release may join, and members can be replaced by it one by one. The permission is
recorded in the log. It ends when all members run the older release, or when it is cancelled. Source: etcd
``server/etcdserver/version/manager.go`` and ``monitor.go``, ``v3_server.go`` (Downgrade).
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import final

from kvorum import errors
from kvorum.cluster.membership import Cluster
from kvorum.proto.membership_pb2 import DowngradeInfoSetRequest
from kvorum.runtime.callbacks import settle
from kvorum.server.proposals import Propose
from kvorum.server.versions.cluster_version import OLDEST_TARGET, Version, parse_version
from kvorum.state import request_numbers
from kvorum.state.apply.applier import Result


@final
@dataclass(eq=False)
class Downgrade:
    """Validates, enables and cancels a downgrade. Each call returns the cluster version (``major.minor``)."""

    _cluster: Cluster
    _propose: Propose
    _linearizable_read: Callable[..., Awaitable[None]]

    async def validate(self, target: str) -> str:
        """Check that the cluster can be downgraded to the release ``target``.

        ``target`` is ``major.minor``, with or without a patch number.

        Raises:
            EtcdError: ERR_WRONG_DOWNGRADE_VERSION_FORMAT, ERR_CLUSTER_VERSION_UNAVAILABLE,
                ERR_INVALID_DOWNGRADE_TARGET_VERSION, ERR_DOWNGRADE_IN_PROCESS; or the errors of a
                linearizable read.
        """
        wanted = cluster_version(target)
        await self._linearizable_read()
        version = self._cluster.version
        if version is None:
            raise errors.ERR_CLUSTER_VERSION_UNAVAILABLE
        if wanted != parse_version(version).previous or wanted < OLDEST_TARGET:
            raise errors.ERR_INVALID_DOWNGRADE_TARGET_VERSION
        if self._cluster.downgrade_target is not None:
            raise errors.ERR_DOWNGRADE_IN_PROCESS
        return _short(version)

    async def enable(self, target: str) -> str:
        """Allow the downgrade. Raises EtcdError as ``validate`` does, or the error of a refused proposal."""
        await self.validate(target)
        return await self._set(DowngradeInfoSetRequest(enabled=True, ver=str(cluster_version(target))))

    async def cancel(self) -> str:
        """Cancel the downgrade, if there is one. Raises EtcdError as ``enable``."""
        await self._linearizable_read()
        if self._cluster.downgrade_target is None:
            return _short(self._cluster.version or "")
        return await self._set(DowngradeInfoSetRequest())

    async def _set(self, request: DowngradeInfoSetRequest) -> str:
        applied: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
        self._propose(
            request_numbers.DOWNGRADE_INFO_SET, request.SerializeToString(), partial(settle, applied)
        )
        error = (await applied).error
        if error is not None:
            raise error
        return _short(self._cluster.version or "")


def cluster_version(text: str) -> Version:
    """Return the cluster version of a release. Raises EtcdError: ERR_WRONG_DOWNGRADE_VERSION_FORMAT."""
    for candidate in (text, f"{text}.0"):
        with suppress(ValueError):
            return parse_version(candidate).of_cluster
    raise errors.ERR_WRONG_DOWNGRADE_VERSION_FORMAT


def _short(version: str) -> str:
    return version.rpartition(".")[0]
