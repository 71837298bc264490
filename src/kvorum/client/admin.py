"""Administrative calls: members, maintenance, leases, users and roles."""

import asyncio
import logging
import re
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from operator import index
from typing import Final, Literal, SupportsIndex, final

from google.protobuf.message import Message

from kvorum.client import limits
from kvorum.client.errors import AuthenticationError, EtcdError, UnavailableError, error_of
from kvorum.client.expiry import Ttl, grant
from kvorum.client.forgotten_prefix import check_prefix
from kvorum.client.hidden import hidden, hidden_urls
from kvorum.client.interruptions.signals import Finalizer
from kvorum.client.keys import Keys, key_range
from kvorum.client.member_errors import is_lasting
from kvorum.client.mistakes import check_bounded, check_not_negative
from kvorum.client.operations import one_of
from kvorum.client.transport.deadlines import retry_seconds
from kvorum.errors import ERR_LEASE_NOT_FOUND
from kvorum.proto import auth_pb2
from kvorum.proto import rpc_pb2 as pb
lazy from kvorum.client.transport.session import ClientSession

_LOGGER: Final = logging.getLogger(__name__)
_ENDPOINT: Final = re.compile(r":\d+/?$|://|^unixs?:")
"""Tells an endpoint from the name of a file, which could also be that of a host."""


@final
@dataclass(frozen=True, slots=True)
class ListedMember:
    """A member of the cluster, as the members list it."""

    id: int
    name: str
    """Empty until the member has started."""
    peer_urls: Sequence[str]
    client_urls: Sequence[str]
    is_learner: bool


@final
@dataclass(frozen=True, slots=True)
class Status:
    """The status of a member."""

    member_id: int
    leader_id: int
    """The leader's ID, or 0 if the member has none."""
    version: str
    revision: int
    raft_term: int
    raft_index: int
    raft_applied_index: int
    size_bytes: int
    size_in_use_bytes: int
    is_learner: bool
    errors: Sequence[str]
    cluster_id: int = 0

    @property
    def is_leader(self) -> bool:
        """Whether the member leads."""
        return self.member_id == self.leader_id


@final
@dataclass(frozen=True, slots=True)
class Alarm:
    """An alarm that a member has raised. ``kind`` is ``NOSPACE`` or ``CORRUPT``."""

    member_id: int
    kind: str


@final
@dataclass(frozen=True, slots=True)
class LeaseStatus:
    """The status of a lease, from the leader. Calls accept it in place of the lease's ID."""

    id: int
    ttl: int
    """How long the lease lives after a renewal, in seconds."""
    remaining: int
    """The seconds until it expires, rounded down."""
    keys: Sequence[bytes]
    """Its keys, if they were requested."""

    def __index__(self) -> int:
        return self.id


type Access = Literal["read", "write", "readwrite"]


@final
@dataclass(frozen=True, slots=True)
class Permission:
    """What a role may do with a key or a range."""

    access: Access
    start: bytes
    end: bytes


_ACCESS: Final[dict[Access, auth_pb2.Permission.Type]] = {
    "read": auth_pb2.Permission.READ,
    "write": auth_pb2.Permission.WRITE,
    "readwrite": auth_pb2.Permission.READWRITE,
}
_ACCESS_NAMES: Final = {number: name for name, number in _ACCESS.items()}


class _Service:
    """Calls of one kind, with the client's timeout."""

    def __init__(self, session: ClientSession, timeout: float | None) -> None:
        self._session: Final = session
        self._timeout: Final = timeout

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {self._session.endpoints}>"

    async def _read[R: Message](
        self, method: str, request: Message, response: type[R], endpoint: str | None = None
    ) -> R:
        """Make a call that may be repeated at another member."""
        return await self._session.call(
            method, request, response, self._timeout, repeatable=True, endpoint=endpoint
        )

    async def _change(self, method: str, request: Message, endpoint: str | None = None) -> None:
        """Make a call that must not be executed twice, and whose response says nothing."""
        response = getattr(pb, type(request).__name__.replace("Request", "Response"))
        await self._session.call(method, request, response, self._timeout, endpoint=endpoint)


