"""``Cluster``: several members in processes of their own, and faults between them."""

import threading
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from typing import Final, Self, final
lazy from http.client import HTTPConnection, HTTPException

from kvorum.embed.contexts import Started
from kvorum.embed.flags import FlagValue, hidden_flags, merge_flags
from kvorum.embed.member import Member
from kvorum.embed.options import START_SECONDS
from kvorum.embed.ports import ReservedPort

_CHECK_SECONDS: Final = 0.02
_RESPONSE_SECONDS: Final = 1.0
_CUT: Final = "peerUnreachable"


@final
class Cluster(Started):
    """An etcd cluster on this machine, with a process for each member.

        with Cluster(3) as etcd:
            etcd.kill(etcd.leader())
            etcd.client().put("greeting", "hello")

    ``async with`` works as well. All members stop at the end of the block, or when this program ends. Their
    data is temporary.
    """

    def __init__(
        self,
        size: int = 3,
        flags: Mapping[str, FlagValue] | None = None,
        *,
        in_memory: bool = False,
        **more_flags: FlagValue,
    ) -> None:
        """Create a cluster without starting it.

        Args:
            size: The number of members. They are called ``m1``, ``m2`` and so on.
            flags: Flags for all members, by name.
            in_memory: Whether the data is in memory, as for ``Member``.
            more_flags: More flags, with ``_`` in place of ``-``: ``election_timeout=500``.
        """
        flags, more_flags = hidden_flags(flags), hidden_flags(more_flags)
        super().__init__()
        if size < 1:
            raise ValueError(f"a Cluster needs at least one member, not {size}")
        given = merge_flags(flags, more_flags)
        if size > 1 and not given.keys().isdisjoint(("data-dir", "wal-dir")):
            raise ValueError("the members of a Cluster cannot share a directory; their data is temporary")
        if "peers" in given or (size > 1 and "name" in given):
            raise ValueError("a Cluster names its own members; for several machines, use Member with peers")
        self._has_served = False
        self._is_interrupted = False
        """Whether a cancelled block has killed the members during their start."""
        self._group_of: Mapping[Member, int] = {}
        """The groups of the present partition."""
        self._metrics_ports: Final = [ReservedPort() for _ in range(size)]
        """Where ``leader`` asks the members. These ports need no authentication and no certificate."""
        self._allowed_host: Final = given.get("host-whitelist", "127.0.0.1").partition(",")[0]
        self.members: Final[Sequence[Member]] = [
            Member(_with_metrics(given, port), in_memory=in_memory, name=f"m{number}")
            for number, port in enumerate(self._metrics_ports, 1)
        ]
        """The members. Each can be stopped, paused and started by its own methods, too. Its ``start`` and
        ``restart`` wait until it reaches a quorum. Its ``heal`` also ends its part of a partition."""
        cluster = ",".join(f"{member.name}=http://{member.peer_address}" for member in self.members)
        for member in self.members:
            member.initial_cluster = cluster

    def _describe(self) -> str:
        return f"<Cluster {list(self.members)}>"

    @property
    def endpoints(self) -> Sequence[str]:
        """The URLs for clients, of all members."""
        return tuple(url for member in self.members for url in member.endpoints)

    def _parts(self) -> Sequence[Member]:
        return self.members

    def start(self) -> Self:
        """Start the members that do not run, and wait until the cluster has a leader.

        During a partition, the call does not wait for members that cannot reach a quorum.

        Raises:
            StartError: A member cannot start. If this is the first start, the cluster is closed.
        """
        try:
            self._start(self.members)
            if any(map(self._reaches_majority, self.members)):
                self.leader()
        except BaseException:
            if not self._has_served:
                self.close()
            raise
        self._has_served = True
        return self

    def _interrupt_start(self) -> None:
        self._is_interrupted = True
        for member in self.members:
            member._interrupt_start()

    def _start(self, members: Sequence[Member]) -> None:
        for member in members:
            member.start(wait=False)
        for member in members:
            self._wait_ready(member, members)

    def _wait_ready(self, member: Member, started: Sequence[Member]) -> None:
        """Wait until a member serves clients, or cannot reach a quorum.

        Raises:
            StartError: One of the ``started`` members has failed to start.
        """
        for _ in range(round(START_SECONDS / _CHECK_SECONDS)):
            is_cut_off = member.running and not self._reaches_majority(member)
            for other in started:
                if not other.running:
                    other.wait_ready()
            if is_cut_off:
                return
            if member._run is not None and member._run.wait_start(_CHECK_SECONDS):
                member.wait_ready()
                return
        member._fail(START_SECONDS)

    def close(self) -> None:
        """Kill all members, close the clients, and remove the data."""
        self._has_served = self._is_interrupted = False
        self._close_clients()
        for member in self.members:
            if not member._is_inherited:
                member.kill()  # after a fault, a clean stop would wait for calls that cannot end
        for member in self.members:
            member.close()
        if self._group_of and not self.members[0]._is_inherited:
            self.partition()  # for the next start
        for port in self._metrics_ports:
            port.release()

    def leader(self, timeout: float = START_SECONDS) -> Member:
        """Return the leader that a majority of the members follows. Wait while an election runs.

        Raises:
            TimeoutError: There is no leader in time, because too few members can reach each other.
        """
        deadline = time.monotonic() + timeout
        slept = 0.0  # a test may have replaced the clock, or ``time.sleep``
        while time.monotonic() < deadline and slept < timeout and not self._is_interrupted:
            for member, port in zip(self.members, self._metrics_ports, strict=True):
                if member.running and not member.paused and _leads(port, self._allowed_host):
                    return member
            threading.Event().wait(_CHECK_SECONDS)
            slept += _CHECK_SECONDS
        raise TimeoutError(f"the cluster has no leader after {timeout:g} s")

    # -- faults --------------------------------------------------------------------------------------------

    def kill(self, *members: Member) -> None:
        """Kill the processes of members, so that they cannot write or send anything more.

        By default, kill all.
        """
        for member in self._chosen(members):
            member.kill()

    def restart(self, *members: Member) -> None:
        """Stop members, and start them with the same data. By default, restart all.

        The call waits until they serve clients, except for those that cannot reach a quorum.
        """
        chosen = self._chosen(members)
        for member in chosen:
            member.begin_stop()  # together, because calls at the last member cannot end without the others
        for member in chosen:
            member._finish_stop()
        self._start(chosen)

    def _chosen(self, members: Sequence[Member]) -> Sequence[Member]:
        if not all(isinstance(member, Member) for member in members):
            raise TypeError(f"expected members such as etcd.leader() or etcd.members[0], not {members!r}")
        return members or self.members

    def _reaches_majority(self, member: Member) -> bool:
        group = self._group_of.get(member)
        reached = [
            other
            for other in self.members
            if other is member or (other.running and not other.paused and self._group_of.get(other) == group)
        ]
        return not member.paused and len(reached) * 2 > len(self.members)

    def pause(self, *members: Member) -> None:
        """Suspend members. Their connections stay open, but they do not respond.

        By default, suspend all.
        """
        for member in self._chosen(members):
            member.pause()

    def resume(self, *members: Member) -> None:
        """Resume members after ``pause``. By default, resume all."""
        for member in self._chosen(members):
            member.resume()

    def partition(self, *groups: Member | Iterable[Member]) -> None:
        """Divide the cluster, so that members reach only those of their group. Clients reach all.

        Args:
            groups: One member each, or several. Members that are not listed form another group, so that
                ``partition(etcd.leader())`` cuts off the leader. Without groups, all reach each other.
        """
        group_of = {
            member: number
            for number, group in enumerate(groups)
            for member in ((group,) if isinstance(group, Member) else group)
        }
        if not group_of.keys() <= set(self.members):
            raise ValueError("partition takes members of this cluster, such as etcd.leader(), and no names")
        self._group_of = group_of
        for member in self.members:
            cut = [
                other.peer_address for other in self.members if group_of.get(other) != group_of.get(member)
            ]
            member.set_failpoint(_CUT, f'return("{",".join(cut)}")' if cut else "")

    def heal(self) -> None:
        """End the faults of all members: resume them, end partitions, and start those that do not run."""
        for member in self.members:
            if member.paused:
                member.resume()
            member.clear_failpoints()
        self._group_of = {}
        self.start()


def _with_metrics(flags: Mapping[str, str], port: ReservedPort) -> dict[str, str]:
    urls = f"{flags.get('listen-metrics-urls', '')},http://127.0.0.1:{port.number}"
    return {**flags, "listen-metrics-urls": urls.lstrip(",")}


def _leads(metrics_port: ReservedPort, host: str) -> bool:
    """Return whether a member leads, and a majority confirms that."""
    try:
        with closing(HTTPConnection("127.0.0.1", metrics_port.number, _RESPONSE_SECONDS)) as connection:
            connection.request("GET", "/metrics", headers={"Host": host})
            if b"\netcd_server_is_leader 1" not in connection.getresponse().read():
                return False
            connection.request("GET", "/readyz/linearizable_read", headers={"Host": host})
            return connection.getresponse().status == 200
    except OSError, HTTPException:
        return False
