"""The blocking form of ``admin.py``. Written by ``scripts/blocking_client.py``."""

from collections.abc import Iterator, Sequence
from typing import SupportsIndex, final

from kvorum.client.admin import (
    Access,
    Alarm,
    AsyncLeases,
    AsyncMaintenance,
    AsyncMembers,
    AsyncRoles,
    AsyncUsers,
    LeaseStatus,
    ListedMember,
    Permission,
    Status,
)
from kvorum.client.expiry import Ttl
from kvorum.client.hidden import hidden, hidden_urls
from kvorum.client.keys import Keys
from kvorum.client.threads.portal import Blocking


@final
class Members(Blocking[AsyncMembers]):
    """The cluster's members."""

    def list(self, *, serializable: bool = False) -> Sequence[ListedMember]:
        """Return all members. With ``serializable``, this needs no leader, but the list may be stale."""
        return self._portal.run(self._inner.list(serializable=serializable))

    def add(self, peer_urls: str | Sequence[str], *, learner: bool = False) -> ListedMember:
        """Add a member, which you then have to start. A learner gets the data, but has no vote yet."""
        return self._portal.run(self._inner.add(peer_urls, learner=learner))

    def promote(self, member_id: int) -> None:
        """Promote a learner to a voting member."""
        self._portal.run(self._inner.promote(member_id))

    def update(self, member_id: int, peer_urls: str | Sequence[str]) -> None:
        """Change the URLs at which the other members reach a member."""
        self._portal.run(self._inner.update(member_id, peer_urls))

    def remove(self, member_id: int) -> None:
        """Remove a member permanently."""
        self._portal.run(self._inner.remove(member_id))


@final
class Maintenance(Blocking[AsyncMaintenance]):
    """Maintenance of members. ``endpoint`` selects the member for a call, and None means any."""

    def status(self, endpoint: str | None = None) -> Status:
        """Return the status of a member."""
        endpoint = hidden_urls(endpoint)
        return self._portal.run(self._inner.status(endpoint))

    def defragment(self, endpoint: str) -> None:
        """Return freed space to the file system. The timeout applies only to the connection."""
        endpoint = hidden_urls(endpoint)
        self._portal.run(self._inner.defragment(endpoint))

    def move_leader(self, member_id: int) -> None:
        """Make another member the leader."""
        self._portal.run(self._inner.move_leader(member_id))

    def downgrade(self, version: str | None) -> None:
        """Enable a downgrade to a version such as ``3.6``, or cancel it with None. Needs etcd 3.6."""
        self._portal.run(self._inner.downgrade(version))

    def alarms(self) -> Sequence[Alarm]:
        """Return the alarms of all members."""
        return self._portal.run(self._inner.alarms())

    def disarm(self) -> Sequence[Alarm]:
        """Disarm all alarms, and return them. Free some space first, or ``NOSPACE`` comes back."""
        return self._portal.run(self._inner.disarm())

    def hash(self, revision: int = 0, endpoint: str | None = None) -> int:
        """Return the hash of all keys up to a revision. Members with the same data have the same hash."""
        endpoint = hidden_urls(endpoint)
        return self._portal.run(self._inner.hash(revision, endpoint))

    def snapshot(self, endpoint: str | None = None, *, allow_stale: bool = False) -> Iterator[bytes]:
        """Yield the pieces of a backup. ``kvorumutl snapshot restore`` restores it.

        It has every write that was acknowledged before. With ``allow_stale``, it has what the member has,
        which needs no quorum and also works at a learner.
        """
        endpoint = hidden_urls(endpoint)
        return self._portal.iterate(self._inner.snapshot(endpoint, allow_stale=allow_stale))