@final
class AsyncMembers(_Service):
    """The cluster's members."""

    async def list(self, *, serializable: bool = False) -> Sequence[ListedMember]:
        """Return all members. With ``serializable``, this needs no leader, but the list may be stale."""
        request = pb.MemberListRequest(linearizable=not serializable)
        return _members((await self._read("Cluster/MemberList", request, pb.MemberListResponse)).members)

    async def add(self, peer_urls: str | Sequence[str], *, learner: bool = False) -> ListedMember:
        """Add a member, which you then have to start. A learner gets the data, but has no vote yet."""
        request = pb.MemberAddRequest(peerURLs=_urls(peer_urls), isLearner=learner)
        response = await self._session.call("Cluster/MemberAdd", request, pb.MemberAddResponse, self._timeout)
        return _members([response.member])[0]

    async def promote(self, member_id: int) -> None:
        """Promote a learner to a voting member."""
        await self._change("Cluster/MemberPromote", pb.MemberPromoteRequest(ID=member_id))

    async def update(self, member_id: int, peer_urls: str | Sequence[str]) -> None:
        """Change the URLs at which the other members reach a member."""
        await self._change(
            "Cluster/MemberUpdate", pb.MemberUpdateRequest(ID=member_id, peerURLs=_urls(peer_urls))
        )

    async def remove(self, member_id: int) -> None:
        """Remove a member permanently."""
        await self._change("Cluster/MemberRemove", pb.MemberRemoveRequest(ID=member_id))


def _urls(urls: str | Sequence[str]) -> Sequence[str]:
    return urls.split(",") if isinstance(urls, str) else urls


def _members(found: Sequence[pb.Member]) -> Sequence[ListedMember]:
    return [
        ListedMember(one.ID, one.name, tuple(one.peerURLs), tuple(one.clientURLs), one.isLearner)
        for one in found
    ]


