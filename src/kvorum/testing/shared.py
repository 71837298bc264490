"""A member or a cluster that the tests of a session share. It is emptied before each test."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Final, Self, final

from kvorum.base.golang import parse_bool
from kvorum.client import AsyncClient, Client, EtcdError
from kvorum.client.threads.portal import Portal
from kvorum.embed import Cluster, Member, StartError
from kvorum.embed.flags import FlagValue, hidden_flags, merge_flags
from kvorum.proto import rpc_pb2 as pb

type Flags = Mapping[str, FlagValue]

_TEST_FLAGS: Final[Flags] = {"bcrypt-cost": 4, "enable-v2": False}
"""Passwords need no protection in tests. With the v2 API, each test needs a new member."""
_CLEAN_SECONDS: Final = 5.0
_DELETE_ALL: Final = pb.DeleteRangeRequest(key=b"\0", range_end=b"\0")


@final
class Shared[S: (Member, Cluster)]:
    """Starts a member or a cluster when a test needs it, and another one if the last cannot be emptied."""

    def __init__(self, make: Callable[[Flags], S]) -> None:
        self._make: Callable[[Flags], S] = make
        self._flags: Flags = {}
        self._served: S | None = None
        self._endpoints: Sequence[str] = ()
        self._client: Client | None = None
        self._processes: Sequence[int] = ()
        """The processes that ``_client`` has known."""
        self._portal: Final = Portal()
        self._cleaner: AsyncClient | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._close()
        self._portal.close()

    def fresh(self, flags: Flags | None = None) -> S:
        """Return the member or cluster, without data and without faults. Other flags need a new one."""
        flags = hidden_flags({**_TEST_FLAGS, **(flags or {})})
        for name in ("data-dir", "wal-dir"):
            if name in merge_flags(flags, {}):
                raise ValueError(f"etcd_flags cannot set {name}, because each new member must be empty")
        if self._served is not None:
            self._served._close_links()
        for client in _clients(self._served):
            # The shared client stays, unless a thread of the last test still uses it, as for a lock.
            is_shared = self._client is not None and client._portal is self._client._portal
            if not client.closed and (not is_shared or client._portal.busy):
                client.close()
        if self._served is None or flags != self._flags or not self._is_emptied(self._served):
            self._close()
            self._served, self._flags = self._make(flags), flags
            self._endpoints = self._served.start().endpoints
        return self._served

    def serves(self, served: S) -> bool:
        """Return whether this is the shared member or cluster."""
        return served is self._served

    @property
    def client(self) -> Client:
        """A client for the tests. If it was closed, or the member was stopped, the next test gets another.

        A client that has tried to reach a member in vain waits before it tries again.
        """
        assert self._served is not None
        processes = [member.pid for member in _members(self._served)]
        if self._client is None or self._client.closed or self._processes != processes:
            self._client, self._processes = self._served.client(), processes
        return self._client

    def _close(self) -> None:
        if self._cleaner is not None:
            self._portal.run(self._cleaner.close())
        if self._served is not None:
            self._served.close()
        self._served = self._client = self._cleaner = None

    def _is_emptied(self, served: S) -> bool:
        """Remove faults and data. Return False if that fails, for example because of authentication."""
        running = [run for member in _members(served) if (run := member._run) and run.running]
        if not running or any(run.is_stopping for run in running):
            return False  # new members start sooner: these may lack a majority, or hang while they stop
        if any(run.was_paused for run in running):
            return False  # it may still accept a connection of the last test, with a write in it
        if parse_bool(merge_flags(self._flags, {})["enable-v2"]):
            return False  # the keys and users of the v2 API are not removed
        try:
            served.heal()
            if served.endpoints != self._endpoints:
                return False  # a member with port 0 was restarted
            return self._portal.run(self._remove_data(served, _leader(served).endpoint))
        except EtcdError, StartError, TimeoutError, ValueError:  # the last: a failpoint stays set
            return False

    async def _remove_data(self, served: S, leader: str) -> bool:
        """Remove keys, leases, users and roles. The calls run together, because each waits for the member.

        Return False for what only a new member or cluster can replace: alarms, and other members.
        The member at ``leader`` lists the leases, because a follower may not have all of them yet.
        """
        if self._cleaner is None:
            self._cleaner = served.async_client().with_timeout(_CLEAN_SECONDS)
        client = self._cleaner
        # A member that had no leader may still have writes of the last test. They precede its own delete.
        await asyncio.gather(
            *(
                client.call("KV/DeleteRange", _DELETE_ALL, pb.DeleteRangeResponse, endpoint=member.endpoint)
                for member in _members(served)
            )
        )
        leases, users, roles, alarms, members = await asyncio.gather(
            client.call(
                "Lease/LeaseLeases", pb.LeaseLeasesRequest(), pb.LeaseLeasesResponse, endpoint=leader
            ),
            client.users.list(),
            client.roles.list(),
            client.maintenance.alarms(),
            client.members.list(),
        )
        await asyncio.gather(
            *(client.leases.revoke(lease.ID) for lease in leases.leases),
            *map(client.users.remove, users),
            *map(client.roles.remove, roles),
        )
        are_same = len(members) == len(_members(served)) and all(member.name for member in members)
        return are_same and not alarms


def _clients(served: Member | Cluster | None) -> Sequence[Client]:
    """Return the clients that tests have got, also those of one member of a cluster."""
    members = served.members if isinstance(served, Cluster) else ()
    return [] if served is None else [client for each in (served, *members) for client in each._clients]


def _leader(served: Member | Cluster) -> Member:
    return served.leader() if isinstance(served, Cluster) else served


def _members(served: Member | Cluster) -> Sequence[Member]:
    return served.members if isinstance(served, Cluster) else (served,)