@final
class Leases(Blocking[AsyncLeases]):
    """The leases of all clients, by their IDs. For a lease that this client renews, use ``lease``."""

    def grant(self, ttl: Ttl, id: int | None = 0) -> LeaseStatus:
        """Create a lease that is not renewed, so that it expires with its keys even while this program runs.

            lease = etcd.leases.grant(60)
            etcd.put("sessions/ada", "...", lease=lease)

        Args:
            ttl: Its time to live in seconds. This is rounded up to whole seconds, and to the members'
                minimum, which is 2 s by default. The result has the time that applies.
            id: The ID of the lease. With 0, the members choose one.
        """
        return self._portal.run(self._inner.grant(ttl, id))

    def list(self) -> Sequence[int]:
        """Return the IDs of all leases. A member that is behind may not have the newest ones."""
        return self._portal.run(self._inner.list())

    def status(self, lease_id: SupportsIndex, *, keys: bool = False) -> LeaseStatus | None:
        """Return a lease's remaining time, and its keys if requested, or None if it no longer exists."""
        return self._portal.run(self._inner.status(lease_id, keys=keys))

    def renew(self, lease_id: SupportsIndex) -> int:
        """Renew a lease once, and return its TTL. Raises LeaseNotFoundError if it no longer exists.

        The gRPC proxy of etcd cancels this call before its response.
        """
        return self._portal.run(self._inner.renew(lease_id))

    def revoke(self, lease_id: SupportsIndex) -> None:
        """Revoke a lease, and delete its keys. Raises LeaseNotFoundError if it no longer exists."""
        self._portal.finish(self._inner.revoke(lease_id))


@final
class Users(Blocking[AsyncUsers]):
    """The users, and calls that enable and disable authentication."""

    def enable_auth(self) -> None:
        """Enable authentication. This needs a user ``root`` with the role ``root``."""
        self._portal.run(self._inner.enable_auth())

    def disable_auth(self) -> None:
        """Disable authentication."""
        self._portal.run(self._inner.disable_auth())

    def is_auth_enabled(self) -> bool:
        """Return whether authentication is enabled. Needs etcd 3.5."""
        return self._portal.run(self._inner.is_auth_enabled())

    def list(self) -> Sequence[str]:
        """Return the names of all users."""
        return self._portal.run(self._inner.list())

    def roles(self, name: str) -> Sequence[str]:
        """Return the roles of a user."""
        return self._portal.run(self._inner.roles(name))

    def add(self, name: str, password: str | None) -> None:
        """Add a user. One without a password authenticates by the common name of its certificate."""
        password = hidden(password)
        self._portal.run(self._inner.add(name, password))

    def remove(self, name: str) -> None:
        """Remove a user."""
        self._portal.run(self._inner.remove(name))

    def change_password(self, name: str, password: str) -> None:
        """Change the password of a user."""
        password = hidden(password)
        self._portal.run(self._inner.change_password(name, password))

    def grant(self, name: str, role: str) -> None:
        """Grant a role to a user."""
        self._portal.run(self._inner.grant(name, role))

    def revoke(self, name: str, role: str) -> None:
        """Revoke a role from a user."""
        self._portal.finish(self._inner.revoke(name, role))


@final
class Roles(Blocking[AsyncRoles]):
    """The roles and their permissions, for role-based access control (RBAC).

    Permissions name full keys, so ``grant`` and ``revoke`` raise ValueError if the client has a namespace.
    """

    def list(self) -> Sequence[str]:
        """Return the names of all roles."""
        return self._portal.run(self._inner.list())

    def permissions(self, role: str) -> Sequence[Permission]:
        """Return what a role permits."""
        return self._portal.run(self._inner.permissions(role))

    def add(self, role: str) -> None:
        """Add a role without permissions."""
        self._portal.run(self._inner.add(role))

    def remove(self, role: str) -> None:
        """Remove a role."""
        self._portal.run(self._inner.remove(role))

    def grant(self, role: str, keys: Keys, access: Access = "readwrite") -> None:
        """Permit a role to read or write keys. This replaces the role's access to exactly these keys."""
        self._portal.run(self._inner.grant(role, keys, access))

    def revoke(self, role: str, keys: Keys) -> None:
        """Revoke a role's permission for exactly these keys."""
        self._portal.finish(self._inner.revoke(role, keys))