@final
class AsyncMaintenance(_Service):
    """Maintenance of members. ``endpoint`` selects the member for a call, and None means any."""

    async def status(self, endpoint: str | None = None) -> Status:
        """Return the status of a member."""
        endpoint = hidden_urls(endpoint)
        found = await self._read("Maintenance/Status", pb.StatusRequest(), pb.StatusResponse, endpoint)
        return Status(
            member_id=found.header.member_id,
            leader_id=found.leader,
            version=found.version,
            revision=found.header.revision,
            raft_term=found.raftTerm,
            raft_index=found.raftIndex,
            raft_applied_index=found.raftAppliedIndex,
            size_bytes=found.dbSize,
            size_in_use_bytes=found.dbSizeInUse,
            is_learner=found.isLearner,
            errors=tuple(found.errors),
            cluster_id=found.header.cluster_id,
        )

    async def defragment(self, endpoint: str) -> None:
        """Return freed space to the file system. The timeout applies only to the connection."""
        endpoint = hidden_urls(endpoint)
        if not endpoint:
            raise ValueError('name the member, as in defragment("host:2379")')
        await self._session.call_slow(
            "Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse, self._timeout, endpoint
        )

    async def move_leader(self, member_id: int) -> None:
        """Make another member the leader."""
        await self._change(
            "Maintenance/MoveLeader", pb.MoveLeaderRequest(targetID=member_id), await self._leader()
        )

    async def downgrade(self, version: str | None) -> None:
        """Enable a downgrade to a version such as ``3.6``, or cancel it with None. Needs etcd 3.6."""
        action = pb.DowngradeRequest.CANCEL if version is None else pb.DowngradeRequest.ENABLE
        await self._change("Maintenance/Downgrade", pb.DowngradeRequest(action=action, version=version))

    async def alarms(self) -> Sequence[Alarm]:
        """Return the alarms of all members."""
        return await self._alarm(pb.AlarmRequest(action=pb.AlarmRequest.GET))

    async def disarm(self) -> Sequence[Alarm]:
        """Disarm all alarms, and return them. Free some space first, or ``NOSPACE`` comes back."""
        ended: list[Alarm] = []
        for alarm in await self.alarms():
            request = pb.AlarmRequest(
                action=pb.AlarmRequest.DEACTIVATE, memberID=alarm.member_id, alarm=alarm.kind
            )
            ended += await self._alarm(request)
        return ended

    async def hash(self, revision: int = 0, endpoint: str | None = None) -> int:
        """Return the hash of all keys up to a revision. Members with the same data have the same hash."""
        endpoint = hidden_urls(endpoint)
        check_not_negative("revision", revision)
        request = pb.HashKVRequest(revision=revision)
        return (await self._read("Maintenance/HashKV", request, pb.HashKVResponse, endpoint)).hash

    def snapshot(self, endpoint: str | None = None, *, allow_stale: bool = False) -> AsyncIterator[bytes]:
        """Yield the pieces of a backup. ``kvorumutl snapshot restore`` restores it.

        It has every write that was acknowledged before. With ``allow_stale``, it has what the member has,
        which needs no quorum and also works at a learner.
        """
        endpoint = hidden_urls(endpoint)
        if endpoint is not None and not _ENDPOINT.search(str(endpoint)):
            raise ValueError("snapshot takes a member's host:port. Write `file.writelines(snapshot())`")
        text = "no backup was made: iterate over snapshot(), and write its pieces to a file"
        return self._snapshot(endpoint, allow_stale, Finalizer(lambda: _LOGGER.warning(text)))

    async def _snapshot(
        self, endpoint: str | None, allow_stale: bool, unread: Finalizer
    ) -> AsyncIterator[bytes]:
        unread.cancel()
        logs_in = False  # only if the token has expired, because a login needs a quorum
        for retries in range(limits.RETRIES + 1):
            source = endpoint if allow_stale else await self._current_member(endpoint)
            call = await self._session.stream("Maintenance/Snapshot", self._timeout, endpoint=source)
            message = None
            try:
                call.write(pb.SnapshotRequest().SerializeToString())
                call.finish()
                while (message := await call.read()) is not None:
                    yield pb.SnapshotResponse.FromString(message).blob
                return
            except AuthenticationError:  # a member of etcd may not have applied the login yet
                logs_in = logs_in or self._session.forget_login()
                if not logs_in or message is not None or retries == limits.RETRIES:
                    raise
            except UnavailableError as error:  # from an outvoted member, or a learner of etcd 3.4
                may_move = not endpoint and message is None and is_lasting(error.message)
                if not may_move or retries == limits.RETRIES:
                    raise
                self._session.channel.avoid(call.connection)
            finally:
                call.cancel()
            await asyncio.sleep(retry_seconds(retries))

    async def _current_member(self, endpoint: str | None) -> str:
        """Return the endpoint of a member that has just served a linearizable read."""
        session, read = self._session, pb.RangeRequest(key=b"\0", count_only=True)
        failed: set[str] = set()
        while True:
            connection = await session.channel.reach(endpoint, self._timeout)
            source = endpoint or connection.address.endpoint
            try:
                await self._read("KV/Range", read, pb.RangeResponse, source)
            except UnavailableError, TimeoutError:
                if endpoint or source in failed:
                    raise
                failed.add(source)
                session.channel.avoid(connection)
            else:
                return source

    async def _alarm(self, request: pb.AlarmRequest) -> Sequence[Alarm]:
        only_reads = request.action == pb.AlarmRequest.GET
        response = await self._session.call(
            "Maintenance/Alarm", request, pb.AlarmResponse, self._timeout, repeatable=only_reads
        )
        return [Alarm(one.memberID, pb.AlarmType.Name(one.alarm)) for one in response.alarms]

    async def _leader(self) -> str | None:
        """Return the endpoint of the client at which the leader answers, or else its client URL, if any."""
        endpoints = [address.endpoint for address in self._session.channel.addresses]
        quick = AsyncMaintenance(self._session, min(self._timeout or inf, limits.CONNECT_SECONDS))

        async def if_leader(endpoint: str) -> str | None:
            with suppress(EtcdError):
                return endpoint if (await quick.status(endpoint)).is_leader else None
            return None

        asked = [asyncio.create_task(if_leader(endpoint)) for endpoint in endpoints]
        try:
            for answer in asyncio.as_completed(asked):
                if found := await answer:
                    return found
        finally:
            for task in asked:
                task.cancel()
        leader_id = (await self.status()).leader_id
        for member in await AsyncMembers(self._session, self._timeout).list():
            if member.id == leader_id and member.client_urls:
                return member.client_urls[0]
        return None


