"""Discovery through keys on a v3 server: ``--discovery-token`` and ``--discovery-endpoints``.

An operator has stored the number of members in ``/_etcd/registry/<token>/_config/size``. Each member writes
its peer URLs to ``/_etcd/registry/<token>/members/<its own ID>`` and watches until there are enough members.
The first ``size`` of them by create revision are the cluster. Requests to a service that does not respond are
retried without limit.

Unlike etcd, a member reads the keys again after each watch event. Source of behaviour: etcd 3.6
``v3discovery/discovery.go``.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, final

from kvorum.base.golang import MAX_INT64
from kvorum.base.key_range import prefix_end
from kvorum.cluster.discovery.errors import (
    BadSizeError,
    SizeNotFoundError,
    UnavailableError,
    retry_pause,
)
from kvorum.cluster.discovery.registry_client import RegistryClient
from kvorum.cluster.discovery.v2 import Registration, TokenDirectory, cluster_of, first_members
from kvorum.config.settings import Config
from kvorum.proto import rpc_pb2 as pb
from kvorum.telemetry.logging import Logger, hex_id
from kvorum.telemetry.redaction import shown_value

PREFIX: Final = "/_etcd/registry"


async def join(config: Config, member_id: int, log: Logger) -> str:
    """Register this member and wait for the others. Returns the cluster like ``--initial-cluster``.

    Raises:
        DiscoveryError: The members cannot be found, or the cluster does not accept this one.
        ConfigError: The TLS flags are invalid.
    """
    endpoints = shown_value("discovery-endpoints", ",".join(config.discovery_endpoints))
    log_fields = {"discovery-token": config.discovery_token, "discovery-endpoints": endpoints}
    try:
        async with RegistryClient(config) as service:
            discovery = V3Discovery(service, config.discovery_token, member_id, log, log_fields)
            cluster = await discovery.join(config.initial_cluster)
    except Exception as error:
        log.error("discovery failed to join cluster", {**log_fields, "cluster": "", "error": error})
        raise
    log.info("discovery joined cluster successfully", {**log_fields, "cluster": cluster})
    return cluster


@final
class V3Discovery:
    """Joins one member to its cluster. Each instance is used once."""

    def __init__(
        self,
        service: RegistryClient,
        token: str,
        member_id: int,
        log: Logger,
        log_fields: dict[str, str],
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
    ) -> None:
        self._service: Final = service
        self._size_key: Final = f"{PREFIX}/{token}/_config/size"
        self._members: Final = f"{PREFIX}/{token}/members"
        self._self: Final = f"{self._members}/{hex_id(member_id)}"
        self._log: Final = log
        self._log_fields: Final = log_fields
        self._sleep: Final = sleep
        self._retries = 0
        self._logged: Final[set[str]] = set()

    async def join(self, peer_urls: str) -> str:
        """Register ``name=peerURL,...`` and wait for the others. Returns the whole cluster in that format.

        Raises:
            DiscoveryError: There is no valid cluster with this member.
        """
        await self._read_registry()
        await self._register(peer_urls)
        found = await self._read_registry()
        while len(found.members) < found.size:
            counts = {"clusterSize": found.size, "found-peers": len(found.members)}
            self._log.info("waiting for peers from discovery service", {**self._log_fields, **counts})
            has_changed = await self._wait(min(found.index + 1, MAX_INT64))
            before, found = found, await self._read_registry()
            if has_changed and found.members == before.members:
                await self._back_off("waiting for peers")
        counts = {"clusterSize": found.size, "found-peers": len(found.members)}
        self._log.info("found all needed peers from discovery service", {**self._log_fields, **counts})
        return cluster_of([member.value for member in found.members], found.size, "peer URL")

    async def _read_registry(self) -> TokenDirectory:
        """Return the registry's content, with retries until there is a response. Raises DiscoveryError."""
        while True:
            try:
                found = await self._read_members(await self._read_size())
            except UnavailableError:
                await self._back_off("cluster status check")
            else:
                self._retries = 0
                return found

    async def _read_size(self) -> int:
        request = pb.RangeRequest(key=self._size_key.encode())
        try:
            answer = await self._service.call("KV/Range", request, pb.RangeResponse)
        except UnavailableError as error:
            text = "failed to get cluster size from discovery service"
            self._warn(text, error, clusterSizeKey=self._size_key)
            raise
        if not answer.kvs:
            raise SizeNotFoundError
        text = answer.kvs[0].value.decode("latin-1")
        digits = text.removeprefix("+")
        if not (digits.isascii() and digits.isdigit()) or not 0 < int(digits[:20]) <= MAX_INT64:
            raise BadSizeError
        return int(digits[:20])

    async def _read_members(self, size: int) -> TokenDirectory:
        prefix = self._members.encode()
        request = pb.RangeRequest(key=prefix, range_end=prefix_end(prefix))
        try:
            answer = await self._service.call("KV/Range", request, pb.RangeResponse)
        except UnavailableError as error:
            text = "failed to get cluster members from discovery service"
            self._warn(text, error, membersKeyPrefix=self._members)
            raise
        members = []
        for pair in answer.kvs:
            member = Registration(_clean(pair.key), _clean(pair.value), pair.create_revision)
            self._log_member(member)
            if "=" in member.value:
                members.append(member)
        return first_members(members, size, self._self, answer.header.revision)

    async def _register(self, value: str) -> None:
        fields = {"memberKey": self._self, "memberInfo": value}
        request = pb.PutRequest(key=self._self.encode(), value=value.encode())
        while True:
            try:
                await self._service.call("KV/Put", request, pb.PutResponse)
            except UnavailableError as error:
                text = "failed to register members itself to the discovery service"
                self._warn(text, error, memberKey=self._self)
                await self._back_off("register member itself")
            else:
                self._retries = 0
                self._log.info("register member itself successfully", {**self._log_fields, **fields})
                return

    async def _wait(self, revision: int) -> bool:
        """Wait until the service reports a change. After an error, pause and return False."""
        try:
            await self._service.changed(self._members.encode(), revision)
        except UnavailableError as error:
            self._warn("error while waiting for peers", error)
            await self._back_off("waiting for peers")
            return False
        return True

    def _log_member(self, member: Registration) -> None:
        if member.name in self._logged:
            return
        self._logged.add(member.name)
        fields = {**self._log_fields, "memberKey": member.name, "memberInfo": member.value}
        if "=" in member.value:
            self._log.info("found peer from discovery service", fields)
        else:
            self._log.warn("invalid peer info returned from discovery service", fields)

    def _warn(self, message: str, error: Exception, **fields: object) -> None:
        self._log.warn(message, {**self._log_fields, **fields, "error": error})

    async def _back_off(self, step: str) -> None:
        pause = retry_pause(self._retries)
        self._retries += 1
        self._log.warn(
            "retry connecting to discovery service",
            {**self._log_fields, "reason": step, "backoff": str(pause)},
        )
        await self._sleep(pause.seconds)


def _clean(data: bytes) -> str:
    return data.decode("utf-8", "replace").strip()