@final
class AsyncLeases(_Service):
    """The leases of all clients, by their IDs. For a lease that this client renews, use ``lease``."""

    async def grant(self, ttl: Ttl, id: int | None = 0) -> LeaseStatus:
        """Create a lease that is not renewed, so that it expires with its keys even while this program runs.

            lease = await etcd.leases.grant(60)
            await etcd.put("sessions/ada", "...", lease=lease)

        Args:
            ttl: Its time to live in seconds. This is rounded up to whole seconds, and to the members'
                minimum, which is 2 s by default. The result has the time that applies.
            id: The ID of the lease. With 0, the members choose one.
        """
        granted = await grant(self._session, ttl, id or 0, self._timeout)
        return LeaseStatus(granted.ID, granted.TTL, granted.TTL, ())

    async def list(self) -> Sequence[int]:
        """Return the IDs of all leases. A member that is behind may not have the newest ones."""
        response = await self._read("Lease/LeaseLeases", pb.LeaseLeasesRequest(), pb.LeaseLeasesResponse)
        return [lease.ID for lease in response.leases]

    async def status(self, lease_id: SupportsIndex, *, keys: bool = False) -> LeaseStatus | None:
        """Return a lease's remaining time, and its keys if requested, or None if it no longer exists."""
        request = pb.LeaseTimeToLiveRequest(ID=index(lease_id), keys=keys)
        found = await self._read("Lease/LeaseTimeToLive", request, pb.LeaseTimeToLiveResponse)
        if not found.grantedTTL:
            return None
        return LeaseStatus(request.ID, found.grantedTTL, max(found.TTL, 0), tuple(found.keys))

    async def renew(self, lease_id: SupportsIndex) -> int:
        """Renew a lease once, and return its TTL. Raises LeaseNotFoundError if it no longer exists.

        The gRPC proxy of etcd cancels this call before its response.
        """
        request = pb.LeaseKeepAliveRequest(ID=index(lease_id))
        response = await self._read("Lease/LeaseKeepAlive", request, pb.LeaseKeepAliveResponse)
        if response.TTL <= 0:
            raise error_of(ERR_LEASE_NOT_FOUND.code, ERR_LEASE_NOT_FOUND.message)
        return response.TTL

    async def revoke(self, lease_id: SupportsIndex) -> None:
        """Revoke a lease, and delete its keys. Raises LeaseNotFoundError if it no longer exists."""
        await self._change("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=index(lease_id)))


@final
class AsyncUsers(_Service):
    """The users, and calls that enable and disable authentication."""

    async def enable_auth(self) -> None:
        """Enable authentication. This needs a user ``root`` with the role ``root``."""
        await self._change("Auth/AuthEnable", pb.AuthEnableRequest())

    async def disable_auth(self) -> None:
        """Disable authentication."""
        await self._change("Auth/AuthDisable", pb.AuthDisableRequest())

    async def is_auth_enabled(self) -> bool:
        """Return whether authentication is enabled. Needs etcd 3.5."""
        return (await self._read("Auth/AuthStatus", pb.AuthStatusRequest(), pb.AuthStatusResponse)).enabled

    async def list(self) -> Sequence[str]:
        """Return the names of all users."""
        response = await self._read("Auth/UserList", pb.AuthUserListRequest(), pb.AuthUserListResponse)
        return list(response.users)

    async def roles(self, name: str) -> Sequence[str]:
        """Return the roles of a user."""
        response = await self._read("Auth/UserGet", pb.AuthUserGetRequest(name=name), pb.AuthUserGetResponse)
        return list(response.roles)

    async def add(self, name: str, password: str | None) -> None:
        """Add a user. One without a password authenticates by the common name of its certificate."""
        password = hidden(password)
        if password is not None and not password:
            raise ValueError("the password is empty. For a user without a password, write add(name, None)")
        request = pb.AuthUserAddRequest(name=name, password=password or "")
        request.options.no_password = password is None
        await self._change("Auth/UserAdd", request)

    async def remove(self, name: str) -> None:
        """Remove a user."""
        await self._change("Auth/UserDelete", pb.AuthUserDeleteRequest(name=name))

    async def change_password(self, name: str, password: str) -> None:
        """Change the password of a user."""
        password = hidden(password)
        if not password:
            raise ValueError("the password is empty or None. Write change_password(name, new_password)")
        request = pb.AuthUserChangePasswordRequest(name=name, password=password)
        await self._change("Auth/UserChangePassword", request)

    async def grant(self, name: str, role: str) -> None:
        """Grant a role to a user."""
        await self._change("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=role))

    async def revoke(self, name: str, role: str) -> None:
        """Revoke a role from a user."""
        await self._change("Auth/UserRevokeRole", pb.AuthUserRevokeRoleRequest(name=name, role=role))


@final
class AsyncRoles(_Service):
    """The roles and their permissions, for role-based access control (RBAC).

    Permissions name full keys, so ``grant`` and ``revoke`` raise ValueError if the client has a namespace.
    """

    async def list(self) -> Sequence[str]:
        """Return the names of all roles."""
        response = await self._read("Auth/RoleList", pb.AuthRoleListRequest(), pb.AuthRoleListResponse)
        return list(response.roles)

    async def permissions(self, role: str) -> Sequence[Permission]:
        """Return what a role permits."""
        response = await self._read("Auth/RoleGet", pb.AuthRoleGetRequest(role=role), pb.AuthRoleGetResponse)
        return [Permission(_ACCESS_NAMES[one.permType], one.key, one.range_end) for one in response.perm]

    async def add(self, role: str) -> None:
        """Add a role without permissions."""
        await self._change("Auth/RoleAdd", pb.AuthRoleAddRequest(name=role))

    async def remove(self, role: str) -> None:
        """Remove a role."""
        await self._change("Auth/RoleDelete", pb.AuthRoleDeleteRequest(role=role))

    async def grant(self, role: str, keys: Keys, access: Access = "readwrite") -> None:
        """Permit a role to read or write keys. This replaces the role's access to exactly these keys."""
        check_bounded(keys, "give the role")
        start, end = key_range(keys)
        permission = auth_pb2.Permission(permType=one_of(_ACCESS, access, "access"), key=start, range_end=end)
        request = pb.AuthRoleGrantPermissionRequest(name=role, perm=permission)
        await self._change("Auth/RoleGrantPermission", request)
        check_prefix(self._session, keys)

    async def revoke(self, role: str, keys: Keys) -> None:
        """Revoke a role's permission for exactly these keys."""
        start, end = key_range(keys)
        request = pb.AuthRoleRevokePermissionRequest(role=role, key=start, range_end=end)
        await self._change("Auth/RoleRevokePermission", request)
